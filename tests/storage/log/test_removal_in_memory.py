"""Advancing the log start offset frees the segments of a partition at once only if they are in memory."""

from __future__ import annotations

import errno
from unittest.mock import Mock

import pytest

from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.log.unified_log import Log
from tests.storage.builders import LogHarness


@pytest.fixture
def log(log_harness: LogHarness) -> Log:
    """A partition in memory with eight committed records, in segments of three."""
    log_harness.configure(segment_bytes=3000).fill(8)
    log_harness.commit()
    log_harness.log.log_dir.disk_is_memory, log_harness.log.log_dir.id = True, b"d" * 16
    return log_harness.log


def base_offsets(log_harness: LogHarness) -> list[int]:
    found = [segment.base_offset for segment in log_harness.log.segments]
    assert {int(name.partition(".")[0]) for name in log_harness.names() if ".log" in name} <= set(found), (
        "a file remains"
    )
    return found


@pytest.mark.parametrize(
    ("offset", "remaining"), [(2, [0, 3, 6]), (3, [3, 6]), (7, [6]), (8, [8]), (9, [0, 3, 6])], ids=str
)
def test_each_segment_below_the_offset_is_freed(
    log_harness: LogHarness, log: Log, offset: int, remaining: list[int]
) -> None:
    for _ in range(2):
        assert log.advance_log_start_offset(offset) is (
            ErrorCode.NONE if offset <= 8 else ErrorCode.OFFSET_OUT_OF_RANGE
        )
        assert base_offsets(log_harness) == remaining


@pytest.mark.parametrize("directory", [{"disk_is_memory": False}, {"id": b""}], ids=["on disk", "metadata"])
def test_other_logs_keep_their_segments(log_harness: LogHarness, log: Log, directory: dict[str, object]) -> None:
    for name, value in directory.items():
        setattr(log.log_dir, name, value)
    assert log.advance_log_start_offset(8) is ErrorCode.NONE
    assert (log.log_start_offset, base_offsets(log_harness)) == (8, [0, 3, 6])


def test_a_failed_roll_takes_the_directory_offline(log: Log, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Log, "roll", Mock(side_effect=OSError(errno.EIO, "Input/output error")))
    assert log.advance_log_start_offset(8) is ErrorCode.KAFKA_STORAGE_ERROR
    assert log.log_dir.error is not None
