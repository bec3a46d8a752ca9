"""Reads ranges of record batches and aborted transactions from a log.

A read finds its start with an index lookup or a position cached from the previous read, then scans batch headers to
find its end. A reader at the tail of the log usually has cached positions for both ends, and then needs a single read
from the page cache. Records are never decoded.

Invariant: a read returns complete batches exactly as stored. The first batch ends at or after the requested offset, and
every batch ends below `upper`, the caller's exclusive offset limit.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import logging
from bisect import bisect_right
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from struct import Struct
from typing import TYPE_CHECKING, Final, cast

from blumfeld.protocol.batch import HEADER_SIZE, LAST_OFFSET_DELTA_AT, PREFIX_SIZE
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.errors import WouldBlock
from blumfeld.storage.log.results import AbortedTransaction, Buffer, ReadResult
from blumfeld.storage.segment.file_slice import FileSlice
from blumfeld.storage.segment.index import CorruptIndex, OffsetIndex
from blumfeld.storage.segment.log_segment import Segment
from blumfeld.storage.segment.scan import BadBatch
from blumfeld.storage.segment.txn_index import TransactionIndex

if TYPE_CHECKING:
    from blumfeld.storage.log.unified_log import Log

_logger = logging.getLogger("blumfeld.storage.reading")

_MAX_HINTS: Final = 16
_NO_HINT: Final = (None, -1)
_SLACK_BYTES: Final = 8192
IN_FILE_FROM_BYTES: Final = 64 << 10
"""The size above which a read may return a file slice. Copying is cheaper for smaller reads."""
_MAX_INLINE_INDEX_BYTES: Final = 10 << 20
"""The maximum size of an index that may be loaded on the event loop.

The index must also be in the page cache.
"""
_base_and_length: Final = Struct(">qi").unpack_from
_int32: Final = Struct(">i").unpack_from
_Read = Callable[[int, int], "Buffer | None"]


def read(
    log: Log, offset: int, max_bytes: int, upper: int | None, at_least_one: bool, in_file: bool = False
) -> ReadResult:
    """Read up to `max_bytes` of complete record batches from one segment, starting at `offset`.

    Errors are reported in the result. If the read would block on the disk, the result holds a `blocking_read` function
    to call in a thread instead of records. `Log.read` describes the arguments.
    """
    end = log.log_end_offset
    if upper is None or upper > end:
        upper = end
    if log.log_dir.error is not None:
        return ReadResult(next_offset=offset, error=ErrorCode.KAFKA_STORAGE_ERROR)
    if offset >= upper:
        too_far = offset > end
        return ReadResult(next_offset=offset, error=ErrorCode.OFFSET_OUT_OF_RANGE if too_far else ErrorCode.NONE)
    if offset < log.log_start_offset:
        return ReadResult(next_offset=offset, error=ErrorCode.OFFSET_OUT_OF_RANGE)
    if max_bytes <= 0 and not at_least_one:
        return ReadResult(next_offset=offset)
    segments = log.segments
    index = len(segments) - 1
    hint = log.hints.get(offset)
    if hint is not None:
        segment, start = hint
        if segments[index] is not segment:
            index = segments.index(segment)
        elif (result := _read_tail(log, segment, offset, start, max_bytes, upper)) is not None:
            return result
    else:
        if segments[index].base_offset > offset:
            index = _index_of(segments, offset)
        segment, start = segments[index], -1
    while True:
        request = _SegmentRead(log, index, start, offset, max_bytes, upper, at_least_one, in_file)
        data = segment.data
        data.recent = True
        try:
            file = data.file if not data.closing and data.file is not None else data.use()
            result = request.run(file.read_cached)
        except WouldBlock:
            return _defer_to_thread(request)
        except OSError as error:
            return _failed(log, offset, error)
        except BadBatch as error:
            return _damaged(request, error)
        index += 1
        if result is not None:
            return result
        if index == len(segments) or segments[index].base_offset >= upper:
            return ReadResult(next_offset=offset)
        segment, start = segments[index], 0  # compaction left a gap at the end of the segment


def _read_tail(log: Log, segment: Segment, offset: int, start: int, max_bytes: int, upper: int) -> ReadResult | None:
    """Read the active segment from `offset` up to the offset `upper` (exclusive).

    `start` is the file position of the batch at `offset`.

    Return None if the position of `upper` is unknown, or if the range is too large or not in the page cache.
    """
    hints = log.hints
    if upper == log.log_end_offset:
        end = segment.size
    else:
        end_segment, end = hints.get(upper, _NO_HINT)
        if end_segment is not segment:
            return None
    size, file = end - start, None if segment.data.closing else segment.data.file
    if file is None or not 0 < size <= IN_FILE_FROM_BYTES or size > max_bytes:
        return None
    segment.data.recent = True
    try:
        data = file.read_cached(start, size)
    except OSError as error:
        return _failed(log, offset, error)
    if data is None or len(data) != size:
        return None
    if upper not in hints:
        _add_hint(hints, upper, segment, end)
    return ReadResult(data, upper)


def _add_hint(hints: dict[int, tuple[Segment, int]], offset: int, segment: Segment, position: int) -> None:
    """Cache the file position of an offset. If the cache is full, drop its older half first."""
    if len(hints) >= _MAX_HINTS:
        for old in list(hints)[: _MAX_HINTS // 2]:  # a copy, because reads in worker threads also add entries
            hints.pop(old, None)
    hints[offset] = (segment, position)


def _defer_to_thread(request: _SegmentRead) -> ReadResult:
    """Return a result whose `blocking_read` performs the read in a worker thread.

    If the log is truncated or the segment is removed before the read finishes, another segment may have taken over the
    file name. The read then returns no records, and the caller retries.
    """
    request.index_copy = request.segment.offset_index.copy()
    return ReadResult(next_offset=request.offset, blocking_read=partial(_read_in_thread, request))


def _read_in_thread(request: _SegmentRead) -> ReadResult:
    retry_result = ReadResult(next_offset=request.offset)
    try:
        with request.segment.data.pinned() as file:
            result = request.run(file.read_at)
    except OSError as error:
        is_removed = isinstance(error, FileNotFoundError) and _is_stale(request)
        return retry_result if is_removed else _failed(request.log, request.offset, error)
    except BadBatch as error:
        return retry_result if _is_stale(request) else _damaged(request, error)
    if _is_stale(request):
        return retry_result
    if result is None:
        if request.following is not None:  # Skip the gap: retry in the next segment.
            request.hints[request.offset] = (request.following, 0)
        return retry_result
    return result


def _is_stale(request: _SegmentRead) -> bool:
    log = request.log
    return request.generation != log.generation or log.deleted or request.segment not in log.segments


def _failed(log: Log, offset: int, error: OSError) -> ReadResult:
    log.log_dir.fail(error, f"reading {log.topic_partition}")
    return ReadResult(next_offset=offset, error=ErrorCode.KAFKA_STORAGE_ERROR)


def _damaged(request: _SegmentRead, error: BadBatch) -> ReadResult:
    _logger.error("%s is damaged: %s", request.segment.data.path, error)
    return ReadResult(next_offset=request.offset, error=ErrorCode.CORRUPT_MESSAGE)


def has_segment_between(log: Log, offset: int, end: int) -> bool:
    """Return whether the offsets from `offset` up to `end` (exclusive) span several segments."""
    segments = log.segments
    return segments[-1].base_offset > offset and segments[_index_of(segments, end - 1)].base_offset > offset


def _index_of(segments: list[Segment], offset: int) -> int:
    """Return the index of the segment that contains `offset`, or 0 if the offset is below all segments."""
    return max(bisect_right(segments, offset, key=_base_offset) - 1, 0)


def _base_offset(segment: Segment) -> int:
    return segment.base_offset


class _SegmentRead:
    """A read from one segment. It can be run again in a worker thread if the first attempt would block."""

    __slots__ = (
        "_read",
        "at_least_one",
        "end_offset",
        "file_end",
        "following",
        "generation",
        "hints",
        "in_file",
        "index_copy",
        "log",
        "max_bytes",
        "offset",
        "segment",
        "start",
        "upper",
    )

    def __init__(
        self,
        log: Log,
        index: int,
        start: int,
        offset: int,
        max_bytes: int,
        upper: int,
        at_least_one: bool,
        in_file: bool,
    ) -> None:
        """Plan the read. `start` is the file position of the batch that contains `offset`, or -1 if unknown."""
        segments = log.segments
        self.log = log
        self.generation = log.generation
        self.hints = log.hints
        self.segment = segment = segments[index]
        self.file_end = segment.size
        self.following = segments[index + 1] if index + 1 < len(segments) else None
        self.end_offset = log.log_end_offset if self.following is None else self.following.base_offset
        self.start = start
        self.offset = offset
        self.max_bytes = max_bytes
        self.upper = upper
        self.at_least_one = at_least_one
        self.in_file = in_file
        self.index_copy: OffsetIndex | None = None
        """A copy of the segment's offset index, which a worker thread can read safely."""
        self._read: _Read

    def run(self, read: _Read) -> ReadResult | None:
        """Perform the planned read, using the function `read` to get bytes from the segment file.

        Return None if the segment has no batch at or after the requested offset.
        """
        if max(self.start, 0) >= self.file_end:
            return None
        self._read = read
        start, first, data = self._find()
        if first < 0:
            return None
        # `data` was read from file position `start`, and the requested batch is at index `first` in it.
        if len(data) - first < HEADER_SIZE:
            raise BadBatch(start + first, f"incomplete batch header ({len(data) - first} bytes)")
        base, length = _base_and_length(data, first)
        last = base + _int32(data, first + LAST_OFFSET_DELTA_AT)[0]
        position, size = start + first, length + PREFIX_SIZE
        if last >= self.upper or (size > self.max_bytes and not self.at_least_one):
            return ReadResult(next_offset=self.offset)
        if position + size > self.file_end:
            raise BadBatch(position, f"incomplete batch: expected {size} bytes but found {self.file_end - position}")
        if size >= self.max_bytes:
            return self._result(start, data, position, position + size, last + 1)
        end, next_offset = self._find_end(start, data, position)
        return self._result(start, data, position, end, next_offset)

    def _result(self, start: int, data: Buffer, position: int, end: int, next_offset: int) -> ReadResult:
        """Build a `ReadResult` with the batches between the file positions `position` and `end` of the segment.

        `data` holds bytes that were already read, beginning at the file position `start`. If they include the whole
        range, the file is not read again.
        """
        if end == self.file_end and self.following is not None:
            _add_hint(self.hints, next_offset, self.following, 0)
        else:
            _add_hint(self.hints, next_offset, self.segment, end)
        size, first = end - position, position - start
        if first + size <= len(data):
            return ReadResult(data if size == len(data) else memoryview(data)[first : first + size], next_offset)
        if self.in_file and size > IN_FILE_FROM_BYTES and next_offset <= self.log.high_watermark:
            found = FileSlice(self.log, self.segment, self.generation, position, size)
            return ReadResult(cast("Buffer", found), next_offset)
        data = _read_or_raise(self._read, position, size)
        if len(data) < size:
            raise BadBatch(position, f"short read: expected {size} bytes but found {len(data)}")
        return ReadResult(data, next_offset)

    def _read_size(self, size: int, headers: int) -> int:
        """Return the number of bytes to read from the segment file.

        This is normally `size`. If the records will be sent directly from the file, only batch headers are needed, so
        at most `headers` bytes are read.
        """
        return min(size, headers) if self.in_file and size > IN_FILE_FROM_BYTES else size

    def _find(self) -> tuple[int, int, Buffer]:
        """Locate the batch that contains or follows the requested offset.

        Return a tuple (start, at, data). `data` holds the bytes that were read from the file position `start`, and `at`
        is the batch's position within `data`. `at` is -1 if the segment has no such batch.
        """
        offset, file_end, read = self.offset, self.file_end, self._read
        max_size = min(self.max_bytes, file_end)
        start = self.start
        if start >= 0:
            size = min(max_size + HEADER_SIZE, file_end - start)
            return start, 0, _read_or_raise(read, start, self._read_size(size, HEADER_SIZE))
        start, bound = self._start()
        bound = bound if bound >= 0 else start + _SLACK_BYTES
        size = min(bound + max_size + HEADER_SIZE, file_end) - start
        is_in_file = 0 <= start < file_end and size > 0
        data = _read_or_raise(read, start, self._read_size(size, _SLACK_BYTES)) if is_in_file else b""
        if start and (len(data) < HEADER_SIZE or _base_and_length(data, 0)[0] > offset):
            if self.index_copy is None:
                raise WouldBlock  # Scan the whole segment in a thread.
            start, data = self._without_index(f"the entry for offset {offset} is wrong"), b""
        at = 0
        while True:
            if at + HEADER_SIZE > len(data):
                if start + at >= file_end:
                    return start, -1, data
                start, at = start + at, 0
                size = min(max_size + _SLACK_BYTES, file_end - start)
                data = _read_or_raise(read, start, self._read_size(size, _SLACK_BYTES))
                if len(data) < HEADER_SIZE:
                    raise BadBatch(start, f"incomplete batch header ({len(data)} bytes)")
            base, length = _base_and_length(data, at)
            if base + _int32(data, at + LAST_OFFSET_DELTA_AT)[0] >= offset:
                return start, at, data
            if length <= 0:
                raise BadBatch(start + at, f"invalid batch length {length}")
            at += length + PREFIX_SIZE

    def _start(self) -> tuple[int, int]:
        """Return the lowest and highest file position at which the batch with the requested offset can start.

        The positions come from the offset index. The highest position is -1 if it is unknown.
        """
        if self.file_end <= _SLACK_BYTES:
            return 0, -1  # Reading a small file is cheaper than loading its index.
        if self.index_copy is None:
            return self.segment.start_position(self.offset, _MAX_INLINE_INDEX_BYTES)
        try:
            return self.index_copy.position_for(self.offset)
        except CorruptIndex as error:  # The event loop rebuilds the index on its next use.
            return self._without_index(error), -1

    def _without_index(self, reason: object) -> int:
        """Log that the offset index is corrupt, and return the file position at which to start scanning instead."""
        _logger.warning("Scanning %s from the start because its index is corrupt: %s", self.segment.data.path, reason)
        return 0

    def _find_end(self, start: int, data: Buffer, position: int) -> tuple[int, int]:
        """Find the end of the last batch that fits within the read's size and offset limits.

        Return that file position and the offset that follows the batch. The caller must have checked that at least the
        first batch fits.
        """
        limit = min(self.file_end, position + self.max_bytes)
        all_of_file = limit == self.file_end
        if all_of_file and self.end_offset <= self.upper:
            return limit, self.end_offset
        upper, index_copy = self.upper, self.index_copy
        index, nonblocking_bytes = (
            (index_copy, None) if index_copy is not None else (self.segment.offset_index, _MAX_INLINE_INDEX_BYTES)
        )
        at, next_offset = position, -1
        try:  # Start scanning at the lower of the index entries for the size limit and the offset limit.
            starts = [] if all_of_file else [index.boundary_before(limit - 1, nonblocking_bytes)]
            if self.end_offset > upper:
                starts.append(index.position_for(upper, nonblocking_bytes)[0])
            at = max(position, min(starts))
        except CorruptIndex as error:
            _logger.warning(
                "Reading %s without its index because the index is corrupt: %s", self.segment.data.path, error
            )
        while at < limit:
            data_position = at - start
            if data_position + HEADER_SIZE > len(data):
                start, data_position, data = (
                    at,
                    0,
                    _read_or_raise(self._read, at, min(_SLACK_BYTES, self.file_end - at)),
                )
                if len(data) < HEADER_SIZE:
                    raise BadBatch(at, f"incomplete batch header ({len(data)} bytes)")
            base, length = _base_and_length(data, data_position)
            last = base + _int32(data, data_position + LAST_OFFSET_DELTA_AT)[0]
            following = at + length + PREFIX_SIZE
            if last >= upper or following > limit or length <= 0:
                if next_offset < 0 and base > upper and at > position:  # A wrong index entry led beyond the limit.
                    at, start, data = position, position, b""
                    continue
                if next_offset < 0:  # The scan began at the first excluded batch.
                    next_offset = base
                break
            at, next_offset = following, last + 1
        return at, next_offset


def _read_or_raise(read: _Read, position: int, size: int) -> Buffer:
    data = read(position, size)
    if data is None:
        raise WouldBlock
    return data


def aborted_transactions(log: Log, start: int, end: int) -> list[AbortedTransaction]:
    """Return the aborted transactions that overlap the offsets from `start` up to `end` (exclusive)."""
    found: list[AbortedTransaction] = []
    for index in _transaction_indexes(log, start):
        if index.collect(start, end, found):
            break
    return found


def preload_aborted(log: Log, start: int, result: ReadResult) -> Callable[[], ReadResult] | None:
    """Return a function that does the disk I/O that a read_committed fetch still needs after `Log.read`.

    The function runs `result.blocking_read`, if it is set. It then loads the transaction indexes for the offsets that
    were read, so that `aborted_transactions` does not block afterwards. Call the function in a worker thread. Return
    None if neither the read nor the indexes need disk access.
    """
    read = result.blocking_read
    if read is None and (not len(result.records) or not _has_unloaded_index(log, start, result.next_offset)):
        return None

    def in_thread() -> ReadResult:
        found = result if read is None else read()
        if len(found.records):
            with suppress(OSError):  # The event loop will hit the same error and handle it.
                for index in _transaction_indexes(log, start):
                    index.preload()
                    if index.reaches(found.next_offset):
                        break
        return found

    return in_thread


def _has_unloaded_index(log: Log, start: int, end: int) -> bool:
    for index in _transaction_indexes(log, start):
        if index.needs_load:
            return True
        if index.reaches(end):
            break
    return False


def _transaction_indexes(log: Log, start: int) -> list[TransactionIndex]:
    """Return the transaction indexes of the segments from offset `start` on, in order."""
    segments = log.segments
    return [segment.txn_index for segment in segments[_index_of(segments, start) :] if segment.txn_index.exists]
