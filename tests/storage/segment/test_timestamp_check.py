"""Time-based retention does not rely on a time index file alone."""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from blumfeld.env.clock import ManualClock
from blumfeld.env.disk import Disk
from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.storage.log.unified_log import Log
from blumfeld.storage.segment.timestamp_check import TimestampCheck, TimestampChecker
from tests.storage.builders import sized_batch
from tests.storage.manager_harness import ID_A, MINUTE_MS, LogManagerHarness, ManualExecutor, four_logs

DAY_MS = 24 * 60 * MINUTE_MS


@pytest.fixture
def harness(disk: Disk, clock: ManualClock, tmp_path: Path) -> Iterator[LogManagerHarness]:
    harness = LogManagerHarness(disk, clock, str(tmp_path))
    harness.properties["log.roll.ms"] = str(100 * DAY_MS)
    yield harness
    harness.release()


def written(harness: LogManagerHarness, *ages_days: int) -> Log:
    """Return a log whose first segment has one batch of each age. The retention time is seven days."""
    log, now_ms = harness.manager.create("t", 0, ID_A), harness.clock.time_ms()
    for age in ages_days:
        assert not log.append_as_leader(sized_batch(5000, timestamp=now_ms - age * DAY_MS), 1, now_ms=now_ms).error
    log.roll()
    log.update_high_watermark(len(ages_days))
    return log


def reopened(harness: LogManagerHarness, path: str, damage: Callable[[bytes], bytes] = bytes) -> Log:
    harness.manager.close(1)
    harness.disk.write_file_atomically(path, damage(bytes(harness.disk.read_file(path))))
    return harness.open().create("t", 0, ID_A)


def run_retention(harness: LogManagerHarness, after_ms: int = 10 * MINUTE_MS) -> None:
    harness.advance(after_ms)
    harness.advance()


@pytest.mark.parametrize(
    ("ages_days", "damage"),
    [
        pytest.param((0,), lambda index: bytes(3) + index[3:], id="lowered timestamp"),
        pytest.param((10, 9, 8, 0), lambda index: index[:12], id="truncated"),
        pytest.param((10, 9, 0, 8, 8, 8), lambda index: index[:12], id="truncated, newest batch in the middle"),
    ],
)
def test_corrupt_time_index_does_not_expire_records_early(
    harness: LogManagerHarness, ages_days: tuple[int, ...], damage: Callable[[bytes], bytes]
) -> None:
    log = reopened(harness, written(harness, *ages_days).segments[0].time_index.path, damage)
    run_retention(harness)
    assert log.log_start_offset == 0
    run_retention(harness, 7 * DAY_MS)
    assert log.log_start_offset == len(ages_days)


@pytest.mark.parametrize("index", ["intact", "garbage"])
def test_segment_expires_as_soon_as_the_worker_has_checked_it(harness: LogManagerHarness, index: str) -> None:
    path = written(harness, 10, 9, 8).segments[0].offset_index.path
    harness.executor = executor = ManualExecutor()
    log = reopened(harness, path, bytes if index == "intact" else lambda _: b"garbage")
    calls: list[Callable[[], None]] = []
    harness.manager.maintenance.wake = calls.append
    run_retention(harness)
    assert log.log_start_offset == 0
    executor.run()
    while calls:
        calls.pop()()
    assert log.log_start_offset == 3


def test_segment_written_by_this_process_needs_no_check(harness: LogManagerHarness) -> None:
    harness.executor = ManualExecutor()
    log = written(harness, 10, 9, 8)
    harness.advance(10 * MINUTE_MS)
    assert log.log_start_offset == 3


def test_truncation_during_the_check_discards_its_result(harness: LogManagerHarness) -> None:
    path = written(harness, 10, 9, 8, 0).segments[0].time_index.path
    harness.executor = executor = ManualExecutor()
    log = reopened(harness, path, lambda index: index[:12])
    harness.advance(10 * MINUTE_MS)
    executor.run()
    log.truncate_to(3)
    harness.advance()
    executor.run()
    harness.advance()
    assert log.log_start_offset == 3


def test_negative_position_in_the_offset_index_does_not_fail_the_directory(harness: LogManagerHarness) -> None:
    path = written(harness, 12, 12, 8, 12, 12, 12).segments[0].offset_index.path
    log = reopened(harness, path, lambda index: index[:12] + bytes([index[12] | 0x80]) + index[13:])
    run_retention(harness)
    assert (log.log_dir.error, log.log_start_offset) == (None, 6)


def test_check_is_repeated_after_the_process_runs_out_of_file_descriptors(clock: ManualClock) -> None:
    disk = FaultyDisk(0)
    harness = LogManagerHarness(disk, clock, "/data")
    harness.properties["log.roll.ms"] = str(100 * DAY_MS)
    log = reopened(harness, written(harness, 10, 9, 8).segments[0].offset_index.path)
    disk.inject(errno.EMFILE, operation="open", path="00000.log", times=1)
    run_retention(harness)
    run_retention(harness)
    assert (log.log_dir.error, log.log_start_offset) == (None, 3)
    harness.release()


def test_retention_waits_for_the_check_of_each_of_two_segments(harness: LogManagerHarness) -> None:
    log, now_ms = written(harness, 0), harness.clock.time_ms()
    assert not log.append_as_leader(sized_batch(5000, timestamp=now_ms - 10 * DAY_MS), 1, now_ms=now_ms).error
    log.roll()
    log.update_high_watermark(2)
    # The damaged index makes the first segment look expired too.
    log = reopened(harness, log.segments[0].time_index.path, lambda index: bytes(3) + index[3:])
    run_retention(harness)
    assert log.log_start_offset == 0


@pytest.mark.parametrize("is_closed", [False, True])
def test_all_checks_of_a_group_run_or_are_cancelled(jbod: LogManagerHarness, is_closed: bool) -> None:
    logs, executor = four_logs(jbod), ManualExecutor()
    checker = TimestampChecker(executor, lambda: None)
    for log in logs:
        log.active.set_max_timestamp(1, 0)  # as a corrupt time index would
        checker.add(TimestampCheck(log, log.active))
    checker.start()
    if is_closed:
        checker.close()
    executor.run()
    assert checker.collect() == logs
    assert [log.active.max_timestamp for log in logs] == [1 if is_closed else jbod.clock.time_ms()] * 4
