"""Recovery, salvage and backups of a metadata log with several segments and snapshots."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace

import pytest

from blumfeld.cluster.raft.core.events import LeaderChanged
from blumfeld.cluster.raft.core.log_outline import LogOutline
from blumfeld.cluster.raft.core.messages import BatchInfo
from blumfeld.cluster.raft.io import backups, checkpoint, integrity
from blumfeld.cluster.raft.io.batches import data_batch, voter_controls
from blumfeld.cluster.raft.io.bootstrap import write_bootstrap_checkpoint
from blumfeld.cluster.raft.io.damaged_log import MAX_DAMAGED_BACKUPS, discard_damaged_log
from blumfeld.cluster.raft.io.delivery import Delivery
from blumfeld.cluster.raft.io.files import segment_files, snapshot_files
from blumfeld.cluster.raft.io.integrity import DamagedLogError
from blumfeld.cluster.raft.io.recovery import SnapshotInfo, recover
from blumfeld.cluster.raft.io.salvage import salvage
from blumfeld.cluster.raft.listener import LeaderAndEpoch, OffsetAndEpoch
from blumfeld.env.clock import ManualClock
from blumfeld.env.environment import Env
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.protocol.batch import CorruptBatch, iterate_batches
from blumfeld.protocol.records import control_batch, read_records
from tests.cluster.raft.drivers import Recorder
from tests.cluster.raft.io.small_storage import DIRECTORY, opened
from tests.cluster.raft.quorum import voters_of

SNAPSHOTS = OLDEST, MIDDLE, NEWEST = [OffsetAndEpoch(offset, 1) for offset in (1, 2, 4)]


def contents(id_):
    return checkpoint.SnapshotContents(voters_of(1, 2), 1, 5, [b"snapshot-%d" % id_.offset])


def append_segment(storage, offset):
    batch = BatchInfo(offset, offset, 1)
    storage.append(data_batch(batch, [str(offset).encode().ljust(100)], timestamp_ms=1), batch)


@pytest.fixture
def disk():
    """A log with the offsets 0 to 5, each in its own segment, and three snapshots."""
    disk = FaultyDisk(0)
    with closing(opened(disk)[0]) as storage:
        for offset in range(6):
            append_segment(storage, offset)
        for id_ in SNAPSHOTS:
            storage.write_snapshot(id_, contents(id_))
    return disk


@pytest.mark.parametrize(
    ("damaged", "expected"),
    [
        ([], b"snapshot-4 4 5"),
        ([NEWEST], b"snapshot-2 2 3 4 5"),
        ([NEWEST, MIDDLE], b"snapshot-1 1 2 3 4 5"),
        (SNAPSHOTS, b"0 1 2 3 4 5"),
    ],
)
def test_salvage_starts_from_the_newest_intact_snapshot(disk, damaged, expected):
    for id_ in damaged:
        path = snapshot_files(disk, DIRECTORY)[id_]
        header = next(iterate_batches(disk.read_file(path)))
        disk.open(path).truncate(header.length)
    found = salvage(disk, DIRECTORY)
    values = [record.value.strip() for batch in found.batches if not batch.is_control for record in read_records(batch)]
    assert values == expected.split()
    assert found.losses == []


def test_a_start_removes_every_snapshot_below_the_log(disk):
    for _, path in segment_files(disk, DIRECTORY)[: NEWEST.offset]:
        disk.remove(path)
    opened(disk)
    assert list(snapshot_files(disk, DIRECTORY)) == [NEWEST]


def test_a_fetched_snapshot_replaces_all_snapshots_and_segments(disk):
    fetched = OffsetAndEpoch(48, 2)
    name = checkpoint.file_name(fetched) + checkpoint.FETCHED
    checkpoint.write(disk, DIRECTORY, fetched, contents(fetched), now_ms=1, name=name)
    opened(disk)
    assert list(snapshot_files(disk, DIRECTORY)) == [fetched]
    assert [offset for offset, _ in segment_files(disk, DIRECTORY)] == [fetched.offset]
    assert not disk.exists(f"{DIRECTORY}/{backups.BACKUPS}"), "replaced files are deleted, not set aside"


def test_the_newest_of_several_fetched_snapshots_counts(disk):
    for path in snapshot_files(disk, DIRECTORY).values():
        disk.rename(path, path + checkpoint.FETCHED)
    assert checkpoint.find_fetched_snapshot(disk, DIRECTORY) == NEWEST


def test_an_outline_orders_its_snapshots():
    outline = LogOutline(start_offset=1, end_offset=6, epochs=[(1, 1)], snapshots=[NEWEST, OLDEST, MIDDLE])
    assert outline.latest_snapshot == NEWEST
    assert outline.advance_start(NEWEST) == (OLDEST, MIDDLE)


def test_all_surplus_backups_are_deleted_and_the_longest_logs_are_kept():
    disk, ends = FaultyDisk(0), range(1, MAX_DAMAGED_BACKUPS + 3)
    env = replace(Env.real(), disk=disk, clock=ManualClock())
    with closing(opened(disk)[0]) as storage:
        for end in ends:
            backups.back_up(env, DIRECTORY, backups.DAMAGED)
            append_segment(storage, end - 1)
            storage.flush()
    discard_damaged_log(
        env, DIRECTORY, DamagedLogError(), node_id=1, static_voters=voters_of(1, 2), has_other_servers=True
    )
    kept = [salvage(disk, path).end.offset for path in backups.list_backups(disk, DIRECTORY)]
    assert kept == list(ends[-MAX_DAMAGED_BACKUPS:])


def test_a_backup_has_every_byte_and_clearing_leaves_an_empty_segment(disk, monkeypatch):
    def files(directory):
        return {name: disk.read_file(f"{directory}/{name}") for name in disk.list(directory) if name != backups.BACKUPS}

    monkeypatch.setattr(backups, "_COPY_BYTES", 50)
    assert files(backups.back_up(replace(Env.real(), disk=disk), DIRECTORY, backups.DAMAGED)) == files(DIRECTORY)
    backups.clear(disk, DIRECTORY)
    assert files(DIRECTORY) == {f"{0:020}.log": b""}


def test_a_large_snapshot_is_split_into_batches_that_are_all_verified(disk, monkeypatch):
    monkeypatch.setattr(checkpoint, "_MAX_BATCH_BYTES", 2)
    checkpoint.write(disk, DIRECTORY, NEWEST, contents(NEWEST)._replace(records=[b"a", b"b", b"c"]), now_ms=1)
    path = snapshot_files(disk, DIRECTORY)[NEWEST]
    assert list(checkpoint.Checkpoint(disk, path, NEWEST).batches()) == [[b"a", b"b"], [b"c"]]
    disk.open(path).truncate(disk.size(path) - 1)
    with pytest.raises(CorruptBatch):
        checkpoint.Checkpoint(disk, path, NEWEST).verify()


def test_the_voters_of_the_bootstrap_checkpoint_and_the_newest_snapshot_are_read(disk):
    write_bootstrap_checkpoint(disk, DIRECTORY, voters_of(1), now_ms=1)
    found = checkpoint.scan_snapshots(disk, DIRECTORY)
    assert found[OffsetAndEpoch(0, 0)].voters == voters_of(1)
    assert found[NEWEST].voters == voters_of(1, 2)


def test_the_last_voter_set_is_found_in_a_later_batch_of_a_later_segment(disk):
    last_segment = disk.open(segment_files(disk, DIRECTORY)[-1][1])
    last_segment.append(control_batch(voter_controls(voters_of(3), 1), base_offset=6, timestamp=1, leader_epoch=2))
    found = salvage(disk, DIRECTORY)
    assert found.voters == voters_of(3)
    assert found.end == OffsetAndEpoch(8, 2)
    assert opened(disk)[1].voters == voters_of(3)


def test_recovery_starts_the_log_at_its_oldest_snapshot():
    snapshots = dict.fromkeys([NEWEST, MIDDLE], SnapshotInfo(None, 0))
    recovered = recover(start_offset=1, end_offset=6, epochs=[(1, 1)], snapshots=snapshots, control_batches=[])
    assert recovered.advance_to == MIDDLE.offset


def test_every_listener_gets_all_segments_after_the_snapshot_and_the_leader(disk):
    storage, outline = opened(disk)
    delivery, listeners = Delivery(storage.open_snapshot), [Recorder(), Recorder()]
    for listener in listeners:
        delivery.register(listener)
    size = delivery.deliver(storage.log, outline, high_watermark=6)
    delivery.leader_changed(LeaderChanged(LeaderAndEpoch(2, 1), epoch_start_offset=-1))
    assert size == sum(disk.size(path) for _, path in segment_files(disk, DIRECTORY)[NEWEST.offset :])
    for listener in listeners:
        assert [record.strip() for record in listener.records] == [b"snapshot-4", b"4", b"5"]
        assert listener.leaders == [LeaderAndEpoch(2, 1)]


@pytest.mark.parametrize("damaged", [1, 2])
def test_each_deferred_segment_is_verified_on_its_own(disk, monkeypatch, damaged):
    paths = dict(segment_files(disk, DIRECTORY))
    ends = {path: OffsetAndEpoch(offset + 1, 1) for offset, path in paths.items()}
    monkeypatch.setattr(integrity, "_read_tail", lambda disk, path: ends[path])  # Small segments have no index entry.
    storage, _ = opened(disk)
    disk.open(paths[damaged]).write_at(100, b"damage")
    assert not any(map(storage.is_verified, (1, 2)))
    assert [offset for offset in (1, 2) if not storage.verify(offset)] == [damaged]
    assert [offset for offset in (1, 2) if not storage.is_verified(offset)] == [damaged]


def test_a_truncation_lowers_the_flushed_offset_to_the_new_end(disk):
    opened(disk)[0].truncate(5)
    disk.kill()
    assert opened(disk)[1].end_offset == 5
