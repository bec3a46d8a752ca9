"""Records which offsets a log's segments cover, so that a missing segment is recognized at every startup.

The record is the file `extent-checkpoint` in the log's directory, which a log gets before its second segment. An empty
file is a valid record whose offsets are all 0. Otherwise the lines are the version (0), the three offsets of `Extent`,
one `start end` pair for each gap, and the CRC-32C of the earlier lines.

Apache Kafka ignores the file, so its retention and compaction can outdate the record. Kafka's own files explain those
changes: `leader-epoch-checkpoint` shows a later start, and `cleaner-offset-checkpoint` an offset above `compacted_to`.

The record holds the log start offset, the offset below which all segments are durable, and the known gaps. Every
startup compares it with the end of each flushed segment.

Invariants:
- A segment is deleted only after a start offset beyond it is durable in the record.
- A missing or malformed record means unknown, never lost. The gaps that the log has then are recorded as inherited.
- The record of a log that has never rolled only prepares its first roll. After a clean shutdown it also means unknown,
  so that an operator or Apache Kafka may replace that log's segment.
- A log with an unexplained gap is not opened until the loss is accepted, and its record stays unchanged until then.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from itertools import pairwise
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from blumfeld.protocol.batch import ATTRIBUTES, BASE_OFFSET, LAST_OFFSET_DELTA
from blumfeld.protocol.checksum import crc32c
from blumfeld.storage.coordinator_logs import recordable_start
from blumfeld.storage.directories.strays import DISK_FULL
from blumfeld.storage.errors import IncompleteLog
from blumfeld.storage.log import overlaps
from blumfeld.storage.log.leader_epoch_cache import MalformedCheckpoint
from blumfeld.storage.segment.index import MAX_RELATIVE_OFFSET
from blumfeld.storage.segment.scan import BadBatch, scan_checked
from blumfeld.storage.segment.txn_index import MARKER_ATTRIBUTES

if TYPE_CHECKING:
    from blumfeld.env.disk import Disk
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.segment.log_segment import Segment

_logger = logging.getLogger("blumfeld.storage.recovery")

FILE_NAME: Final = "extent-checkpoint"
_INDEX_ENTRY_BYTES: Final = 8

Gaps: TypeAlias = tuple[tuple[int, int], ...]
"""Ascending ranges of offsets between segments, each as its first offset and the offset after it."""


class Extent(NamedTuple):
    """The contents of a log's `extent-checkpoint`."""

    start_offset: int
    sealed_to: int
    """The offset below which all segments are durable, so that a power failure cannot have caused a gap there.

    It is 0 until the log's first roll has been flushed.
    """
    compacted_to: int
    """An upper bound on the cleaner offsets that Blumfeld has checkpointed or inherited."""
    gaps: Gaps


_INITIAL: Final = Extent(0, 0, 0, ())


def encode(extent: Extent) -> bytes:
    """Encode an `extent-checkpoint` file."""
    if extent == _INITIAL:
        return b""
    body = "".join([" ".join(map(str, line)) + "\n" for line in ((0,), extent[:3], *extent.gaps)]).encode("ascii")
    return b"%s%d\n" % (body, crc32c(body))


def decode(data: bytes) -> Extent:
    """Decode an `extent-checkpoint` file. Raise `MalformedCheckpoint` if it is invalid."""
    try:
        _, offsets, *gaps, _ = ([*map(int, line.split())] for line in (data or b"0\n0 0 0\n0").splitlines())
        start_offset, sealed_to, compacted_to = offsets
        extent = Extent(start_offset, sealed_to, compacted_to, tuple([(start, end) for start, end in gaps]))
    except ValueError as error:
        raise MalformedCheckpoint(f"invalid extent checkpoint: {error}") from error
    if encode(extent) != data:
        raise MalformedCheckpoint("the version or the CRC of the extent checkpoint is wrong")
    return extent


# Writing
def record(log: Log, *, create: bool = False, flushed_start: int = 0) -> bool:
    """Update a log's record durably if it is outdated. This is thread-safe and may raise OSError.

    With `create`, a log that has no record gets one even if it has only one segment. `flushed_start` is passed to
    `recordable_start`. Return whether the record was written, which also syncs the log's directory.
    """
    if _to_write(log, create, flushed_start) is not None:
        with log.files_lock:
            if not log.deleted and (extent := _to_write(log, create, flushed_start)) is not None:
                _write(log, extent)
                return True
    return False


def _to_write(log: Log, create: bool, flushed_start: int) -> Extent | None:
    stored, last = log.extent, log.segments[-1:]  # A truncation in another thread can empty the list.
    if not log.log_dir.id or not last or (stored is None and len(log.segments) == 1 and not create):
        return None  # The metadata log has no directory ID. Its snapshots show where it must start.
    recorded_sealed_to = (stored or _INITIAL).sealed_to
    has_rolled = recorded_sealed_to > 0 or len(log.segments) > 1
    sealed_to = min(max(log.sealed_to, recorded_sealed_to), last[0].base_offset) if has_rolled else 0
    extent = Extent(recordable_start(log, flushed_start), sealed_to, log.compacted_to, log.gaps)
    return None if extent == stored else extent


def _write(log: Log, extent: Extent) -> None:
    path = f"{log.directory}/{FILE_NAME}"
    if extent == _INITIAL and log.extent is None and len(log.segments) == 1:
        log.log_dir.disk.open(path, create=True).close()
        log.log_dir.disk.sync_directory(log.directory)  # An empty file is durable once its name is.
    else:
        log.log_dir.disk.write_file_atomically(path, encode(extent))
    log.extent = extent


def is_due_before_roll(log: Log) -> bool:
    """Return whether a log lacks its record, or a truncation has left `sealed_to` too high. This is thread-safe."""
    stored = log.extent
    if stored is None:
        return bool(log.log_dir.id)
    return any(stored.sealed_to > active.base_offset for active in log.segments[-1:])


def on_truncated(log: Log) -> None:
    """Drop the gaps that a truncation has removed. The next flush or roll updates the record."""
    log.gaps = tuple([gap for gap in log.gaps if gap[0] < log.active.base_offset])
    log.compacted_to = min(log.compacted_to, log.log_end_offset)


def discard(log: Log) -> None:
    """Remove the record before a log restarts at another offset. The caller holds `files_lock`, and syncs the names."""
    with suppress(FileNotFoundError):
        log.log_dir.disk.remove(f"{log.directory}/{FILE_NAME}")
    log.extent, log.gaps = None, ()


# Startup
def load(
    log: Log,
    names: list[str],
    below_start: list[Segment],
    log_start_offset: int,
    flushed: int,
    *,
    clean: bool,
    accepts_loss: bool,
) -> int:
    """Read a log's record, compare its segments with it, set `log.gaps`, and return the log start offset.

    The start offset moves past any gap below the recorded one, because those records were already deleted. Only gaps
    that begin below `flushed` or the recorded `sealed_to` are considered. Crash recovery handles later ones.
    `below_start` has the segments that were detached because the next one starts at or below `log_start_offset`.

    Raises:
        IncompleteLog: Segments are missing, and `accepts_loss` is false.
        OverlappingSegments: Segments overlap, and `accepts_loss` is false.
    """
    stored = log.extent = _read(log) if FILE_NAME in names else None
    cleaned = log.log_dir.cleaner_offset(log)
    log.compacted_to = max(cleaned, (stored or _INITIAL).compacted_to)
    if not log.segments:
        return log_start_offset
    if clean and stored is not None and not stored.sealed_to:  # A clean shutdown would have flushed any roll.
        stored = None
    known = () if stored is None else stored.gaps
    inherited_to = cleaned if stored is None or cleaned > stored.compacted_to else 0
    flushed = max(flushed, inherited_to, (stored or _INITIAL).sealed_to)
    start = max((stored or _INITIAL).start_offset, log_start_offset)
    segments = [*below_start, *log.segments]
    ends = _read_ends(log.log_dir.disk, segments, flushed, known)
    if ends and log.log_dir.id and not accepts_loss:
        overlaps.check(log.directory, segments, ends, start, flushed)
    log.gaps = _find_gaps(log.segments, ends, flushed)
    if stored is None:
        return log_start_offset
    first = log.segments[0].base_offset
    first_epoch_start = log.epochs.entries[0][1] if log.epochs.entries else 0
    lost = [(start, first)] if max(start, first_epoch_start) < first else []
    lost += [gap for gap in log.gaps if gap[1] > max(start, inherited_to) and not covers(known, *gap)]
    if lost and not accepts_loss:
        ranges = ", ".join([f"{first} to {end - 1}" for first, end in lost])
        raise IncompleteLog(
            f"{log.directory} has no segment for offsets {ranges}",
            intact_offset=min(flushed, log.active.base_offset),
        )
    return max([log_start_offset, *(end for _, end in log.gaps if end <= start)])


def record_after_startup(log: Log) -> None:
    """Record the gaps that an opened log has inherited or accepted. If the disk is full, the next flush does it."""
    try:
        record(log)
    except OSError as error:
        if error.errno not in DISK_FULL:
            raise


def covers(gaps: Gaps, start: int, end: int) -> bool:
    """Return whether the offsets from `start` up to `end` (exclusive) lie within one of `gaps`."""
    return any(gap[0] <= start and end <= gap[1] for gap in gaps)


def _read(log: Log) -> Extent | None:
    path = f"{log.directory}/{FILE_NAME}"
    try:
        return decode(log.log_dir.disk.read_file(path))
    except MalformedCheckpoint as error:
        _logger.warning("Discarding malformed %s, so segments that are missing now go unnoticed: %s", path, error)
        discard(log)
        return None


def _read_ends(disk: Disk, segments: list[Segment], flushed: int, known: Gaps) -> dict[Segment, int]:
    """Return the end offset of each inactive segment that starts below `flushed` and is not damaged."""
    ends = {}
    for segment, following in pairwise(segments):
        if segment.base_offset >= flushed:
            break
        base, position = following.base_offset, _last_indexed_position(disk, segment)
        end = _end_offset(disk, segment, position)
        if position and (end is None or end > base or (end < base and not covers(known, end, base))):
            end = _end_offset(disk, segment, 0)  # The index has no checksum, so only the batches are proof.
        if end is not None:
            ends[segment] = end
    return ends


def _find_gaps(segments: list[Segment], ends: dict[Segment, int], flushed: int) -> Gaps:
    gaps: list[tuple[int, int]] = []
    for segment, following in pairwise(segments):
        end, base = ends.get(segment), following.base_offset
        if end is not None and end < flushed and end < base <= end + MAX_RELATIVE_OFFSET:
            gaps.append((gaps.pop()[0] if gaps and gaps[-1][1] == end else end, base))
    return tuple(gaps)


def _last_indexed_position(disk: Disk, segment: Segment) -> int:
    """Return the position in a segment's last index entry, or 0, without loading the whole index."""
    try:
        file = disk.open(segment.offset_index.path, read_only=True)
    except FileNotFoundError:
        return 0
    try:
        entry = file.read_at(max(file.size - _INDEX_ENTRY_BYTES, 0), _INDEX_ENTRY_BYTES)
    finally:
        file.close()
    position = int.from_bytes(entry[4:], "big")
    return position if position < segment.size else 0


def _end_offset(disk: Disk, segment: Segment, position: int) -> int | None:
    """Return the end offset of a segment's batches from `position` on, or None if they are damaged."""
    end = segment.base_offset
    file = disk.open(segment.data.path, read_only=True)
    try:
        for _, header, batch in scan_checked(file, position, segment.size):
            if header[BASE_OFFSET] < end:
                return None
            if header[ATTRIBUTES] == MARKER_ATTRIBUTES:
                segment.txn_index.note_marker(batch)
            end = header[BASE_OFFSET] + header[LAST_OFFSET_DELTA] + 1
    except BadBatch:
        return None
    finally:
        file.close()
    return end
