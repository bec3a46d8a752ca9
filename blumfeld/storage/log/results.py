"""Defines the results of appends, reads and timestamp lookups.

Failures are reported as an `ErrorCode` in the result, not as exceptions. An append that fails validation leaves the log
unchanged. If an append fails with KAFKA_STORAGE_ERROR, its batches may have been written anyway.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeAlias

from blumfeld.protocol.errors import ErrorCode

Buffer: TypeAlias = bytes | bytearray | memoryview
_NONE: Final = ErrorCode.NONE


class AppendResult:
    """The result of an append.

    Attributes:
        base_offset: The first offset of the appended records, or of the original batch if `duplicate` is true.
        last_offset: The last offset of the same records.
        log_append_time: For a duplicate, the original batch's max timestamp. Otherwise the append time, or -1 if the
            topic does not use LogAppendTime.
        record_errors: The batch index and error message of each invalid record.
    """

    __slots__ = (
        "base_offset",
        "duplicate",
        "error",
        "last_offset",
        "log_append_time",
        "log_start_offset",
        "message",
        "record_errors",
    )

    def __init__(
        self,
        error: ErrorCode = _NONE,
        base_offset: int = -1,
        last_offset: int = -1,
        log_append_time: int = -1,
        log_start_offset: int = -1,
        message: str | None = None,
        duplicate: bool = False,
        record_errors: tuple[tuple[int, str], ...] = (),
    ) -> None:
        self.error = error
        self.base_offset = base_offset
        self.last_offset = last_offset
        self.log_append_time = log_append_time
        self.log_start_offset = log_start_offset
        self.message = message
        self.duplicate = duplicate
        self.record_errors = record_errors

    def __repr__(self) -> str:
        return f"AppendResult({self.error!r}, {self.base_offset}…{self.last_offset}, {self.message!r})"


class ReadResult:
    """The result of a read.

    Attributes:
        records: Complete batches as stored, starting with the one that contains or follows the requested offset.
        next_offset: The offset at which the next read continues.
        blocking_read: Set if the read would have blocked on the disk. Call it in a worker thread to get the real
            result.
    """

    __slots__ = ("blocking_read", "error", "next_offset", "records")

    def __init__(
        self,
        records: Buffer = b"",
        next_offset: int = -1,
        error: ErrorCode = _NONE,
        blocking_read: Callable[[], ReadResult] | None = None,
    ) -> None:
        self.records = records
        self.next_offset = next_offset
        self.error = error
        self.blocking_read = blocking_read

    def __repr__(self) -> str:
        return (
            f"ReadResult({len(self.records)} bytes, next_offset={self.next_offset}, error={self.error!r}, "
            f"cold={self.blocking_read is not None})"
        )


class AbortedTransaction:
    """The offset range of an aborted transaction, as stored in the transaction index."""

    __slots__ = ("first_offset", "last_offset", "last_stable_offset", "producer_id")

    def __init__(self, producer_id: int, first_offset: int, last_offset: int, last_stable_offset: int) -> None:
        self.producer_id = producer_id
        self.first_offset = first_offset
        self.last_offset = last_offset
        self.last_stable_offset = last_stable_offset

    def __eq__(self, other: object) -> bool:
        return isinstance(other, AbortedTransaction) and self.as_tuple() == other.as_tuple()

    def as_tuple(self) -> tuple[int, int, int, int]:
        return (self.producer_id, self.first_offset, self.last_offset, self.last_stable_offset)

    def __repr__(self) -> str:
        return "AbortedTransaction(producer_id={}, first_offset={}, last_offset={}, last_stable_offset={})".format(
            *self.as_tuple()
        )


class TimestampOffset:
    """A ListOffsets result: a timestamp, an offset and a leader epoch (-1 if unknown)."""

    __slots__ = ("leader_epoch", "offset", "timestamp")

    def __init__(self, timestamp: int, offset: int, leader_epoch: int = -1) -> None:
        self.timestamp = timestamp
        self.offset = offset
        self.leader_epoch = leader_epoch

    def __repr__(self) -> str:
        return f"TimestampOffset(timestamp={self.timestamp}, offset={self.offset}, leader_epoch={self.leader_epoch})"


class LookupResult:
    """The result of a timestamp lookup.

    Attributes:
        found: The matching record's timestamp and offset, or None if there is no match.
        error: OFFSET_NOT_AVAILABLE means that the log changed during the lookup, so the caller should retry.
        blocking_read: Set if the lookup would have blocked the event loop. Call it in a worker thread to get the real
            result.
    """

    __slots__ = ("blocking_read", "error", "found")

    def __init__(
        self,
        found: TimestampOffset | None = None,
        error: ErrorCode = _NONE,
        blocking_read: Callable[[], LookupResult] | None = None,
    ) -> None:
        self.found = found
        self.error = error
        self.blocking_read = blocking_read

    def __repr__(self) -> str:
        return f"LookupResult({self.found}, error={self.error!r}, cold={self.blocking_read is not None})"
