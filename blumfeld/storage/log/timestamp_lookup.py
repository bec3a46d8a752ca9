"""Finds the first record at or after a timestamp, or the record with the largest timestamp.

A lookup selects a segment by its max timestamp, searches the time and offset indexes, scans batch headers, and decodes
the matching batch. It runs on the event loop if the data is small, cached and uncompressed. Otherwise it is restarted
in a worker thread.

Invariants:
- On the event loop, a lookup never waits for the disk. It reads at most `_MAX_INLINE_BYTES` of batches and
  `_MAX_INLINE_INDEX_BYTES` of indexes, and decodes only uncompressed batches of up to `_MAX_INLINE_RECORDS` records.
- A worker thread sees the log as it was when the lookup began. The thread's only side effect is to cache the max
  timestamps of segments. It caches nothing if the log has been truncated.
- A lookup returns OFFSET_NOT_AVAILABLE if a concurrent truncation, compaction, deletion or change of the log start
  offset has invalidated its result.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Protocol

from blumfeld.protocol.batch import (
    ATTRIBUTES,
    BASE_OFFSET,
    CODEC_MASK,
    LAST_OFFSET_DELTA,
    MAX_TIMESTAMP,
    RECORD_COUNT,
    RecordBatch,
)
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.storage.errors import WouldBlock
from blumfeld.storage.log.max_timestamps import MAX_DECODED_RECORDS, is_unset_in, of_scanned
from blumfeld.storage.log.results import LookupResult, TimestampOffset
from blumfeld.storage.segment.index import CorruptIndex
from blumfeld.storage.segment.scan import BadBatch, HeaderFields, Readable, scan

if TYPE_CHECKING:
    from blumfeld.env.disk import Buffer, File
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.segment.index import Index
    from blumfeld.storage.segment.log_segment import Segment

_logger = logging.getLogger("blumfeld.storage.looking_up")

_CHUNK_BYTES = 65_536
_MAX_INLINE_BYTES = _CHUNK_BYTES
_MAX_INLINE_INDEX_BYTES = 2 << 20
_MAX_INLINE_RECORDS = 1_000


class _View(Protocol):
    """The interface through which a timestamp lookup reads segments, on the event loop or in a worker thread."""

    def max_timestamp(self, segment: Segment) -> int:
        """Return the largest record timestamp in a segment, or -1 if there is none."""
        ...

    def search(self, segment: Segment, timestamp: int, earliest: int) -> TimestampOffset | None:
        """Return the segment's first record at or after both `timestamp` and the offset `earliest`, or None."""
        ...


def offset_for_timestamp(log: Log, timestamp: int) -> LookupResult:
    """Find the first record in a log whose timestamp is at least `timestamp`.

    If the lookup would block, the result holds a `blocking_read` function to call in a thread.
    """
    return _look_up(log, timestamp)


def offset_of_max_timestamp(log: Log) -> LookupResult:
    """Find the record with the largest timestamp in a log.

    As in Apache Kafka, this can be a record below the log start offset, until its segment is deleted.

    If the lookup would block, the result holds a `blocking_read` function to call in a thread.
    """
    return _look_up(log, None)


def _look_up(log: Log, timestamp: int | None) -> LookupResult:
    """Find the first record at or after `timestamp`, or the record with the largest timestamp.

    Pass None as `timestamp` to find the largest. If the lookup would block the event loop, the result holds a
    `blocking_read` function to call in a thread.
    """
    if log.log_dir.error is not None:
        return LookupResult(error=ErrorCode.KAFKA_STORAGE_ERROR)
    try:
        return LookupResult(_find(log.segments, _InlineView(log), timestamp, log.log_start_offset))
    except WouldBlock:
        return LookupResult(blocking_read=_ThreadLookup(log, timestamp).run)
    except OSError as error:
        return _failed(log, error)
    except BadBatch as error:
        return _damaged(log, error)


def _find(segments: Iterable[Segment], view: _View, timestamp: int | None, log_start: int) -> TimestampOffset | None:
    if timestamp is not None:
        for segment in segments:
            if view.max_timestamp(segment) >= timestamp:
                found = view.search(segment, timestamp, log_start)
                if found is not None:
                    return found
        return None
    best, largest = None, -1
    for segment in segments:
        segment_max = view.max_timestamp(segment)
        if segment_max > largest:
            best, largest = segment, segment_max
    return None if best is None else view.search(best, largest, best.base_offset)


def _search(
    log: Log,
    file: Readable,
    start: int,
    end: int,
    timestamp: int,
    earliest: int,
    check_batch: Callable[[HeaderFields], None],
) -> TimestampOffset | None:
    """Find the first record at or after `timestamp` between the positions `start` and `end` of a segment file.

    Records below the offset `earliest` are skipped. `check_batch` is called before a batch is decoded, and can raise an
    exception to prevent the decoding.
    """
    from blumfeld.protocol.records import find_timestamp

    for position, header, data in scan(file, start, end, chunk_bytes=_CHUNK_BYTES):
        last_offset = header[BASE_OFFSET] + header[LAST_OFFSET_DELTA]
        if (header[MAX_TIMESTAMP] < timestamp and not is_unset_in(header)) or last_offset < earliest:
            continue
        check_batch(header)
        batch = RecordBatch(data)
        try:
            found = find_timestamp(batch, timestamp, earliest, log.config.read_decompression_limit, MAX_DECODED_RECORDS)
            if found is not None:
                return TimestampOffset(found[1], found[0], batch.leader_epoch)
        except ProtocolError as error:
            _logger.error("%s: cannot decode the batch at byte %d: %s", log.topic_partition, position, error)
    return None


def _failed(log: Log, error: OSError) -> LookupResult:
    log.log_dir.fail(error, f"looking up a timestamp in {log.topic_partition}")
    return LookupResult(error=ErrorCode.KAFKA_STORAGE_ERROR)


def _damaged(log: Log, error: BadBatch) -> LookupResult:
    _logger.error("%s is damaged: %s", log.topic_partition, error)
    return LookupResult(error=ErrorCode.CORRUPT_MESSAGE)


class _InlineView:
    """The event loop's view of the segments. It raises `WouldBlock` for data that is not cached or is too large."""

    def __init__(self, log: Log) -> None:
        self._log = log
        self._remaining_bytes = _MAX_INLINE_BYTES
        self._remaining_index_bytes = _MAX_INLINE_INDEX_BYTES
        self._file: File

    def max_timestamp(self, segment: Segment) -> int:
        if segment.known_max_timestamp is None:
            self._load(segment.time_index)
        return segment.max_timestamp

    def _load(self, index: Index) -> None:
        try:
            self._remaining_index_bytes -= index.load_nonblocking(self._remaining_index_bytes)
        except CorruptIndex:
            raise WouldBlock from None  # A worker thread can search without the index.

    def search(self, segment: Segment, timestamp: int, earliest: int) -> TimestampOffset | None:
        self._load(segment.time_index)
        offset = max(segment.time_index.offset_before(timestamp), earliest)
        self._load(segment.offset_index)
        start, _ = segment.offset_index.position_for(offset)
        self._file = segment.data.use()
        return _search(self._log, self, start, segment.size, timestamp, earliest, _reject_expensive_batch)

    def read_at(self, position: int, size: int) -> Buffer:
        """Read bytes of a segment file without blocking.

        Raise `WouldBlock` if they are not in the page cache, or if the timestamp lookup would exceed the number of
        bytes that it may read on the event loop.
        """
        data = self._file.read_cached(position, size) if size <= self._remaining_bytes else None
        if data is None:
            raise WouldBlock
        self._remaining_bytes -= size
        return data


def _reject_expensive_batch(header: HeaderFields) -> None:
    if header[ATTRIBUTES] & CODEC_MASK or header[RECORD_COUNT] > _MAX_INLINE_RECORDS:
        raise WouldBlock


def _allow_any_batch(header: HeaderFields) -> None:
    """Do nothing. In a worker thread, a timestamp lookup may decode batches of any size."""


class _Snapshot:
    """A copy of a segment's size, max timestamp and indexes at one point in time."""

    __slots__ = ("max_timestamp", "offset_index", "size", "time_index")

    def __init__(self, segment: Segment) -> None:
        self.size = segment.size
        self.max_timestamp = segment.known_max_timestamp
        self.time_index = segment.time_index.copy()
        self.offset_index = segment.offset_index.copy()


class _ThreadLookup:
    """A lookup that is created on the event loop and runs in a worker thread."""

    def __init__(self, log: Log, timestamp: int | None) -> None:
        self._log = log
        self._timestamp = timestamp
        self._segments = list(log.segments)
        self._active = _Snapshot(log.active)
        self._earliest, self._end = log.log_start_offset, log.log_end_offset
        self._generation = log.generation

    def run(self) -> LookupResult:
        """Run the lookup and return its result."""
        log = self._log
        try:
            found = _find(self._segments, self, self._timestamp, self._earliest)
        except OSError as error:
            is_removed = isinstance(error, FileNotFoundError) and self._is_stale()
            return _retry_result() if is_removed else _failed(log, error)
        except BadBatch as error:
            return _retry_result() if self._is_stale() else _damaged(log, error)
        is_deleted = self._timestamp is not None and found is not None and found.offset < log.log_start_offset
        if is_deleted or self._is_stale():
            return _retry_result()
        return LookupResult(found)

    def _is_stale(self) -> bool:
        """Return whether the log has been truncated or deleted, or has lost a segment, since the lookup began."""
        log = self._log
        return log.generation != self._generation or log.deleted or not set(self._segments) <= set(log.segments)

    def _snapshot(self, segment: Segment) -> _Snapshot:
        return self._active if segment is self._segments[-1] else _Snapshot(segment)

    def max_timestamp(self, segment: Segment) -> int:
        snapshot = self._snapshot(segment)
        if snapshot.max_timestamp is not None:
            return snapshot.max_timestamp
        try:
            timestamp, offset = snapshot.time_index.last_below(self._end)  # Ignore later appends.
        except CorruptIndex:
            timestamp, offset = -1, segment.base_offset
            with segment.data.pinned() as file:
                for _, header, batch in scan(file, 0, snapshot.size):
                    largest = of_scanned(header, batch, segment.config)
                    if largest > timestamp:
                        timestamp, offset = largest, header[BASE_OFFSET] + header[LAST_OFFSET_DELTA]
        if segment is self._segments[-1]:
            snapshot.max_timestamp = timestamp
        else:
            self._cache_max_timestamp(segment, timestamp, offset)
        return timestamp

    def _cache_max_timestamp(self, segment: Segment, timestamp: int, offset: int) -> None:
        """Cache a segment's max timestamp for later lookups."""
        with self._log.log_dir.lock:  # Prevents a truncation from starting.
            is_wanted = segment.known_max_timestamp is None and not segment.time_index.is_rebuilding
            if is_wanted and self._log.generation == self._generation:
                segment.set_max_timestamp(timestamp, offset)

    def search(self, segment: Segment, timestamp: int, earliest: int) -> TimestampOffset | None:
        snapshot = self._snapshot(segment)
        try:
            offset = max(snapshot.time_index.offset_before(timestamp), earliest)
            start, _ = snapshot.offset_index.position_for(offset)
        except CorruptIndex as error:
            _logger.warning(
                "Scanning %s from the start for a timestamp because its index is corrupt: %s", segment.data.path, error
            )
            start = 0
        with segment.data.pinned() as file:
            return _search(self._log, file, start, snapshot.size, timestamp, earliest, _allow_any_batch)


def _retry_result() -> LookupResult:
    return LookupResult(error=ErrorCode.OFFSET_NOT_AVAILABLE)
