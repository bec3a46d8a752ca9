"""Checks whether a log has lost records even though it was opened without errors.

Opening a log reads only the part that was not flushed. Before a replica can be elected leader, these checks look for
missing segment files and damaged batches in the flushed part. They read a bounded amount, newest segments first, and
change nothing.
"""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING, Final

from blumfeld.protocol.batch import (
    ATTRIBUTES_AT,
    BASE_OFFSET,
    BATCH_LENGTH,
    CRC,
    HEADER,
    HEADER_SIZE,
    LAST_OFFSET_DELTA,
    LEADER_EPOCH,
    MAGIC,
    MAGIC_AT,
    PREFIX_SIZE,
    RECORD_COUNT,
)
from blumfeld.protocol.checksum import crc32c
from blumfeld.storage.errors import CorruptLog
from blumfeld.storage.log.extent import Gaps, covers
from blumfeld.storage.segment.index import MAX_RELATIVE_OFFSET
from blumfeld.storage.segment.scan import CHUNK_BYTES, BadBatch, scan_checked

if TYPE_CHECKING:
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.segment.log_segment import Segment

_SMALLEST_READ_BYTES: Final = 4096
_BOUNDARY_COST_BYTES: Final = 16 << 10
"""The estimated number of bytes that must be read to find the end offset of one segment."""


def check_start(log: Log) -> None:
    """Raise `CorruptLog` if the leader epoch file proves that the first segments are missing.

    This covers logs that have no `extent-checkpoint` yet. The leader epoch file is guaranteed to be up to date only
    after a clean shutdown.
    """
    first = log.segments[0].base_offset
    if log.found_start_offset < first:
        raise CorruptLog(
            f"{log.directory} has no segment for offsets {log.found_start_offset} to {first - 1}",
            intact_offset=log.active.base_offset,
        )


def check_continuity(log: Log, known: Gaps, max_bytes: int) -> None:
    """Raise `CorruptLog` if two consecutive segments overlap, or have a gap between them that is not `known`."""
    for segment, following in pairwise(log.segments[-2 - max_bytes // _BOUNDARY_COST_BYTES :]):
        if following.base_offset <= log.log_start_offset:
            continue
        try:
            end = segment.next_offset()
        except BadBatch as error:
            raise _damaged(segment, error) from error
        finally:
            segment.close_handles()
        if end > following.base_offset:
            raise _damaged(
                segment, BadBatch(segment.size, f"the segment ends at offset {end}, so it overlaps the next segment")
            )
        if end < following.base_offset <= end + MAX_RELATIVE_OFFSET and not covers(known, end, following.base_offset):
            raise CorruptLog(
                f"{log.directory} has no segment for offsets {end} to {following.base_offset - 1}",
                intact_offset=log.active.base_offset,
            )


def check_last_batch(log: Log, leader_epoch: int, *, is_compacted: bool) -> None:
    """Raise `CorruptLog` if the log's end offset or last leader epoch is implausible.

    A batch's CRC covers neither its base offset nor its leader epoch. If corruption raised either value, this replica
    could win an election against intact replicas. `leader_epoch` is the partition's current leader epoch.
    """
    segment = log.active
    if log.found_epoch != log.latest_epoch > leader_epoch:
        raise CorruptLog(
            f"{log.directory} has a batch of leader epoch {log.latest_epoch}, but the partition's leader "
            f"epoch is {leader_epoch}",
            intact_offset=segment.base_offset,
        )
    if is_compacted or not segment.size:
        return
    try:
        position, header = segment.find(log.log_end_offset - 1) or (0, (segment.base_offset,))
        expected = segment.end_below(header[BASE_OFFSET])
        if header[BASE_OFFSET] != expected:
            raise BadBatch(position, f"the base offset is {header[BASE_OFFSET]} instead of {expected}")
    except BadBatch as error:
        raise _damaged(segment, error) from error
    finally:
        segment.close_handles()


def check_batches(log: Log, max_bytes: int) -> None:
    """Raise `CorruptLog` if a batch has a wrong CRC, offset or leader epoch.

    Only about `max_bytes` of the log are checked, starting with the newest segment.
    """
    for segment in reversed(log.segments):
        try:
            _check_segment(log, segment, 0, max_bytes)
        except BadBatch as error:
            raise _damaged(segment, error) from error
        finally:
            segment.data.close()
        max_bytes -= segment.size
        if max_bytes <= 0:
            return


def find_damage_after(log: Log, offset: int, max_bytes: int) -> CorruptLog | None:
    """Check the batches from `offset` on for damage, and return the first error or None.

    Only about `max_bytes` of the segment that contains `offset` are read.
    """
    segment = next(
        (candidate for candidate in reversed(log.segments) if candidate.base_offset <= offset), log.segments[0]
    )
    try:
        _check_segment(log, segment, segment.start_position(offset)[0], max_bytes + log.config.index_interval_bytes)
    except BadBatch as error:
        return _damaged(segment, error)
    return None


def _check_segment(log: Log, segment: Segment, start: int, max_bytes: int) -> None:
    expected, latest_epoch = segment.base_offset, -1
    chunk_bytes = min(max(max_bytes, _SMALLEST_READ_BYTES), CHUNK_BYTES)
    for position, header, data in scan_checked(segment.data.use(), start, segment.size, chunk_bytes=chunk_bytes):
        offset, epoch = header[BASE_OFFSET], header[LEADER_EPOCH]
        if offset < expected or 0 <= epoch < latest_epoch:  # the CRC does not cover these two fields
            raise BadBatch(position, f"the batch's offset {offset} or leader epoch {epoch} is out of order")
        recorded = log.epochs.epoch_at(offset)
        if epoch != recorded and -1 not in (epoch, recorded):
            raise BadBatch(position, f"the batch's leader epoch is {epoch}, but the leader epoch file has {recorded}")
        if position + len(data) - start > max_bytes:
            return
        expected, latest_epoch = offset + header[LAST_OFFSET_DELTA] + 1, epoch


def _damaged(segment: Segment, error: BadBatch) -> CorruptLog:
    return CorruptLog(f"{segment.data.path} is damaged {error}", intact_offset=segment.base_offset)


def find_intact_batch(segment: Segment, start: int) -> tuple[int, int] | None:
    """Find the first batch with a correct CRC at or after byte `start`.

    Return its position and base offset. The length of a damaged batch cannot be trusted, so the search tries every
    position whose byte could be a batch's magic byte.
    """
    file = segment.data.use()
    for chunk_start in range(start, segment.size, CHUNK_BYTES):
        chunk = bytes(file.read_at(chunk_start, CHUNK_BYTES + HEADER_SIZE - 1))
        at = chunk.find(MAGIC, MAGIC_AT) - MAGIC_AT
        while 0 <= at <= len(chunk) - HEADER_SIZE:
            header = HEADER.unpack_from(chunk, at)
            position, size = chunk_start + at, header[BATCH_LENGTH] + PREFIX_SIZE
            is_plausible = (
                0 <= header[BASE_OFFSET] - segment.base_offset <= MAX_RELATIVE_OFFSET
                and HEADER_SIZE <= size <= segment.size - position
                and 0 <= header[RECORD_COUNT] <= header[LAST_OFFSET_DELTA] + 1
            )
            if is_plausible and crc32c(file.read_at(position + ATTRIBUTES_AT, size - ATTRIBUTES_AT)) == header[CRC]:
                return position, header[BASE_OFFSET]
            at = chunk.find(MAGIC, at + MAGIC_AT + 1) - MAGIC_AT
    return None
