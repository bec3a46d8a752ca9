"""The record batches of the metadata log."""

from blumfeld.cluster.raft.core.events import AppendEpochStart
from blumfeld.cluster.raft.core.messages import BatchInfo
from blumfeld.cluster.raft.io.batches import committed_batches, data_batch, epoch_start_batch, iter_batch_infos
from blumfeld.protocol.batch import RecordBatch
from blumfeld.protocol.messages.control_records import LeaderChangeMessage
from blumfeld.protocol.records import read_control_records

EPOCH_START = AppendEpochStart(BatchInfo(0, 0, 1), leader_id=1, voter_ids=(1, 2, 3), granting_ids=(1, 3))


def test_a_leader_change_names_all_voters_and_all_votes():
    [(record, _)] = read_control_records(RecordBatch(epoch_start_batch(EPOCH_START, timestamp_ms=1)))
    change = LeaderChangeMessage.decode(record.value, 0)
    assert [voter.voter_id for voter in change.voters] == [1, 2, 3]
    assert [voter.voter_id for voter in change.granting_voters] == [1, 3]


def test_listeners_get_the_records_after_a_control_batch():
    data = epoch_start_batch(EPOCH_START, timestamp_ms=1) + data_batch(BatchInfo(1, 2, 1), [b"a", b"b"], timestamp_ms=1)
    assert [list(batch.records) for batch in committed_batches(data)] == [[], [b"a", b"b"]]


def test_every_complete_batch_of_a_fetch_is_read():
    data = b"".join(data_batch(BatchInfo(offset, offset, 1), [b"a"], timestamp_ms=1) for offset in range(3))
    assert [info.base_offset for info in iter_batch_infos(data[:-1])] == [0, 1]
