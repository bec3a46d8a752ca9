"""Defines the result of reading from one partition for a fetch request."""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.protocol.primitives import Records
    from blumfeld.storage.log.results import ReadResult
    from blumfeld.storage.log.unified_log import Log

_NONE: Final = ErrorCode.NONE


class PartitionReadResult:
    """The records and offsets read from one partition.

    Attributes:
        diverging: The epoch and end offset to which the fetcher must truncate its log, or None.
        preferred_read_replica: The broker that the consumer should fetch from instead, or -1.
        blocking_read: A function to run in a thread if the read would have blocked on the disk, or None.
    """

    __slots__ = (
        "blocking_read",
        "diverging",
        "error",
        "high_watermark",
        "last_stable_offset",
        "log_start_offset",
        "next_offset",
        "preferred_read_replica",
        "records",
    )

    def __init__(self, error: ErrorCode, high_watermark: int, last_stable_offset: int, log_start_offset: int) -> None:
        self.error = error
        self.high_watermark = high_watermark
        self.last_stable_offset = last_stable_offset
        self.log_start_offset = log_start_offset
        self.records: Records = b""
        self.next_offset = -1
        self.diverging: tuple[int, int] | None = None
        self.preferred_read_replica = -1
        self.blocking_read: Callable[[], ReadResult] | None = None


def error_result(error: ErrorCode) -> PartitionReadResult:
    """Return a result with an error, no records, and -1 for all offsets."""
    return PartitionReadResult(error, -1, -1, -1)


def empty_result(log: Log) -> PartitionReadResult:
    """Return a result with the log's current offsets and no records."""
    return PartitionReadResult(_NONE, log.high_watermark, log.last_stable_offset, log.log_start_offset)
