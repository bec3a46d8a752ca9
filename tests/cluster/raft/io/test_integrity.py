"""A metadata log is backed up before recovery truncates batches that a stale `flushed-offset` file does not cover."""

from __future__ import annotations

import errno
from dataclasses import replace

import pytest

from blumfeld.cluster.raft.core.messages import BatchInfo
from blumfeld.cluster.raft.core.options import RaftOptions
from blumfeld.cluster.raft.core.voters import NO_VOTERS
from blumfeld.cluster.raft.io import backups, marker_files
from blumfeld.cluster.raft.io.batches import data_batch
from blumfeld.cluster.raft.io.checkpoint import SnapshotContents
from blumfeld.cluster.raft.io.files import segment_files
from blumfeld.cluster.raft.io.salvage import salvage
from blumfeld.cluster.raft.io.storage import RaftStorage
from blumfeld.cluster.raft.listener import OffsetAndEpoch
from blumfeld.env.clock import ManualClock
from blumfeld.env.environment import Env
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.storage.directories.strays import HEADROOM_BYTES, list_strays
from tests.cluster.raft.io.small_storage import DIRECTORY, SMALL, opened, storage_of

BATCH_BYTES = 129
ONE_SEGMENT = RaftOptions()


def with_stale_mark(options: RaftOptions) -> FaultyDisk:
    """Return a disk with six flushed batches and a `flushed-offset` file that covers none of them."""
    disk = FaultyDisk(0)
    storage = RaftStorage(replace(Env.real(), disk=disk), DIRECTORY, options)
    storage.open(NO_VOTERS)
    for offset in range(6):
        batch = BatchInfo(offset, offset, 1)
        storage.append(data_batch(batch, [b"x" * 60], timestamp_ms=1), batch)
    storage.flush()
    storage.abandon()
    marker_files.overwrite(disk, DIRECTORY, marker_files.FLUSHED, marker_files.START, sync=True)
    return disk


def segments(disk: FaultyDisk, directory: str) -> dict[int, bytes]:
    return {offset: disk.read_file(path) for offset, path in segment_files(disk, directory)}


@pytest.mark.parametrize(
    ("options", "offset", "position", "damage"),
    [
        pytest.param(ONE_SEGMENT, 1, BATCH_BYTES + 100, b"\xff", id="intact batches in the same segment"),
        pytest.param(ONE_SEGMENT, 0, 0, bytes(512), id="intact batches after a sector of zeros"),
        pytest.param(SMALL, 0, 0, bytes(BATCH_BYTES), id="intact batches in later segments"),
        pytest.param(ONE_SEGMENT, 5, 5 * BATCH_BYTES + 100, b"y", id="a flipped bit in the last batch"),
    ],
)
def test_batches_that_may_have_been_flushed_are_backed_up(
    options: RaftOptions, offset: int, position: int, damage: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    disk = with_stale_mark(options)
    disk.open(segment_files(disk, DIRECTORY)[0][1]).write_at(position, damage)
    before = segments(disk, DIRECTORY)
    storage, outline = opened(disk)
    assert outline.end_offset == offset
    storage.abandon()
    opened(disk)  # the second start makes no further backup
    disk.crash()
    (backup,) = backups.list_backups(disk, DIRECTORY)
    assert segments(disk, backup) == before
    assert salvage(disk, backup).end.offset == 6
    assert "may have been flushed" in caplog.text
    assert backup in caplog.text


@pytest.mark.parametrize("tail", [b"", bytes(600)], ids=["short file", "zeros"])
def test_a_torn_last_write_is_backed_up_for_seven_days(tail: bytes) -> None:
    disk = with_stale_mark(ONE_SEGMENT)
    file = disk.open(segment_files(disk, DIRECTORY)[0][1])
    file.truncate(5 * BATCH_BYTES + 70)
    file.append(tail)
    earlier_release = f"{DIRECTORY}/backups/20200101T000000Z-before-truncation"
    disk.make_directories(earlier_release)
    clock = ManualClock()
    for days, count in ((0, 2), (6, 2), (1, 1)):
        clock.advance(ms=days * 86_400_000)
        storage = RaftStorage(replace(Env.real(), disk=disk, clock=clock), DIRECTORY, ONE_SEGMENT)
        assert storage.open(NO_VOTERS)[0].end_offset == 5
        storage.abandon()
        assert len(disk.list(f"{DIRECTORY}/backups")) == count
    assert backups.list_backups(disk, DIRECTORY) == [earlier_release]


def test_a_diverged_follower_saves_its_records_within_the_size_limit() -> None:
    disk = with_stale_mark(ONE_SEGMENT)
    storage, _ = opened(disk)
    original = segments(disk, DIRECTORY)[0]
    storage.log.log_dir.strays.max_bytes = 1
    for offset in (5, 3):
        storage.truncate(offset)
    storage.write_snapshot(OffsetAndEpoch(3, 1), SnapshotContents(NO_VOTERS, 0, 1, []))
    (stray,) = list_strays(disk, f"{DIRECTORY}/backups")
    assert segments(disk, stray.path) == {3: original[3 * BATCH_BYTES : 5 * BATCH_BYTES]}
    assert not backups.list_backups(disk, DIRECTORY)


@pytest.mark.parametrize(
    ("offset", "field"),
    [
        pytest.param(3, 15, id="leader epoch"),
        pytest.param(5, 7, id="last base offset"),
        pytest.param(3, 6, id="offset"),
    ],
)
def test_damage_outside_the_crc_is_backed_up_and_truncated(offset: int, field: int) -> None:
    disk = with_stale_mark(ONE_SEGMENT)
    disk.open(segment_files(disk, DIRECTORY)[0][1]).write_at(offset * BATCH_BYTES + field, b"\x09")
    for _ in range(2):
        storage, outline = opened(disk)
        assert (outline.end.offset, outline.end.epoch) == (offset, 1)
        storage.abandon()
    assert len(backups.list_backups(disk, DIRECTORY)) == 1


def test_the_log_is_not_truncated_if_the_backup_fails() -> None:
    disk = with_stale_mark(ONE_SEGMENT)
    disk.open(segment_files(disk, DIRECTORY)[0][1]).write_at(0, bytes(512))
    before = segments(disk, DIRECTORY)
    disk.inject(errno.EIO, "sync", backups.BACKUPS)
    with pytest.raises(OSError, match="Cannot back up the metadata log"):
        opened(disk)
    assert segments(disk, DIRECTORY) == before
    assert disk.list(f"{DIRECTORY}/{backups.BACKUPS}") == []


def test_a_backup_that_does_not_fit_is_replaced_by_a_copy_of_the_truncated_batches(caplog) -> None:
    disk = with_stale_mark(ONE_SEGMENT)
    disk.open(segment_files(disk, DIRECTORY)[0][1]).write_at(5 * BATCH_BYTES + 7, b"\x09")
    disk.max_free_bytes = HEADROOM_BYTES + 4 * BATCH_BYTES
    disk.total_bytes = lambda _: HEADROOM_BYTES
    assert storage_of(disk).open(NO_VOTERS, has_other_voters=lambda: True)[0].end.offset == 5
    assert "without a full backup" in caplog.text
    assert backups.list_backups(disk, DIRECTORY) == []
    assert [stray.size_bytes for stray in list_strays(disk, f"{DIRECTORY}/{backups.BACKUPS}")] == [BATCH_BYTES]
