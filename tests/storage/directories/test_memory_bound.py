"""At its memory limit, an in-memory broker rejects appends and logs one warning until memory is free again."""

from __future__ import annotations

import logging

import pytest

from blumfeld.env.clock import ManualClock
from blumfeld.env.memory_disk import MemoryDisk
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.causes import DeletionCause
from blumfeld.storage.directories.memory_bound import MemoryBound
from tests.storage.builders import NOW, LogHarness, sized_batch

KIB = 1024


def bounded(room: int) -> tuple[LogHarness, MemoryDisk]:
    """Return a log on a memory disk that has `room` free bytes."""
    disk = MemoryDisk(clock=ManualClock(time_ms=NOW))
    disk.make_directories("/data")
    log_harness = LogHarness(disk, ManualClock(time_ms=NOW), "/data").configure(index_interval_bytes=1 << 20)
    log = log_harness.log
    log.log_dir.memory = MemoryBound(disk.used_bytes + room, lambda: disk.used_bytes)
    return log_harness, disk


@pytest.mark.parametrize("compact", [False, True], ids=["fast path", "full path"])
def test_append_is_rejected_one_byte_over_the_limit(compact: bool) -> None:
    log_harness, _ = bounded(2 * KIB)
    log_harness.configure(cleanup_policy=("compact",) if compact else ("delete",))
    assert log_harness.try_append(sized_batch(KIB)).error is ErrorCode.NONE
    result = log_harness.try_append(sized_batch(KIB + 1))
    assert result.error is ErrorCode.KAFKA_STORAGE_ERROR
    assert "--data" in (result.message or "")
    assert log_harness.try_append(sized_batch(KIB)).error is ErrorCode.NONE
    assert log_harness.try_append(sized_batch(100)).error is ErrorCode.KAFKA_STORAGE_ERROR
    assert log_harness.read_all() == [0, 1]
    assert not log_harness.log.offline


def test_warning_is_logged_once_until_memory_is_free_again(caplog: pytest.LogCaptureFixture) -> None:
    log_harness, disk = bounded(2 * KIB)
    assert log_harness.log.log_dir.memory is not None
    with caplog.at_level(logging.WARNING):
        log_harness.append(sized_batch(2 * KIB))
        for _ in range(3):
            assert log_harness.try_append(sized_batch(KIB)).error is ErrorCode.KAFKA_STORAGE_ERROR
        assert len(caplog.records) == 1
        assert "--data DIR" in caplog.text
        assert "blumfeld.memory.max.bytes" in caplog.text
        log_harness.log.log_dir.memory.max_bytes = disk.used_bytes * 2
        log_harness.append(sized_batch(100))
        log_harness.log.log_dir.memory.max_bytes = disk.used_bytes
        assert log_harness.try_append(sized_batch(KIB)).error is ErrorCode.KAFKA_STORAGE_ERROR
    assert len(caplog.records) == 2


def test_coordinators_have_a_reserve_and_the_metadata_log_has_no_limit() -> None:
    log_harness, _ = bounded(0)
    bound = log_harness.log.log_dir.memory
    assert bound is not None
    bound.max_bytes = 8 * KIB
    used = bound._used_bytes()
    room = 8 * KIB - used
    assert not bound.rejects(room)
    assert bound.rejects(room + 1)
    assert not bound.rejects(room + KIB, reserve=True)
    assert bound.rejects(room + KIB + 1, reserve=True)
    log = log_harness.log
    bound.max_bytes = used
    batch = sized_batch(2 * KIB, leader_epoch=1)
    assert log.append_as_leader(batch, 1, now_ms=NOW, origin="raft").error is ErrorCode.NONE


def test_deleted_files_in_memory_are_freed_without_delay() -> None:
    log_harness, disk = bounded(0)
    home = log_harness.log.log_dir
    before = disk.used_bytes
    disk.write_file_atomically("/data/old", bytes(5000))
    home.schedule_deletion("/data/old", NOW + 60_000, DeletionCause.MARKED)
    assert home.delete_due_files(NOW) == 1
    assert disk.used_bytes == before
