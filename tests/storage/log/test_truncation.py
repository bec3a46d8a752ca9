"""Log truncation and its effect on segments, epochs, producers and the recovery point."""

from __future__ import annotations

import pytest

from blumfeld.env.clock import ManualClock
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.storage.directories.quarantine import Quarantine
from blumfeld.storage.errors import CorruptLog
from blumfeld.storage.log.unified_log import Log
from tests.storage.builders import NOW, LogHarness, batch, keeps_deleted_files, sized_batch


def test_batches_from_the_offset_on_are_removed(log_harness: LogHarness) -> None:
    log_harness.fill(10)
    log_harness.commit()
    assert log_harness.log.truncate_to(6)
    log = log_harness.log
    assert (log.log_end_offset, log.high_watermark, log.size) == (6, 6, 6000)
    assert log_harness.read_all() == list(range(6))
    assert log_harness.append().base_offset == 6


def test_batch_that_contains_the_offset_is_removed_entirely(log_harness: LogHarness) -> None:
    log_harness.append(batch(count=5))
    log_harness.append(batch(count=5))
    log_harness.log.truncate_to(7)
    assert log_harness.log.log_end_offset == 5
    assert log_harness.read_all() == list(range(5))


def test_truncation_into_an_offset_gap(log_harness: LogHarness) -> None:
    log_harness.follow(batch(b"a", base_offset=0))
    log_harness.follow(batch(b"b", base_offset=20))
    log_harness.log.truncate_to(10)
    assert log_harness.log.log_end_offset == 1, "the log must end after its last record"
    assert log_harness.read_all() == [0]
    log_harness.follow(batch(b"b", base_offset=20))
    assert log_harness.read_all() == [0, 20]


@pytest.mark.parametrize(("offset", "end"), [(1, 1), (10, 1), (20, 1), (21, 21), (22, 21), (30, 21), (31, 31)])
@pytest.mark.parametrize("index_interval_bytes", [0, 4096])
def test_truncation_after_a_gap_lowers_the_recovery_point_to_the_log_end(
    log_harness: LogHarness, offset: int, end: int, index_interval_bytes: int
) -> None:
    log_harness.configure(index_interval_bytes=index_interval_bytes)
    for base, value in ((0, b"a"), (20, b"b"), (30, b"c"), (31, b"d")):
        log_harness.follow(batch(value, base_offset=base))
    log_harness.log.flush()
    lowered: list[int] = []
    log_harness.log.log_dir.before_truncation = lambda log, offset: lowered.append(offset)
    log_harness.log.truncate_to(offset)
    assert (log_harness.log.log_end_offset, log_harness.log.recovery_point, lowered) == (end, end, [end])
    log_harness.reopen(recovery_point=lowered[0])
    assert log_harness.log.log_end_offset == end


def test_segments_after_the_offset_are_removed(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=3000, index_interval_bytes=500)
    log_harness.fill(20)
    log_harness.log.truncate_to(7)
    assert [segment.base_offset for segment in log_harness.log.segments] == [0, 3, 6]
    assert log_harness.read_all() == list(range(7))
    assert max(name for name in log_harness.names() if name.endswith(".log")) == "00000000000000000006.log"
    log_harness.fill(5)
    assert log_harness.read_all() == list(range(12))
    log_harness.log.log_dir.delete_due_files(NOW + 59_999)
    assert any(name.endswith(".deleted") for name in log_harness.names()) is keeps_deleted_files(log_harness.disk)
    log_harness.log.log_dir.delete_due_files(NOW + 60_000)
    assert not any(name.endswith(".deleted") for name in log_harness.names())
    assert log_harness.read_all() == list(range(12))


@pytest.mark.parametrize("offset", [0, 3, 6])
def test_truncation_to_a_base_offset_leaves_an_empty_segment(log_harness: LogHarness, offset: int) -> None:
    log_harness.configure(segment_bytes=3000)
    log_harness.fill(10)
    log_harness.log.truncate_to(offset)
    assert log_harness.log.active.base_offset == offset
    assert log_harness.log.active.size == 0
    log_harness.fill(2)
    assert log_harness.read_all() == list(range(offset + 2))


def test_truncation_beyond_the_end_changes_only_the_epoch_cache(log_harness: LogHarness) -> None:
    log_harness.append(epoch=1)
    log_harness.log.assign_epoch(4, 1)
    assert not log_harness.log.truncate_to(1)
    assert not log_harness.log.truncate_to(99)
    assert log_harness.log.epochs.entries == [(1, 0)]
    assert log_harness.log.latest_epoch == 1


def test_epochs_that_start_at_or_after_the_offset_are_removed(log_harness: LogHarness) -> None:
    for epoch in (1, 1, 3, 4):
        log_harness.append(epoch=epoch)
    log_harness.log.truncate_to(3)
    assert log_harness.log.epochs.entries == [(1, 0), (3, 2)]
    assert log_harness.log.latest_epoch == 3


def test_producer_state_is_restored_to_the_offset(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=250)
    for sequence in range(10):
        log_harness.append(batch(b"a", producer_id=1, producer_epoch=0, base_sequence=sequence))
    for offset in (9, 8, 5, 3, 1):
        log_harness.log.truncate_to(offset)
        assert log_harness.log.producers.by_id[1].last_sequence == offset - 1
        assert all(snapshot <= offset for snapshot in log_harness.log.snapshots.offsets)
    log_harness.log.truncate_to(0)
    assert log_harness.log.producers.by_id == {}
    log_harness.append(batch(b"a", producer_id=1, producer_epoch=0, base_sequence=77))


def test_truncation_below_the_first_segment_resets_the_log(log_harness: LogHarness) -> None:
    log_harness.log.truncate_and_start_at(10)
    log_harness.fill(3)
    log_harness.log.truncate_to(5)
    log = log_harness.log
    assert (log.log_start_offset, log.log_end_offset, log.high_watermark) == (5, 5, 5)
    assert log_harness.append().base_offset == 5


def test_truncate_and_start_at_a_new_offset(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=3000)
    log_harness.fill(10, epoch=2)
    log_harness.commit()
    log_harness.log.truncate_and_start_at(1000)
    log = log_harness.log
    assert (log.log_start_offset, log.high_watermark, log.log_end_offset) == (1000, 1000, 1000)
    assert log.epochs.entries == []
    assert [segment.base_offset for segment in log.segments] == [1000]
    assert log_harness.append().base_offset == 1000
    log_harness.reopen()
    assert log_harness.log.log_start_offset == 1000
    assert log_harness.read_all() == [1000]


def test_truncate_and_start_at_an_existing_base_offset(log_harness: LogHarness) -> None:
    log_harness.fill(3)
    log_harness.log.truncate_and_start_at(0)
    assert log_harness.log.size == 0
    assert log_harness.append().base_offset == 0
    log_harness.reopen()
    assert log_harness.read_all() == [0]


def test_the_recovery_point_is_lowered_with_the_log(log_harness: LogHarness) -> None:
    log_harness.fill(10)
    log_harness.log.flush()
    lowered: list[tuple[str, int]] = []
    log_harness.log.log_dir.before_truncation = lambda log, offset: lowered.append((log.topic_partition, offset))
    log_harness.log.truncate_to(4)
    assert log_harness.log.recovery_point == 4
    assert lowered == [("topic-0", 4)]
    log_harness.fill(3)
    assert log_harness.log.recovery_point == 4
    log_harness.log.flush()
    assert log_harness.log.recovery_point == 7


def test_flush_interrupted_by_a_truncation_keeps_the_recovery_point(log_harness: LogHarness) -> None:
    log_harness.fill(10)
    log = log_harness.log
    data = log.active.data
    file = data.use()

    class Overtaken:
        """A file whose `sync` truncates the log."""

        size_at, read_at = file.size_at, file.read_at

        def sync(self) -> None:
            file.sync()
            data.file = file
            log.truncate_to(3)

        def close(self) -> None:
            file.close()

    data.file = Overtaken()
    log.flush()
    assert (log.log_end_offset, log.recovery_point) == (3, 0)
    log.flush(2)
    assert log.recovery_point == 2, "a flush that starts after the truncation counts"


@pytest.mark.parametrize("stop", ["restart", "reopen"])
def test_truncated_log_reopens_unchanged(log_harness: LogHarness, stop: str) -> None:
    log_harness.configure(segment_bytes=3000, index_interval_bytes=500)
    log_harness.fill(10, epoch=1)
    log_harness.log.truncate_to(5)
    log_harness.fill(4, epoch=2)
    getattr(log_harness, stop)()
    assert log_harness.log.log_end_offset == 9
    assert log_harness.log.epochs.entries == [(1, 0), (2, 5)]
    assert log_harness.read_all() == list(range(9))


@pytest.mark.parametrize("seed", range(30))
def test_a_crash_within_a_truncation_leaves_no_hole(seed: int) -> None:
    """After a failed truncation and a crash, the log is a prefix that includes all records below the offset."""
    disk = FaultyDisk(seed)
    disk.make_directories("/data")
    disk.sync_directory("/")
    log_harness = LogHarness(disk, ManualClock(time_ms=NOW), "/data")
    log_harness.configure(segment_bytes=3000)
    for number in range(20):
        log_harness.append(sized_batch(900 + number))
    log_harness.log.flush()
    disk.inject(5, operation="rename", after=seed % 15, times=None)
    try:
        log_harness.log.truncate_to(4)
    except OSError:
        assert log_harness.log.offline
    disk.recover()
    disk.crash()
    log_harness.reopen()
    found = log_harness.read_all()
    assert found == list(range(len(found)))
    assert len(found) >= 4


@pytest.mark.parametrize("seed", range(30))
def test_crash_after_a_reset_does_not_mix_old_and_new_records(seed: int) -> None:
    disk = FaultyDisk(seed)
    disk.make_directories("/data")
    disk.sync_directory("/")
    log_harness = LogHarness(disk, ManualClock(time_ms=NOW), "/data")
    log_harness.fill(3, epoch=1)
    log_harness.log.flush()
    log_harness.log.truncate_and_start_at(0)
    log_harness.fill(3, epoch=2)
    log_harness.log.roll()
    log_harness.fill(1, epoch=2)
    log_harness.log.roll()
    log_harness.kill()
    disk.crash()
    log_harness.open()
    assert len(log_harness.log.epochs.entries) <= 1


@pytest.mark.parametrize("damage", ["gone", "of an odd size", "garbage"])
def test_truncation_rebuilds_a_corrupt_time_index(log_harness: LogHarness, damage: str) -> None:
    log_harness.configure(segment_bytes=4000, index_interval_bytes=500)
    log_harness.fill(10)
    log_harness.log.close()
    path = f"{log_harness.directory}/{4:020}.timeindex"
    if damage == "gone":
        log_harness.disk.remove(path)
    else:
        log_harness.disk.write_file_atomically(path, b"\x01" * (13 if damage == "of an odd size" else 24))
    log_harness.open(clean=True)
    log_harness.log.truncate_to(6)
    assert log_harness.read_all() == list(range(6))
    found = log_harness.look_up(None)
    assert found is not None
    assert (found.timestamp, log_harness.log.active.offset_of_max_timestamp) == (NOW, 4)


def overwrite_base_offset(log_harness, path, position, base_offset):
    file = log_harness.disk.open(path)
    file.write_at(position, base_offset.to_bytes(8, "big", signed=True))
    file.close()


def test_a_corrupt_base_offset_at_the_new_end_is_a_storage_error(log_harness: LogHarness) -> None:
    log_harness.fill(3)
    overwrite_base_offset(log_harness, log_harness.log.active.data.path, 1000, -5)
    with pytest.raises(OSError, match="before the segment begins"):
        log_harness.log.truncate_to(2)


def test_a_corrupt_base_offset_at_the_end_is_damage_even_without_checkpoints(log_harness: LogHarness) -> None:
    log_harness.fill(3)
    log = log_harness.log
    log.close()
    overwrite_base_offset(log_harness, log.active.data.path, 2000, -1)
    with pytest.raises(CorruptLog, match="before the segment begins"):
        Log.open(log.directory, log.config, log_harness.disk, ManualClock(), clean=True)


@pytest.mark.parametrize("offset", [0, 3])
def test_wholly_truncated_segment_is_moved_instead_of_copied(log_harness: LogHarness, monkeypatch, offset: int) -> None:
    """A copy would block for longer, and needs free space."""
    log_harness.configure(segment_bytes=3000)
    log_harness.fill(6)
    monkeypatch.setattr(Quarantine, "copy", lambda *_: pytest.fail("copied"))
    assert log_harness.log.truncate_to(offset)
    assert log_harness.read_all() == list(range(offset))


@pytest.mark.parametrize("index_interval_bytes", [0, 4096])
def test_max_timestamp_is_that_of_the_remaining_batches(log_harness: LogHarness, index_interval_bytes: int) -> None:
    log_harness.configure(index_interval_bytes=index_interval_bytes)
    for delay_ms in (1, 3, 2, 4, 5, 6):
        log_harness.append(batch(timestamp=NOW + delay_ms))
    log_harness.log.truncate_to(3)
    assert log_harness.log.active.max_timestamp == NOW + 3


def test_each_truncation_invalidates_the_work_that_began_before_it(log_harness: LogHarness) -> None:
    log_harness.fill(3)
    for offset in (2, 1):
        generation = log_harness.log.generation
        log_harness.log.truncate_to(offset)
        assert log_harness.log.generation > generation
