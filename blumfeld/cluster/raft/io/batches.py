"""Builds and parses the record batches of the metadata log.

Data batches hold opaque values. Control batches start an epoch or carry the voter set and kraft.version (KIP-853).

LeaderChange must be written in version 0. Its schema also lists version 1, but readers decode only version 0.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from blumfeld.cluster.raft.core.events import AppendEpochStart
from blumfeld.cluster.raft.core.messages import BatchInfo
from blumfeld.cluster.raft.core.voters import Endpoint, ReplicaKey, Voter, VoterSet
from blumfeld.cluster.raft.listener import CommittedBatch
from blumfeld.protocol.batch import CorruptBatch, RecordBatch, iterate_batches
from blumfeld.protocol.messages.control_records import KRaftVersionRecord, LeaderChangeMessage, VotersRecord
from blumfeld.protocol.primitives import Buffer
from blumfeld.protocol.records import (
    ControlType,
    Record,
    build_batch,
    control_batch,
    read_control_records,
    read_records,
)

RECORD_VERSION = 0


def data_batch(batch: BatchInfo, records: Sequence[bytes], *, timestamp_ms: int) -> bytes:
    """Build a data batch of metadata records with the offsets and epoch given by `batch`."""
    base = batch.base_offset
    return build_batch(
        [Record(base + index, timestamp_ms, None, value) for index, value in enumerate(records)],
        base_offset=base,
        leader_epoch=batch.epoch,
    )


def epoch_start_batch(effect: AppendEpochStart, *, timestamp_ms: int) -> bytes:
    """Build the first control batch of a leader epoch.

    The batch has a LeaderChange record, and KRaftVersion and Voters records if the Raft core supplied them.
    """
    change = LeaderChangeMessage(
        version=RECORD_VERSION,
        leader_id=effect.leader_id,
        voters=[LeaderChangeMessage.Voter(voter_id=voter_id) for voter_id in effect.voter_ids],
        granting_voters=[LeaderChangeMessage.Voter(voter_id=voter_id) for voter_id in effect.granting_ids],
    )
    controls = [(ControlType.LEADER_CHANGE, change.encode(RECORD_VERSION))]
    batch = effect.batch
    if batch.voters is not None and batch.kraft_version is not None:
        controls += voter_controls(batch.voters, batch.kraft_version)
    return control_batch(controls, base_offset=batch.base_offset, timestamp=timestamp_ms, leader_epoch=batch.epoch)


def voters_batch(batch: BatchInfo, *, timestamp_ms: int) -> bytes:
    """Build the control batch for a voter set change, including kraft.version if that changes too."""
    assert batch.voters is not None
    controls = [(ControlType.KRAFT_VOTERS, _voters_record(batch.voters).encode(RECORD_VERSION))]
    if batch.kraft_version is not None:
        controls = voter_controls(batch.voters, batch.kraft_version)
    return control_batch(controls, base_offset=batch.base_offset, timestamp=timestamp_ms, leader_epoch=batch.epoch)


def voter_controls(voters: VoterSet, kraft_version: int) -> list[tuple[ControlType, bytes]]:
    """Return the encoded KRaftVersion and Voters records for a control batch."""
    version = KRaftVersionRecord(version=RECORD_VERSION, kraft_version=kraft_version)
    return [
        (ControlType.KRAFT_VERSION, version.encode(RECORD_VERSION)),
        (ControlType.KRAFT_VOTERS, _voters_record(voters).encode(RECORD_VERSION)),
    ]


def iter_batch_infos(records: Buffer) -> Iterator[BatchInfo]:
    """Yield a `BatchInfo` for each fetched batch, skipping an incomplete last one. Raises CorruptBatch."""
    for batch in iterate_batches(records, torn_tail=True):
        if not batch.is_valid_crc():
            raise CorruptBatch(f"{batch!r} has an invalid CRC")
        yield batch_info(batch)


def batch_info(batch: RecordBatch) -> BatchInfo:
    """Return a batch's offsets and epoch, and the voter set and kraft.version that it contains."""
    voters, kraft_version = voters_in(batch) if batch.is_control else (None, None)
    return BatchInfo(batch.base_offset, batch.last_offset, batch.leader_epoch, batch.length, voters, kraft_version)


def voters_in(batch: RecordBatch) -> tuple[VoterSet | None, int | None]:
    """Return the last voter set and kraft.version in a control batch. Each is None if the batch has none."""
    voters: VoterSet | None = None
    kraft_version: int | None = None
    for record, kind in read_control_records(batch):
        if kind is ControlType.KRAFT_VOTERS:
            voters = _voters_of(VotersRecord.decode(record.value or b"", RECORD_VERSION))
        elif kind is ControlType.KRAFT_VERSION:
            kraft_version = KRaftVersionRecord.decode(record.value or b"", RECORD_VERSION).kraft_version
    return voters, kraft_version


class _LazyValues:
    """The record values of a batch, decoded lazily because the active controller does not read its own batches."""

    __slots__ = ("_batch",)

    def __init__(self, batch: RecordBatch) -> None:
        self._batch = batch

    def __iter__(self) -> Iterator[bytes]:
        return (record.value or b"" for record in read_records(self._batch))


def committed_batches(records: Buffer) -> list[CommittedBatch]:
    """Split log data into batches for Raft listeners. Control batches are returned without records."""
    return [
        CommittedBatch(
            batch.base_offset,
            batch.last_offset,
            batch.leader_epoch,
            batch.max_timestamp,
            () if batch.is_control else _LazyValues(batch),
            batch.length,
        )
        for batch in iterate_batches(records)
    ]


def _voters_record(voters: VoterSet) -> VotersRecord:
    feature = VotersRecord.Voter.KRaftVersionFeature
    endpoint = VotersRecord.Voter.Endpoint
    return VotersRecord(
        version=RECORD_VERSION,
        voters=[
            VotersRecord.Voter(
                voter_id=voter.id,
                voter_directory_id=voter.key.directory_id,
                endpoints=[endpoint(name=end.name, host=end.host, port=end.port) for end in voter.endpoints],
                kraft_version_feature=feature(
                    min_supported_version=voter.min_version, max_supported_version=voter.max_version
                ),
            )
            for voter in voters
        ],
    )


def _voters_of(record: VotersRecord) -> VoterSet:
    return VoterSet(
        Voter(
            ReplicaKey(voter.voter_id, voter.voter_directory_id),
            tuple(Endpoint(end.name, end.host, end.port) for end in voter.endpoints),
            voter.kraft_version_feature.min_supported_version,
            voter.kraft_version_feature.max_supported_version,
        )
        for voter in record.voters
    )
