"""Log truncation and its effect on segments, epochs, producers and the recovery point."""

from __future__ import annotations

import pytest

from blumfeld.env.clock import ManualClock
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.storage.directories.quarantine import Quarantine
from blumfeld.storage.errors import CorruptLog
from blumfeld.storage.log.unified_log import Log
from tests.storage.builders import NOW, LogHarness, batch, keeps_deleted_files, sized_batch


def test_batches_from_the_offset_on_are_removed(bench: LogHarness) -> None:
    bench.fill(10)
    bench.commit()
    assert bench.log.truncate_to(6)
    log = bench.log
    assert (log.log_end_offset, log.high_watermark, log.size) == (6, 6, 6000)
    assert bench.read_all() == list(range(6))
    assert bench.append().base_offset == 6


def test_batch_that_contains_the_offset_is_removed_entirely(bench: LogHarness) -> None:
    bench.append(batch(count=5))
    bench.append(batch(count=5))
    bench.log.truncate_to(7)
    assert bench.log.log_end_offset == 5
    assert bench.read_all() == list(range(5))


def test_truncation_into_an_offset_gap(bench: LogHarness) -> None:
    bench.follow(batch(b"a", base_offset=0))
    bench.follow(batch(b"b", base_offset=20))
    bench.log.truncate_to(10)
    assert bench.log.log_end_offset == 1, "the log must end after its last record"
    assert bench.read_all() == [0]
    bench.follow(batch(b"b", base_offset=20))
    assert bench.read_all() == [0, 20]


@pytest.mark.parametrize(("offset", "end"), [(1, 1), (10, 1), (20, 1), (21, 21), (22, 21), (30, 21), (31, 31)])
@pytest.mark.parametrize("index_interval_bytes", [0, 4096])
def test_truncation_after_a_gap_lowers_the_recovery_point_to_the_log_end(
    bench: LogHarness, offset: int, end: int, index_interval_bytes: int
) -> None:
    bench.configure(index_interval_bytes=index_interval_bytes)
    for base, value in ((0, b"a"), (20, b"b"), (30, b"c"), (31, b"d")):
        bench.follow(batch(value, base_offset=base))
    bench.log.flush()
    lowered: list[int] = []
    bench.log.log_dir.before_truncation = lambda log, offset: lowered.append(offset)
    bench.log.truncate_to(offset)
    assert (bench.log.log_end_offset, bench.log.recovery_point, lowered) == (end, end, [end])
    bench.reopen(recovery_point=lowered[0])
    assert bench.log.log_end_offset == end


def test_segments_after_the_offset_are_removed(bench: LogHarness) -> None:
    bench.configure(segment_bytes=3000, index_interval_bytes=500)
    bench.fill(20)
    bench.log.truncate_to(7)
    assert [segment.base_offset for segment in bench.log.segments] == [0, 3, 6]
    assert bench.read_all() == list(range(7))
    assert max(name for name in bench.names() if name.endswith(".log")) == "00000000000000000006.log"
    bench.fill(5)
    assert bench.read_all() == list(range(12))
    bench.log.log_dir.delete_due_files(NOW + 59_999)
    assert any(name.endswith(".deleted") for name in bench.names()) is keeps_deleted_files(bench.disk)
    bench.log.log_dir.delete_due_files(NOW + 60_000)
    assert not any(name.endswith(".deleted") for name in bench.names())
    assert bench.read_all() == list(range(12))


@pytest.mark.parametrize("offset", [0, 3, 6])
def test_truncation_to_a_base_offset_leaves_an_empty_segment(bench: LogHarness, offset: int) -> None:
    bench.configure(segment_bytes=3000)
    bench.fill(10)
    bench.log.truncate_to(offset)
    assert bench.log.active.base_offset == offset
    assert bench.log.active.size == 0
    bench.fill(2)
    assert bench.read_all() == list(range(offset + 2))


def test_truncation_beyond_the_end_changes_only_the_epoch_cache(bench: LogHarness) -> None:
    bench.append(epoch=1)
    bench.log.assign_epoch(4, 1)
    assert not bench.log.truncate_to(1)
    assert not bench.log.truncate_to(99)
    assert bench.log.epochs.entries == [(1, 0)]
    assert bench.log.latest_epoch == 1


def test_epochs_that_start_at_or_after_the_offset_are_removed(bench: LogHarness) -> None:
    for epoch in (1, 1, 3, 4):
        bench.append(epoch=epoch)
    bench.log.truncate_to(3)
    assert bench.log.epochs.entries == [(1, 0), (3, 2)]
    assert bench.log.latest_epoch == 3


def test_producer_state_is_restored_to_the_offset(bench: LogHarness) -> None:
    bench.configure(segment_bytes=250)
    for sequence in range(10):
        bench.append(batch(b"a", producer_id=1, producer_epoch=0, base_sequence=sequence))
    for offset in (9, 8, 5, 3, 1):
        bench.log.truncate_to(offset)
        assert bench.log.producers.by_id[1].last_sequence == offset - 1
        assert all(snapshot <= offset for snapshot in bench.log.snapshots.offsets)
    bench.log.truncate_to(0)
    assert bench.log.producers.by_id == {}
    bench.append(batch(b"a", producer_id=1, producer_epoch=0, base_sequence=77))


def test_truncation_below_the_first_segment_resets_the_log(bench: LogHarness) -> None:
    bench.log.truncate_and_start_at(10)
    bench.fill(3)
    bench.log.truncate_to(5)
    log = bench.log
    assert (log.log_start_offset, log.log_end_offset, log.high_watermark) == (5, 5, 5)
    assert bench.append().base_offset == 5


def test_truncate_and_start_at_a_new_offset(bench: LogHarness) -> None:
    bench.configure(segment_bytes=3000)
    bench.fill(10, epoch=2)
    bench.commit()
    bench.log.truncate_and_start_at(1000)
    log = bench.log
    assert (log.log_start_offset, log.high_watermark, log.log_end_offset) == (1000, 1000, 1000)
    assert log.epochs.entries == []
    assert [segment.base_offset for segment in log.segments] == [1000]
    assert bench.append().base_offset == 1000
    bench.reopen()
    assert bench.log.log_start_offset == 1000
    assert bench.read_all() == [1000]


def test_truncate_and_start_at_an_existing_base_offset(bench: LogHarness) -> None:
    bench.fill(3)
    bench.log.truncate_and_start_at(0)
    assert bench.log.size == 0
    assert bench.append().base_offset == 0
    bench.reopen()
    assert bench.read_all() == [0]


def test_the_recovery_point_is_lowered_with_the_log(bench: LogHarness) -> None:
    bench.fill(10)
    bench.log.flush()
    lowered: list[tuple[str, int]] = []
    bench.log.log_dir.before_truncation = lambda log, offset: lowered.append((log.topic_partition, offset))
    bench.log.truncate_to(4)
    assert bench.log.recovery_point == 4
    assert lowered == [("topic-0", 4)]
    bench.fill(3)
    assert bench.log.recovery_point == 4
    bench.log.flush()
    assert bench.log.recovery_point == 7


def test_flush_interrupted_by_a_truncation_keeps_the_recovery_point(bench: LogHarness) -> None:
    bench.fill(10)
    log = bench.log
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
def test_truncated_log_reopens_unchanged(bench: LogHarness, stop: str) -> None:
    bench.configure(segment_bytes=3000, index_interval_bytes=500)
    bench.fill(10, epoch=1)
    bench.log.truncate_to(5)
    bench.fill(4, epoch=2)
    getattr(bench, stop)()
    assert bench.log.log_end_offset == 9
    assert bench.log.epochs.entries == [(1, 0), (2, 5)]
    assert bench.read_all() == list(range(9))


@pytest.mark.parametrize("seed", range(30))
def test_a_crash_within_a_truncation_leaves_no_hole(seed: int) -> None:
    """After a failed truncation and a crash, the log is a prefix that includes all records below the offset."""
    disk = FaultyDisk(seed)
    disk.make_directories("/data")
    disk.sync_directory("/")
    bench = LogHarness(disk, ManualClock(time_ms=NOW), "/data")
    bench.configure(segment_bytes=3000)
    for number in range(20):
        bench.append(sized_batch(900 + number))
    bench.log.flush()
    disk.inject(5, operation="rename", after=seed % 15, times=None)
    try:
        bench.log.truncate_to(4)
    except OSError:
        assert bench.log.offline
    disk.recover()
    disk.crash()
    bench.reopen()
    found = bench.read_all()
    assert found == list(range(len(found)))
    assert len(found) >= 4


@pytest.mark.parametrize("seed", range(30))
def test_crash_after_a_reset_does_not_mix_old_and_new_records(seed: int) -> None:
    disk = FaultyDisk(seed)
    disk.make_directories("/data")
    disk.sync_directory("/")
    bench = LogHarness(disk, ManualClock(time_ms=NOW), "/data")
    bench.fill(3, epoch=1)
    bench.log.flush()
    bench.log.truncate_and_start_at(0)
    bench.fill(3, epoch=2)
    bench.log.roll()
    bench.fill(1, epoch=2)
    bench.log.roll()
    bench.kill()
    disk.crash()
    bench.open()
    assert len(bench.log.epochs.entries) <= 1


@pytest.mark.parametrize("damage", ["gone", "of an odd size", "garbage"])
def test_truncation_rebuilds_a_corrupt_time_index(bench: LogHarness, damage: str) -> None:
    bench.configure(segment_bytes=4000, index_interval_bytes=500)
    bench.fill(10)
    bench.log.close()
    path = f"{bench.directory}/{4:020}.timeindex"
    if damage == "gone":
        bench.disk.remove(path)
    else:
        bench.disk.write_file_atomically(path, b"\x01" * (13 if damage == "of an odd size" else 24))
    bench.open(clean=True)
    bench.log.truncate_to(6)
    assert bench.read_all() == list(range(6))
    found = bench.look_up(None)
    assert found is not None
    assert (found.timestamp, bench.log.active.offset_of_max_timestamp) == (NOW, 4)


def overwrite_base_offset(bench, path, position, base_offset):
    file = bench.disk.open(path)
    file.write_at(position, base_offset.to_bytes(8, "big", signed=True))
    file.close()


def test_a_corrupt_base_offset_at_the_new_end_is_a_storage_error(bench: LogHarness) -> None:
    bench.fill(3)
    overwrite_base_offset(bench, bench.log.active.data.path, 1000, -5)
    with pytest.raises(OSError, match="before the segment begins"):
        bench.log.truncate_to(2)


def test_a_corrupt_base_offset_at_the_end_is_damage_even_without_checkpoints(bench: LogHarness) -> None:
    bench.fill(3)
    log = bench.log
    log.close()
    overwrite_base_offset(bench, log.active.data.path, 2000, -1)
    with pytest.raises(CorruptLog, match="before the segment begins"):
        Log.open(log.directory, log.config, bench.disk, ManualClock(), clean=True)


@pytest.mark.parametrize("offset", [0, 3])
def test_wholly_truncated_segment_is_moved_instead_of_copied(bench: LogHarness, monkeypatch, offset: int) -> None:
    """A copy would block for longer, and needs free space."""
    bench.configure(segment_bytes=3000)
    bench.fill(6)
    monkeypatch.setattr(Quarantine, "copy", lambda *_: pytest.fail("copied"))
    assert bench.log.truncate_to(offset)
    assert bench.read_all() == list(range(offset))


@pytest.mark.parametrize("index_interval_bytes", [0, 4096])
def test_max_timestamp_is_that_of_the_remaining_batches(bench: LogHarness, index_interval_bytes: int) -> None:
    bench.configure(index_interval_bytes=index_interval_bytes)
    for delay_ms in (1, 3, 2, 4, 5, 6):
        bench.append(batch(timestamp=NOW + delay_ms))
    bench.log.truncate_to(3)
    assert bench.log.active.max_timestamp == NOW + 3


def test_each_truncation_invalidates_the_work_that_began_before_it(bench: LogHarness) -> None:
    bench.fill(3)
    for offset in (2, 1):
        generation = bench.log.generation
        bench.log.truncate_to(offset)
        assert bench.log.generation > generation
