"""Compaction waits with a warning while its copy does not fit, and the log directory stays online."""

import errno
from concurrent.futures import Executor, Future

import pytest

from blumfeld.env.faulty_disk import FaultyDisk
from blumfeld.env.memory_disk import MemoryDisk
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.cleaner.log_cleaner import SPACE_RETRY_S
from tests.storage.builders import batch
from tests.storage.manager_harness import ID_A, LogManagerHarness, all_offsets

COMPACT = {"cleanup.policy": "compact"}


class InlineThread(Executor):
    """Runs a task at once. A disk error goes into the future, as with a thread."""

    def submit(self, fn, /, *args):
        future = Future()
        try:
            future.set_result(fn(*args))
        except OSError as error:
            future.set_exception(error)
        return future


@pytest.fixture
def harness(clock):
    harness = LogManagerHarness(MemoryDisk(), clock, "/data")
    harness.executor = InlineThread()
    harness.properties |= {"log.cleaner.backoff.ms": "1000", "log.cleaner.io.buffer.size": "4096"}
    yield harness
    harness.release()


def append(harness, log, key):
    result = log.append_as_leader(batch(b"x" * 1000, key=b"%d" % key), 1, now_ms=harness.clock.time_ms())
    assert result.error is ErrorCode.NONE
    log.update_high_watermark(log.log_end_offset)


def dirty_log(harness, *, keys, segments=1):
    """Return a log with 100 records in its inactive segments."""
    log = harness.manager.create("accounts", 0, ID_A, COMPACT)
    for number in range(100):
        append(harness, log, number % keys)
        if (number + 1) % (100 // segments) == 0:
            log.roll()
    return log


def leave_45_percent_free(disk):
    disk.max_bytes = disk.used_bytes * 100 // 55


def run(harness, seconds=20):
    for _ in range(seconds):
        harness.advance(1000)


def warnings(caplog):
    return [message for message in caplog.messages if "waiting for disk space" in message]


def test_compaction_waits_across_restarts_and_continues_when_space_is_freed(harness, caplog):
    log = dirty_log(harness, keys=99)
    leave_45_percent_free(harness.disk)
    for starts in (1, 2):
        run(harness)
        assert not log.offline
        assert len(warnings(caplog)) == starts
        assert not [name for name in harness.disk.list(log.directory) if name.endswith(".cleaned")]
        append(harness, log, 1000 + starts)
        log = harness.restart().create("accounts", 0, ID_A, COMPACT)
    run(harness)
    assert "accounts-0" in warnings(caplog)[0]
    assert all_offsets(log) == list(range(102))
    harness.disk.max_bytes *= 2
    run(harness)
    assert all_offsets(log) == list(range(1, 102))


def test_copy_leaves_space_for_appends(harness, monkeypatch):
    dirty_log(harness, keys=99)
    disk, lowest = harness.disk, []
    leave_45_percent_free(disk)
    free, charge = disk.free_bytes("/data"), disk.charge
    monkeypatch.setattr(disk, "charge", lambda *args: (charge(*args), lowest.append(disk.free_bytes("/data"))))
    run(harness)
    assert free // 5 < min(lowest) < free // 2


def test_segment_larger_than_the_free_space_is_compacted_if_its_survivors_fit(harness, caplog):
    log = dirty_log(harness, keys=5)
    leave_45_percent_free(harness.disk)
    run(harness)
    assert all_offsets(log) == list(range(95, 100))
    assert not warnings(caplog)


def test_segments_are_merged_only_as_far_as_the_copy_fits(harness, caplog):
    log = dirty_log(harness, keys=99, segments=10)
    leave_45_percent_free(harness.disk)
    run(harness)
    assert all_offsets(log) == list(range(1, 100))
    assert not warnings(caplog)


@pytest.mark.parametrize(
    ("code", "operation"), [(errno.ENOSPC, "open"), (errno.ENOSPC, "sync"), (errno.EDQUOT, "append")]
)
def test_disk_that_is_full_although_it_reports_free_space_is_retried_later(harness, caplog, code, operation):
    harness.disk = FaultyDisk(1)
    log = dirty_log(harness, keys=5)
    harness.disk.inject(code, operation, ".cleaned", times=None)
    run(harness)
    assert not log.offline
    assert len(warnings(caplog)) == 1
    harness.disk.recover()
    harness.advance(SPACE_RETRY_S * 1000)
    run(harness)
    assert all_offsets(log) == list(range(95, 100))


def test_warning_states_the_space_for_all_segments_that_are_merged(harness, caplog):
    log = dirty_log(harness, keys=99, segments=4)
    harness.advance(1000)  # The round groups the segments while there is room.
    leave_45_percent_free(harness.disk)
    run(harness)
    (warning,) = warnings(caplog)
    assert f"needs up to {log.size * 4 // 3 + 1} bytes" in warning
