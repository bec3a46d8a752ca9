"""Recovery, salvage and backups of a metadata log with several segments and snapshots."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace

import pytest

from blumfeld.cluster.raft.core.log_outline import LogOutline
from blumfeld.cluster.raft.core.messages import BatchInfo
from blumfeld.cluster.raft.io import backups, checkpoint
from blumfeld.cluster.raft.io.batches import data_batch
from blumfeld.cluster.raft.io.damaged_log import MAX_DAMAGED_BACKUPS, discard_damaged_log
from blumfeld.cluster.raft.io.files import segment_files, snapshot_files
from blumfeld.cluster.raft.io.integrity import DamagedLogError
from blumfeld.cluster.raft.io.salvage import salvage
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.env.clock import ManualClock
from blumfeld.env.environment import Env
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.protocol.batch import iterate_batches
from blumfeld.protocol.records import read_records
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
