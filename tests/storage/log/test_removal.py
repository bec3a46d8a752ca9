"""Deleting old segments and replacing segments with compacted ones."""

from __future__ import annotations

import contextlib
import errno
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from blumfeld.env.clock import ManualClock
from blumfeld.env.faulty_disk import FaultyDisk, PowerCut
from blumfeld.protocol.batch import iterate_batches
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.causes import DeletionCause, StrayCause
from blumfeld.storage.errors import CorruptLog
from blumfeld.storage.log import removal
from blumfeld.storage.log.recovery import CLEANED
from blumfeld.storage.log.unified_log import Log
from blumfeld.storage.segment.log_segment import Segment
from tests.storage.builders import NOW, LogHarness, batch, keeps_deleted_files, sized_batch


@pytest.fixture
def segmented(log_harness: LogHarness) -> LogHarness:
    """Ten records in segments of three."""
    return fill(log_harness)


def fill(log_harness: LogHarness) -> LogHarness:
    log_harness.configure(segment_bytes=3000, index_interval_bytes=500)
    log_harness.fill(10, epoch=1)
    log_harness.commit()
    return log_harness


def first(count: int) -> object:
    """Return a predicate that selects the oldest `count` segments."""
    asked: list[Segment] = []

    def deletable(segment: Segment, following: Segment | None) -> bool:
        asked.append(segment)
        return len(asked) <= count

    return deletable


def delete(log_harness: LogHarness, count: int) -> int:
    return log_harness.log.delete_old_segments(first(count), DeletionCause.LOG_START_OFFSET)  # type: ignore[arg-type]  # a callable


def test_log_start_offset_advances_at_most_to_the_high_watermark(log_harness: LogHarness) -> None:
    log_harness.fill(5)
    log_harness.log.update_high_watermark(3)
    assert log_harness.log.advance_log_start_offset(4) is ErrorCode.OFFSET_OUT_OF_RANGE
    assert log_harness.log.advance_log_start_offset(3) is ErrorCode.NONE
    assert log_harness.log.advance_log_start_offset(1) is ErrorCode.NONE
    assert log_harness.log.log_start_offset == 3
    assert log_harness.read_all() == [3, 4]


def test_epoch_cache_is_truncated_to_the_log_start_offset(log_harness: LogHarness) -> None:
    for epoch in (1, 2, 3):
        log_harness.append(epoch=epoch)
    log_harness.commit()
    log_harness.log.advance_log_start_offset(2)
    assert log_harness.log.epochs.entries == [(3, 2)]
    assert log_harness.log.end_offset_for_epoch(1) == (1, 2)


def test_oldest_segments_are_deleted_first(segmented: LogHarness) -> None:
    assert delete(segmented, 2) == 2
    log = segmented.log
    assert log.log_start_offset == 6
    assert [segment.base_offset for segment in log.segments] == [6, 9]
    assert segmented.read_all() == [6, 7, 8, 9]
    assert segmented.read(5).error is ErrorCode.OFFSET_OUT_OF_RANGE
    assert log.snapshots.offsets == [6, 9]


def test_files_are_removed_after_the_delete_delay(segmented: LogHarness) -> None:
    delete(segmented, 2)
    home = segmented.log.log_dir
    assert [name for name in segmented.names() if name.endswith(".log")] == [
        "00000000000000000006.log",
        "00000000000000000009.log",
    ]
    if keeps_deleted_files(segmented.disk):
        assert home.next_due_ms() == NOW + 60_000
        assert home.delete_due_files(NOW + 59_999) == 0
    assert home.delete_due_files(NOW + 60_000) == 6
    assert home.next_due_ms() is None
    assert not [name for name in segmented.names() if name.endswith(".deleted")]


def test_nothing_at_or_above_the_high_watermark_is_deleted(log_harness: LogHarness) -> None:
    log_harness.configure(segment_bytes=3000)
    log_harness.fill(10)
    log_harness.log.update_high_watermark(5)
    assert delete(log_harness, 10) == 1
    assert log_harness.log.log_start_offset == 3


def test_deleting_all_segments_leaves_an_empty_one(segmented: LogHarness) -> None:
    assert delete(segmented, 10) == 4
    log = segmented.log
    assert [(segment.base_offset, segment.size) for segment in log.segments] == [(10, 0)]
    assert (log.log_start_offset, log.log_end_offset) == (10, 10)
    assert delete(segmented, 10) == 0
    segmented.fill(1)
    segmented.restart()
    assert segmented.read_all() == [10]


def test_log_start_offset_survives_a_restart(segmented: LogHarness) -> None:
    delete(segmented, 1)
    segmented.log.advance_log_start_offset(5)
    segmented.restart(log_start_offset=5)
    assert segmented.log.log_start_offset == 5
    segmented.restart(log_start_offset=0)
    assert segmented.log.log_start_offset == 3, "the first segment's base offset is the minimum"


def test_read_from_a_deleted_segment_is_out_of_range(segmented: LogHarness) -> None:
    result = segmented.read(0, 1000)
    delete(segmented, 1)
    assert segmented.read(result.next_offset).error is ErrorCode.OFFSET_OUT_OF_RANGE


# Replacing.
def rewrite(log: Log, old: list[Segment], keep: set[int]) -> Segment:
    """Write a `.cleaned` segment with the given offsets, as compaction does."""
    new = Segment(log.log_dir, log.directory, old[0].base_offset, log.config, suffix=CLEANED)
    new.create()
    for segment in old:
        for _, header, data in segment.batches():
            if header[0] in keep:
                new.append(bytes(data), len(data), header[0] + header[6], header[8])
    new.seal()
    new.data.close()
    return new


def replace_segments(log: Log, new: list[Segment], old: list[Segment]) -> None:
    """Run the three steps of a replacement without the pauses that the cleaner makes between them."""
    removal.prepare_replacement(log, new)
    removal.adopt_replacement(log, new, old)
    removal.finish_replacement(log, new, old)


def replace(log_harness: LogHarness, keep: set[int]) -> None:
    log = log_harness.log
    old = log.segments[:2]
    replace_segments(log, [rewrite(log, old, keep)], old)


def test_cleaned_segment_replaces_the_old_ones(segmented: LogHarness) -> None:
    replace(segmented, {1, 5})
    assert segmented.read_all() == [1, 5, 6, 7, 8, 9]
    assert [segment.base_offset for segment in segmented.log.segments] == [0, 6, 9]
    assert not [name for name in segmented.names() if name.endswith((".cleaned", ".swap"))]
    segmented.restart()
    assert segmented.read_all() == [1, 5, 6, 7, 8, 9]
    assert not [name for name in segmented.names() if name.endswith(".deleted")]


def test_append_and_truncate_work_after_a_replacement(segmented: LogHarness) -> None:
    replace(segmented, {0, 4})
    segmented.fill(2)
    segmented.log.truncate_to(5)
    assert segmented.read_all() == [0, 4]
    assert segmented.append().base_offset == 5


def test_reader_continues_in_a_replaced_segment(segmented: LogHarness) -> None:
    result = segmented.read(0, 1000)
    assert result.next_offset == 1
    replace(segmented, {0, 4})
    assert [b.base_offset for b in iterate_batches(segmented.read(1).records)] == [4]


def test_cleaned_files_of_an_unfinished_compaction_are_removed(segmented: LogHarness) -> None:
    rewrite(segmented.log, segmented.log.segments[:2], {1})
    segmented.reopen()
    assert segmented.read_all() == list(range(10))
    assert not [name for name in segmented.names() if name.endswith(".cleaned")]


def test_interrupted_swap_is_completed(segmented: LogHarness) -> None:
    log = segmented.log
    new = rewrite(log, log.segments[:2], {1, 5})
    new.rename(CLEANED, ".swap")
    segmented.reopen()
    assert segmented.read_all() == [1, 5, 6, 7, 8, 9]
    assert not [name for name in segmented.names() if name.endswith((".swap", ".deleted"))]


def test_a_swap_beside_a_cleaned_file_is_rolled_back(segmented: LogHarness) -> None:
    log = segmented.log
    first_new, second_new = (rewrite(log, [segment], {segment.base_offset}) for segment in log.segments[:2])
    second_new.rename(CLEANED, ".swap")
    del first_new
    segmented.reopen()
    assert segmented.read_all() == list(range(10))


def test_interrupted_rollback_does_not_complete_the_swap(segmented: LogHarness, monkeypatch) -> None:
    log = segmented.log
    _, second_new = (rewrite(log, [segment], {segment.base_offset}) for segment in log.segments[:2])
    second_new.rename(CLEANED, ".swap")
    remove = type(segmented.disk).remove

    def remove_all_but_swap_files(disk, path):
        if path.endswith(".swap"):
            raise OSError(errno.EIO, "interrupted")
        remove(disk, path)

    with monkeypatch.context() as patch:
        patch.setattr(type(segmented.disk), "remove", remove_all_but_swap_files)
        with pytest.raises(OSError, match="interrupted"):
            segmented.reopen()
    segmented.open()
    assert segmented.read_all() == list(range(10))


@pytest.mark.parametrize("seed", range(60))
def test_a_crash_within_a_replacement_leaves_the_old_or_the_new(seed: int) -> None:
    disk = FaultyDisk(seed)
    disk.make_directories("/data")
    disk.sync_directory("/")
    log_harness = LogHarness(disk, ManualClock(time_ms=NOW), "/data")
    fill(log_harness)
    log_harness.log.flush()
    recovery_point = log_harness.log.recovery_point
    log = log_harness.log
    old = log.segments[:2]
    new = rewrite(log, old, {1, 5})
    disk.inject(5, after=seed, times=None)
    with contextlib.suppress(OSError):
        replace_segments(log, [new], old)
    disk.recover()
    disk.crash()
    log_harness.reopen(recovery_point=recovery_point)
    assert log_harness.read_all() in (list(range(10)), [1, 5, 6, 7, 8, 9])
    assert not [name for name in log_harness.names() if name.endswith((".swap", ".cleaned", ".deleted"))]
    log_harness.append(batch(b"next"))
    log_harness.append(sized_batch(1000))
    assert log_harness.read_all()[-2:] == [10, 11]


# Races between the cleaner thread and the event loop.
def test_snapshot_written_during_the_removal_of_another_is_kept(segmented: LogHarness) -> None:
    log = segmented.log
    rolling = threading.Thread(target=log.roll)

    class WalkedOver(list[int]):
        def __iter__(self) -> Iterator[int]:
            found = list(super().__iter__())
            if rolling.ident is None:
                rolling.start()
                rolling.join(0.05)  # the thread may block on our lock
            return iter(found)

    assert log.snapshots.offsets == [3, 6, 9]
    log.snapshots.offsets = WalkedOver(log.snapshots.offsets)
    log.snapshots.remove(3)
    rolling.join()
    assert log.snapshots.offsets == [6, 9, 10]


def test_segment_age_is_available_during_a_rename(log_harness: LogHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    """For records without timestamps, the file's modification time is used."""
    log_harness.append(batch(timestamp=-1))
    segment, disk = log_harness.log.active, log_harness.disk
    ages: list[int] = []
    asking = threading.Thread(target=lambda: ages.append(segment.largest_timestamp))

    class Renaming:
        def __getattr__(self, name: str) -> Any:
            return getattr(disk, name)

        def rename(self, source: str, target: str) -> None:
            disk.rename(source, target)
            if asking.ident is None:
                asking.start()
                asking.join(0.05)  # the thread may block on our lock

    monkeypatch.setattr(log_harness.log.log_dir, "disk", Renaming())
    segment.rename("", ".swap")
    asking.join()
    assert ages == [disk.modified_ms(segment.data.path)]


# Truncations between the adoption of a compacted segment and the renaming of its files.
TRUNCATIONS: dict[str, tuple[Callable[[Log], object], list[int]]] = {
    "saving_all": (lambda log: log.truncate_to(0, StrayCause.COMMITTED_TRUNCATION), []),
    "saving_a_part": (lambda log: log.truncate_to(5, StrayCause.COMMITTED_TRUNCATION), [1, 4]),
    "inside_the_new_segment": (lambda log: log.truncate_to(5), [1, 4]),
    "to_its_base_offset": (lambda log: log.truncate_to(0), []),
    "restart_at_its_base_offset": (lambda log: log.truncate_and_start_at(0), []),
    "restart_at_an_old_base_offset": (lambda log: log.truncate_and_start_at(3), []),
    "restart_beyond_the_end": (lambda log: log.truncate_and_start_at(20), []),
}


@pytest.mark.parametrize("worker_runs", [True, False], ids=["worker_runs", "killed_first"])
@pytest.mark.parametrize("kind", TRUNCATIONS)
def test_truncation_during_a_replacement_keeps_later_appends(
    segmented: LogHarness, kind: str, worker_runs: bool
) -> None:
    log, (truncate, kept) = segmented.log, TRUNCATIONS[kind]
    old = log.segments[:2]
    new = [rewrite(log, old, {1, 4, 5})]
    removal.prepare_replacement(log, new)
    removal.adopt_replacement(log, new, old)
    truncate(log)
    appended = segmented.append(epoch=2).base_offset
    log.flush()
    if worker_runs:
        removal.finish_replacement(log, new, old)
    segmented.reopen()
    assert segmented.read_all() == [*kept, appended]
    assert segmented.log.latest_epoch == 2


# Damaged `.swap` files.
@pytest.mark.parametrize("is_old_renamed", [False, True])
@pytest.mark.parametrize(
    ("position", "data"),
    [(5, b"\x01"), (1005, b"\x01"), (1007, b"\x01"), (1007, b"\x0d"), (1026, b"\x02")],
    ids=["first_offset_raised", "last_offset_raised", "last_offset_lowered", "last_offset_just_past_the_end", "delta"],
)
def test_damaged_swap_file_deletes_nothing(
    segmented: LogHarness, position: int, data: bytes, is_old_renamed: bool
) -> None:
    old = segmented.log.segments[:2]
    rewrite(segmented.log, old, {1, 5}).rename(CLEANED, ".swap")
    if is_old_renamed:
        old[0].rename("", ".deleted")
    segmented.overwrite(f"{0:020}.log.swap", position, data)
    segmented.kill()
    before = segmented.names()
    with pytest.raises(CorruptLog, match=r"\.log\.swap is damaged"):
        segmented.open()
    assert segmented.names() == before


def test_swap_that_ends_at_an_empty_active_segment_is_completed(segmented: LogHarness) -> None:
    log = segmented.log
    log.roll()
    rewrite(log, log.segments[:-1], {1, 9}).rename(CLEANED, ".swap")
    segmented.reopen()
    assert segmented.read_all() == [1, 9]


def test_interrupted_split_of_the_last_segment_is_completed(log_harness: LogHarness) -> None:
    """Apache Kafka splits a segment whose offsets overflow its index, even if it is the last segment."""
    log_harness.fill(4)
    log_harness.kill()
    data = log_harness.bytes_of(f"{0:020}.log")
    log_harness.write(f"{0:020}.log.swap", data[:2000])
    log_harness.write(f"{2:020}.log.swap", data[2000:])
    assert [segment.base_offset for segment in log_harness.open().segments] == [0, 2]
    assert log_harness.read_all() == [0, 1, 2, 3]


def test_two_new_segments_replace_the_old_ones_together_or_not_at_all(clock: ManualClock) -> None:
    before, after = list(range(10)), [2, 5, 6, 7, 8, 9]
    for calls in range(0, 200, 3):
        disk = FaultyDisk(calls)
        disk.make_directories("/data")
        disk.sync_directory("/")
        log_harness = fill(LogHarness(disk, clock, "/data"))
        log_harness.log.flush()
        old = log_harness.log.segments[:2]
        new = [rewrite(log_harness.log, [segment], {2, 5}) for segment in old]
        disk.cut_power_after(calls)
        with contextlib.suppress(PowerCut):
            replace_segments(log_harness.log, new, old)
            break
        disk.crash()
        log_harness.reopen(recovery_point=10)
        assert log_harness.read_all() in (before, after)
    disk.crash()
    assert not [name for name in log_harness.names() if name.endswith((".cleaned", ".swap"))]
    log_harness.reopen(recovery_point=10)
    assert log_harness.read_all() == after


def test_truncation_finishes_every_pending_replacement(segmented: LogHarness) -> None:
    log = segmented.log
    for old in log.segments[:2]:
        removal.adopt_replacement(log, [rewrite(log, [old], {2, 5})], [old])
    log.truncate_to(7)
    segmented.reopen()
    assert segmented.read_all() == [2, 5, 6]


def test_swap_between_two_cleaned_files_is_rolled_back(segmented: LogHarness) -> None:
    log = segmented.log
    new = [rewrite(log, [segment], {2, 5, 8}) for segment in log.segments[:3]]
    new[1].rename(CLEANED, ".swap")
    segmented.reopen()
    assert segmented.read_all() == list(range(10))


def test_replacement_in_a_deleted_log_closes_all_old_segments(segmented: LogHarness) -> None:
    log = segmented.log
    old = log.segments[:2]
    new = [rewrite(log, [segment], {2, 5}) for segment in reversed(old)]
    removal.adopt_replacement(log, new, old)
    log.deleted = True
    removal.finish_replacement(log, new, old)
    assert [segment.data.file for segment in old] == [None, None]
