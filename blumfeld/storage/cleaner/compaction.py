"""Decides when a log needs compaction, and runs one compaction round over it.

A round is one run of the cleaner over a log, implemented as a generator. The generator yields functions to run in a
worker thread. The code between the yields runs on the event loop and does no file I/O, except to delete the output of
an aborted round. A round first builds the offset map from the dirty section (thread). Then, for each group of segments,
it writes a cleaned segment (thread), swaps it in (event loop) and deletes the old files (thread).

Invariants:
- A record is not compacted if it is at or above the last stable offset, is in the active segment, or is newer than
  min.compaction.lag.ms.
- A batch's CRC and base offset are checked before its records are used. An error stops the round with `CorruptBatch`.
- Before any segment is replaced, the transaction indexes are checked against the transaction markers. A mismatch stops
  the round with `CorruptLog`.
- The offset map stays within its memory limit. Keys that do not fit are left for the next round.
- If the log is truncated or deleted, or a segment is removed during the round, the round stops with `CompactionAborted`
  and discards the segment that it was writing.
- A copy never fills the disk. The round discards it and stops with `NotEnoughSpace`, and the directory stays online.
"""

from __future__ import annotations

import errno
import logging
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.protocol.batch import CONTROL_FLAG, TRANSACTIONAL_FLAG, CorruptBatch, RecordBatch
from blumfeld.storage.cleaner.batch_filter import BatchFilter, add_to_offset_map, map_small_batches
from blumfeld.storage.cleaner.cleaned_transactions import CheckedTransactions, CleanedTransactions
from blumfeld.storage.cleaner.offset_map import OffsetMap
from blumfeld.storage.cleaner.segment_reader import SegmentReader
from blumfeld.storage.directories.strays import DISK_FULL
from blumfeld.storage.errors import CorruptLog
from blumfeld.storage.log import max_timestamps, removal
from blumfeld.storage.log.log_config import FOREVER
from blumfeld.storage.log.recovery import CLEANED
from blumfeld.storage.segment.index import MAX_RELATIVE_OFFSET
from blumfeld.storage.segment.log_segment import Segment
from blumfeld.storage.segment.txn_index import overlapping

if TYPE_CHECKING:
    from blumfeld.env.disk import Buffer, File
    from blumfeld.storage.log.unified_log import Log

_logger = logging.getLogger("blumfeld.storage.compaction")

_PROGRESS_BYTES = 16 << 10
_MAX_RESERVED_BYTES = 256 << 20


class CompactionAborted(Exception):
    """Raised to stop a compaction round because the log has changed or the cleaner is shutting down."""


class NotEnoughSpace(OSError):
    """Raised to stop a compaction round because the copy of some segments does not fit on the disk.

    `free_bytes` was the free space before the copy. With `needed_bytes`, it fits even if no record is removed.
    """

    def __init__(self, free_bytes: int, needed_bytes: int) -> None:
        super().__init__(errno.ENOSPC, "No space for the compacted copy")
        self.free_bytes = free_bytes
        self.needed_bytes = needed_bytes


def _reserved_bytes(free_bytes: int) -> int:
    """Return the part of the free space that a copy leaves for appends, which would fail on a full disk."""
    return min(free_bytes // 4, _MAX_RESERVED_BYTES)


class LogToClean(NamedTuple):
    """A log that is a candidate for compaction, with the range and size of its dirty section.

    The dirty section reaches from the offset `first_dirty` up to, but excluding, the segment boundary `upper`.
    """

    log: Log
    first_dirty: int
    upper: int
    dirty_bytes: int
    total_bytes: int
    overdue: bool
    """Whether a dirty record is older than max.compaction.lag.ms."""

    @property
    def ratio(self) -> float:
        """The dirty ratio: the bytes that are not compacted yet, as a fraction of all cleanable bytes."""
        return self.dirty_bytes / self.total_bytes if self.total_bytes else 0.0


class CompactionLimits(NamedTuple):
    """The memory and I/O limits of a compaction round. The callbacks run in the worker thread."""

    map_bytes: int = 128 << 20
    buffer_bytes: int = 512 << 10
    yield_cpu: Callable[[], None] = lambda: None
    throttle: Callable[[int], None] = lambda size: None


class CompactionResult(NamedTuple):
    """The statistics of a finished compaction round. `end` is the first offset that is still dirty."""

    end: int
    bytes_read: int
    bytes_written: int
    records_read: int
    records_kept: int


Step = Callable[[], object]


def find_cleanable_range(log: Log, first_dirty: int, now_ms: int) -> LogToClean | None:
    """Return the section of a log that can be compacted now, or None if it has no dirty data.

    `first_dirty` is the log's cleaner checkpoint.
    """
    if first_dirty < log.log_start_offset or first_dirty > log.log_end_offset:
        first_dirty = log.log_start_offset
    bound = min(log.last_stable_offset, log.active.base_offset)
    inactive = log.segments[:-1]
    lag = log.config.min_compaction_lag_ms
    if lag > 0:
        for segment in inactive:
            if _end_of(log, segment) > first_dirty and segment.largest_timestamp > now_ms - lag:
                bound = min(bound, segment.base_offset)
                break
    upper, clean_bytes, dirty_bytes = first_dirty, 0, 0
    overdue = False
    for index, segment in enumerate(inactive):
        end = log.segments[index + 1].base_offset
        if end > bound:
            break
        upper = end
        if end <= first_dirty:
            clean_bytes += segment.size
        else:
            dirty_bytes += segment.size
            overdue = overdue or _is_overdue(log, segment, now_ms)
    if not dirty_bytes:
        return None
    return LogToClean(log, first_dirty, upper, dirty_bytes, clean_bytes + dirty_bytes, overdue)


def needs_compaction(to_clean: LogToClean) -> bool:
    """Return whether the dirty ratio or max.compaction.lag.ms requires compaction."""
    return to_clean.overdue or to_clean.ratio > to_clean.log.config.min_cleanable_dirty_ratio


def _is_overdue(log: Log, segment: Segment, now_ms: int) -> bool:
    lag = log.config.max_compaction_lag_ms
    return lag < FOREVER and 0 < segment.first_timestamp < now_ms - lag


def _end_of(log: Log, segment: Segment) -> int:
    index = log.segments.index(segment)
    return log.segments[index + 1].base_offset if index + 1 < len(log.segments) else log.log_end_offset


class CompactionRound:
    """One compaction round over one log. Iterate over `steps` to run it."""

    def __init__(
        self, to_clean: LogToClean, now_ms: int, limits: CompactionLimits, *, expires_tombstones: bool = True
    ) -> None:
        """Copy the log state that the worker thread needs. This must run on the event loop.

        Without `expires_tombstones`, tombstones and transaction markers stay although their delete horizon has passed.
        """
        log = self.log = to_clean.log
        self._to_clean = to_clean
        self._limits = limits
        self._generation = log.generation
        log.compacted_to = max(log.compacted_to, to_clean.upper)  # The round's flush records it.
        self._segments = [segment for segment in log.segments if segment.base_offset < to_clean.upper]
        self._start = log.segments[0].base_offset
        self._ends = [*(segment.base_offset for segment in self._segments[1:]), to_clean.upper]
        self._offsets = OffsetMap(limits.map_bytes)
        self._sealed, self._active_aborted = log.segments[:-1], log.active.txn_index.copy()
        self._sizes = [(segment, segment.size) for segment in log.segments]
        self._log_start_offset = log.log_start_offset
        self._filter = BatchFilter(
            self._offsets,
            CleanedTransactions([]),
            {producer.producer_id: (producer.last_offset, producer.epoch) for producer in log.producers.by_id.values()},
            upper=to_clean.upper,
            now_ms=now_ms,
            delete_retention_ms=log.config.delete_retention_ms,
            expires_tombstones=expires_tombstones,
            yield_cpu=limits.yield_cpu,
        )
        self._groups: list[list[Segment]] = []
        self._bytes_read = 0
        self._bytes_written = 0
        self._reserved_bytes = 0

    def steps(self) -> Generator[Step, None, CompactionResult]:
        """Yield the blocking operations of this compaction round as functions.

        The caller must run each function in a thread before requesting the next. The generator raises
        `CompactionAborted` if the log has changed. It can be closed between any two functions.
        """
        yield self._prepare
        end = max(self._offsets.latest_offset + 1, self._to_clean.first_dirty)
        for group in self._groups:
            written: list[Segment] = []
            try:
                yield partial(self._rewrite_if_it_fits, group, written)
                self._check_not_aborted()
                for segment in group:
                    self._check_segment_exists(segment)
            except (CompactionAborted, GeneratorExit):
                self._discard(written)
                raise
            if written:
                removal.adopt_replacement(self.log, written, group)
                yield partial(removal.finish_replacement, self.log, written, group)
        self._check_not_aborted()  # After a truncation, `end` would raise the checkpoint over records that are dirty.
        batch_filter = self._filter
        return CompactionResult(
            end, self._bytes_read, self._bytes_written, batch_filter.records_read, batch_filter.records_kept
        )

    def _check_not_aborted(self) -> None:
        log = self.log
        if log.generation != self._generation or log.deleted or log.log_dir.error is not None:
            raise CompactionAborted(f"{log.topic_partition} was truncated, deleted or taken offline during compaction")

    def _check_segment_exists(self, segment: Segment) -> None:
        if segment not in self.log.segments:
            raise CompactionAborted(f"{segment} was removed during compaction")

    # The following methods run in a worker thread.
    @contextmanager
    def _open_segment(self, segment: Segment) -> Iterator[File]:
        """Yield a segment's data file, and keep the file open until the context exits.

        Raise `CompactionAborted` if the segment or its log was deleted, or if a truncation made the read fail.
        """
        try:
            with segment.data.pinned() as file:
                yield file
        except FileNotFoundError:
            self._check_not_aborted()
            self._check_segment_exists(segment)
            raise
        except (CorruptBatch, CorruptLog):
            self._check_not_aborted()  # A truncation during the read is not corruption.
            raise

    def _prepare(self) -> None:
        aborted = overlapping(self._aborted(), self._start, self._to_clean.upper)
        self._filter.transactions = CleanedTransactions(aborted)
        transactions = CheckedTransactions(aborted, self._log_start_offset, self.log.directory)
        # A corrupt index entry can reach into the clean section, where it would remove committed records.
        start = min([self._to_clean.first_dirty, *(transaction.first_offset for transaction in aborted)])
        self._check_remaining_markers(transactions, self._build_offset_map(transactions, start))
        self._check_not_aborted()
        first_live = min(self._offsets.offsets.values(), default=0)
        self._filter.obsolete = range(self._to_clean.first_dirty, min(first_live, self._offsets.latest_offset + 1))
        self._group_segments()

    def _aborted(self) -> list[bytes]:
        """Return the aborted transactions of the log, as one encoded copy of each segment's transaction index.

        Only the segments that existed when this compaction round began are included.
        """
        copies = []
        for segment in self._sealed:
            try:
                copies.append(segment.txn_index.copy())
            except FileNotFoundError:
                self._check_segment_exists(segment)
                raise
        return [*copies, self._active_aborted]

    def _build_offset_map(self, transactions: CheckedTransactions, start: int) -> int:
        """Add the keys of the dirty section to the offset map, stopping after the segment in which the map fills up.

        `transactions` sees the transactional batches from the segment that contains offset `start` on. Return the index
        of the segment after the last one that was read.

        The log is flushed first. Compaction removes a record because of a newer record or an abort marker, and a crash
        must not lose that newer record or marker afterwards.
        """
        self.log.flush()
        for index, (segment, end) in enumerate(zip(self._segments, self._ends, strict=True)):
            if end <= start:
                continue
            is_dirty = end > self._to_clean.first_dirty
            with self._open_segment(segment) as file:
                batches = SegmentReader(segment, file, segment.size)
                is_full = is_dirty and not self._map_batches(batches, transactions)
                for batch in self._transactional(batches):
                    transactions.on_batch(batch)
            if is_full:
                return index + 1
            if is_dirty:
                self._offsets.latest_offset = max(self._offsets.latest_offset, end - 1)
        return len(self._segments)

    def _map_batches(self, batches: SegmentReader, transactions: CheckedTransactions) -> bool:
        """Add the keys of the dirty `batches` to the offset map. Stop and return False if the map is full."""
        first_dirty = self._to_clean.first_dirty
        while (batch := map_small_batches(self._offsets, batches, first_dirty, self._check_and_throttle)) is not None:
            if batch.last_offset < first_dirty:
                transactions.on_batch(batch)
                continue
            self._check_and_throttle(batch.length)
            if not add_to_offset_map(self._offsets, batch, first_dirty, transactions):
                return False
        return True

    def _check_remaining_markers(self, transactions: CheckedTransactions, first: int) -> None:
        """Read the segments from index `first` on, until every transaction that has been seen has its marker."""
        for segment, size in self._sizes[first:]:
            if not transactions.awaits_markers():
                return
            with self._open_segment(segment) as file:
                for batch in self._transactional(SegmentReader(segment, file, size)):
                    if batch.is_control:
                        transactions.on_control_batch(batch)
                        if not transactions.awaits_markers():
                            return

    def _transactional(self, batches: SegmentReader) -> Iterator[RecordBatch]:
        """Yield the transactional and control batches among `batches`, and throttle the read."""
        size = 0
        for batch in batches:
            size += batch.length
            if size >= _PROGRESS_BYTES:
                self._check_and_throttle(size)
                size = 0
            if batch.attributes & (TRANSACTIONAL_FLAG | CONTROL_FLAG):
                yield batch
        if size:
            self._check_and_throttle(size)

    def _check_and_throttle(self, size: int) -> None:
        self._check_not_aborted()
        self._limits.yield_cpu()
        self._limits.throttle(size)

    def _rewrite_if_it_fits(self, group: list[Segment], written: list[Segment]) -> None:
        """Run `_rewrite`, and raise `NotEnoughSpace` if the disk becomes too full.

        The copy is started even if the whole group would not fit, because compaction often removes most records.
        """
        free = self._free_bytes()
        self._reserved_bytes = _reserved_bytes(free)
        try:
            self._rewrite(group, written)
        except OSError as error:
            if error.errno not in DISK_FULL:
                raise
            self._discard(written)
            size = sum(segment.size for segment in group)
            needed = size + min(size // 3 + 1, _MAX_RESERVED_BYTES)
            # Appends or a quota can cause the failure although `free` was enough.
            raise NotEnoughSpace(free, needed if needed > free else free + needed) from None

    def _free_bytes(self) -> int:
        return self.log.log_dir.disk.free_bytes(self.log.log_dir.path)

    def _rewrite(self, group: list[Segment], written: list[Segment]) -> None:
        """Compact a group of segments into one new `.cleaned` segment, and add the new segment to `written`.

        If the group is a single segment and compaction changed nothing, the copy is discarded and `written` stays
        empty.
        """
        log = self.log
        upper = self._ends[self._segments.index(group[-1])]
        # The filter keeps the batch that ends at `upper`. Without that batch, a recorded gap would grow.
        self._filter.upper = next((start for start, end in log.gaps if start < upper <= end), upper)
        cleaned = Segment(log.log_dir, log.directory, group[0].base_offset, log.config, suffix=CLEANED)
        log.log_dir.disk.open(cleaned.data.path, create=True).close()
        written.append(cleaned)
        kept = len(self._filter.transactions.kept)
        file = cleaned.data.pin()
        try:
            file.truncate(0)
            changed = len(group) > 1
            for segment in group:
                self._check_segment_exists(segment)  # Do not skip a segment: its markers end transactions.
                changed = self._copy(segment, cleaned) or changed
                self._bytes_read += segment.size
            for aborted in self._filter.transactions.kept[kept:]:
                cleaned.txn_index.append(aborted)
            cleaned.seal()
        except BaseException:
            self._discard(written)
            raise
        finally:
            cleaned.data.unpin()
            cleaned.data.close()
        self._bytes_written += cleaned.size
        if not changed:
            self._discard(written)
            return
        removal.prepare_replacement(log, [cleaned])

    def _copy(self, segment: Segment, cleaned: Segment) -> bool:
        """Append the surviving batches of `segment` to `cleaned`. Return whether any batch was changed or removed."""
        parts: list[Buffer] = []
        batch_infos: list[tuple[int, int, int]] = []
        pending = 0

        def keep(data: Buffer, last_offset: int, max_timestamp: int) -> None:
            nonlocal pending
            parts.append(data)
            batch_infos.append((len(data), last_offset, max_timestamp))
            pending += len(data)
            if pending >= self._limits.buffer_bytes:
                self._write(cleaned, parts, batch_infos)
                pending = 0

        batch_filter, changed = self._filter, False
        dropped, retained = batch_filter.small_records_dropped, batch_filter.retained_offsets()
        with self._open_segment(segment) as file:
            batches = SegmentReader(segment, file, segment.size)
            while (batch := batch_filter.clean_small(batches, retained, keep, self._check_and_throttle)) is not None:
                self._check_and_throttle(batch.length)
                filtered = batch_filter.clean(batch)
                rewritten = not isinstance(filtered, memoryview)  # A memoryview is the unchanged batch.
                changed = changed or rewritten
                if filtered is not None:
                    timestamp = max_timestamps.of_batch(RecordBatch(filtered) if rewritten else batch, cleaned.config)
                    keep(filtered, batch.last_offset, timestamp)
        self._write(cleaned, parts, batch_infos)
        return changed or batch_filter.small_records_dropped != dropped

    def _write(self, cleaned: Segment, parts: list[Buffer], batch_infos: list[tuple[int, int, int]]) -> None:
        if parts:
            data = b"".join(parts)
            self._limits.throttle(len(data))
            self._check_not_aborted()  # The directory may belong to a new log by now.
            if self._free_bytes() - len(data) < self._reserved_bytes:
                raise OSError(errno.ENOSPC, "the remaining space is reserved for appends")
            cleaned.append_batches(data, batch_infos)
            parts.clear()
            batch_infos.clear()

    def _discard(self, written: list[Segment]) -> None:
        """Delete the files of the `.cleaned` segments that compaction wrote but did not swap into the log.

        If the disk fails, the files remain until the next startup deletes them.
        """
        log = self.log
        disk = log.log_dir.disk
        for segment in written:
            segment.data.close()
            segment.offset_index.release()
            segment.time_index.release()
            try:
                for path in segment.paths():
                    if not log.deleted and log.log_dir.error is None and disk.exists(path):
                        disk.remove(path)
            except OSError as error:
                if not log.deleted:
                    log.log_dir.fail(error, f"compacting {log.topic_partition}")
        written.clear()

    def _group_segments(self) -> None:
        """Group consecutive segments so that each group can be compacted into a single segment."""
        end = self._offsets.latest_offset + 1
        config, free = self.log.config, self._free_bytes()
        max_bytes = min(config.segment_bytes, free - _reserved_bytes(free))
        size = index_bytes = time_index_bytes = 0
        for segment, segment_end in zip(self._segments, self._ends, strict=True):
            if segment.base_offset >= end:
                break
            own_index, own_time_index = self._size(segment.offset_index.path), self._size(segment.time_index.path)
            size += segment.size
            index_bytes += own_index
            time_index_bytes += own_time_index
            fits = (
                self._groups
                and size <= max_bytes
                and index_bytes <= config.segment_index_bytes
                and time_index_bytes <= config.segment_index_bytes
                and (not segment.size or segment_end - 1 - self._groups[-1][0].base_offset <= MAX_RELATIVE_OFFSET)
            )
            if fits:
                self._groups[-1].append(segment)
            else:
                self._groups.append([segment])
                size, index_bytes, time_index_bytes = segment.size, own_index, own_time_index

    def _size(self, path: str) -> int:
        try:
            return self.log.log_dir.disk.size(path)
        except FileNotFoundError:
            return 0  # The segment was renamed or removed, which the round detects later.
