"""Deletes segments from the start of a log, and replaces segments with their compacted versions.

A deletion first advances and records the log start offset, then renames the files to `.deleted`, oldest first. They are
removed after file.delete.delay.ms.

A replacement has three steps, so that a crash at any point leaves either the old or the new segments:
1. `prepare_replacement` (in a thread) syncs the new `.cleaned` files. They can still be discarded.
2. `adopt_replacement` (on the event loop) makes the new segments visible to readers, without touching files.
3. `finish_replacement` (in a thread) renames the new files to `.swap`, highest base offset first; from then on,
   recovery completes the replacement instead of undoing it. The function then renames the old files to `.deleted` and
   removes the `.swap` suffix. The directory is synced after each of these stages.

Invariants:
- A segment with offsets at or above the high watermark is never deleted.
- A truncation never changes files between steps 2 and 3. It first runs step 3 itself, and the thread then skips it.
  Otherwise the truncation could reuse an old segment's file name, or make a `.cleaned` file the active segment.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING

from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.causes import DeletionCause
from blumfeld.storage.log import extent, flush, invariants
from blumfeld.storage.log.recovery import CLEANED, SWAP
from blumfeld.storage.segment.log_segment import DELETED

if TYPE_CHECKING:
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.segment.log_segment import Segment

_logger = logging.getLogger("blumfeld.storage.removal")


def advance_log_start_offset(log: Log, offset: int) -> ErrorCode:
    """Advance the log start offset like `move_log_start_offset`, and free the segments below it if they are in memory.

    A partition in memory needs no checkpoint first, because it does not survive a crash.
    """
    error, log_dir = move_log_start_offset(log, offset), log.log_dir
    if error is ErrorCode.NONE and log_dir.disk_is_memory and log_dir.id:
        try:
            if log.active.size and offset == log.log_end_offset:
                log.roll()
            delete_old_segments(
                log, lambda _, after: after is not None and after.base_offset <= offset, DeletionCause.LOG_START_OFFSET
            )
        except OSError as failure:
            log_dir.fail(failure, f"deleting records of {log.topic_partition}")
            return ErrorCode.KAFKA_STORAGE_ERROR
        log_dir.delete_due_files(log_dir.clock.time_ms())
    return error


def move_log_start_offset(log: Log, offset: int) -> ErrorCode:
    """Advance the log start offset to `offset`, never backwards, and return an error code.

    The code is OFFSET_OUT_OF_RANGE if `offset` is above the high watermark, and KAFKA_STORAGE_ERROR if the log
    directory is offline. No segments are deleted here.
    """
    if log.log_dir.error is not None:
        return ErrorCode.KAFKA_STORAGE_ERROR
    if offset > log.high_watermark:
        return ErrorCode.OFFSET_OUT_OF_RANGE
    if offset > log.log_start_offset:
        log.log_start_offset = offset
        log.epochs.truncate_from_start(offset)
        log.epochs_changed()
        log.producers.high_watermark_moved(offset)
    return ErrorCode.NONE


def delete_old_segments(log: Log, deletable: Callable[[Segment, Segment | None], bool], cause: DeletionCause) -> int:
    """Delete a log's oldest segments while `deletable` accepts them, and return their number.

    `deletable` receives a segment and the next segment, which is None for the active segment. A segment with offsets at
    or above the high watermark is never deleted. The log start offset advances past the deleted segments.
    """
    count = 0
    segments = log.segments
    while count < len(segments):
        segment = segments[count]
        following = segments[count + 1] if count + 1 < len(segments) else None
        end = following.base_offset if following is not None else log.log_end_offset
        if end > log.high_watermark or (following is None and not segment.size) or not deletable(segment, following):
            break
        count += 1
    if not count:
        return 0
    try:
        if count == len(segments):
            log.roll()
        start = segments[count].base_offset
        assert start <= log.high_watermark, f"cannot delete the uncommitted records of {log} below offset {start}"
        move_log_start_offset(log, max(start, log.log_start_offset))
        if log.extent is not None and log.extent.start_offset < start:
            extent.record(log)  # Retention never gets here, because it waits for a thread to record the offset.
        with log.files_lock:
            _logger.info(
                "%s: deleting %d segments below offset %d (%s)",
                log.topic_partition,
                count,
                start,
                cause.name,
            )
            log.hints = {}
            for _ in range(count):
                segment = segments.pop(0)
                _delete_later(log, segment, cause)
                flush.mark_names_changed(log)
                log.snapshots.remove(segment.base_offset)
    except OSError as error:
        log.log_dir.fail(error, f"deleting old segments of {log.topic_partition}")
        raise
    invariants.check(log)
    return count


def prepare_replacement(log: Log, new: list[Segment]) -> None:
    """Sync newly compacted segments to disk, before they replace the old ones. Call this in a thread.

    After an OSError, the next startup deletes the new segments.
    """
    for segment in new:
        segment.sync()
    log.log_dir.disk.sync_directory(log.directory)


def adopt_replacement(log: Log, new: list[Segment], old: list[Segment]) -> None:
    """Replace the consecutive inactive segments `old` with `new`, in memory only. Call this on the event loop."""
    first = log.segments.index(old[0])
    assert log.segments[first : first + len(old)] == old, "the replaced segments must be consecutive"
    assert old[-1] is not log.segments[-1], "the active segment must not be replaced"
    new_segments = sorted(new, key=lambda segment: segment.base_offset)
    assert new_segments[0].base_offset == old[0].base_offset, "a replacement must start where the old segments start"
    log.segments[first : first + len(old)] = new_segments
    log.pending_replacements.append((new, old))
    log.hints = {}
    invariants.check(log)


def finish_replacement(log: Log, new: list[Segment], old: list[Segment]) -> None:
    """Replace the files of the old segments with those of the compacted ones. Call this in a thread.

    Do nothing if a truncation has already finished the replacement. New segments that retention has removed from the
    log in the meantime are skipped.
    """
    try:
        with log.files_lock:
            if (new, old) in log.pending_replacements:
                _replace_files(log, new, old)
    except OSError as error:
        log.log_dir.fail(error, f"replacing segments of {log.topic_partition}")
        raise


def finish_pending_replacements(log: Log) -> None:
    """Finish the adopted replacements that still wait for a thread. The caller holds `log.files_lock`."""
    while log.pending_replacements:
        _replace_files(log, *log.pending_replacements[0])


def _replace_files(log: Log, new: list[Segment], old: list[Segment]) -> None:
    log.pending_replacements.remove((new, old))  # After a disk error, the renames must not be repeated.
    disk = log.log_dir.disk
    try:
        if log.deleted:
            return
        for segment in sorted(new, key=lambda segment: segment.base_offset, reverse=True):
            if segment in log.segments:
                segment.rename(CLEANED, SWAP)
                disk.sync_directory(log.directory)
        for segment in old:
            _delete_later(log, segment, DeletionCause.COMPACTION)
        disk.sync_directory(log.directory)
        for segment in new:
            if segment in log.segments:
                segment.rename(SWAP, "")
        disk.sync_directory(log.directory)
        bases = {segment.base_offset for segment in log.segments}
        for segment in old:
            if segment.base_offset not in bases:
                log.snapshots.remove(segment.base_offset)
    finally:
        for segment in old:  # They have left the log, so no other code will close them.
            segment.close_handles()


def _delete_later(log: Log, segment: Segment, cause: DeletionCause) -> None:
    segment.close_handles()
    for path in segment.rename("", DELETED):
        log.log_dir.schedule_deletion(path, log.log_dir.clock.time_ms() + log.config.file_delete_delay_ms, cause)
