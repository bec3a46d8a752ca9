"""Truncates the end of a log, for example when a follower has diverged from its leader.

Checkpoints beyond the new end are lowered first, and later segments are deleted before earlier ones. A crash during
truncation can therefore leave a log that is too long, but never one with a hole.

Invariant: after a truncation, the log end offset is the end of the active segment's last batch, or that segment's base
offset if it is empty. Both are at or below the requested offset. Apache Kafka differs: it sets the log end offset to
exactly the requested offset, even inside a gap or a batch.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from blumfeld.protocol.batch import BASE_OFFSET
from blumfeld.storage.directories.strays import SavedTail
from blumfeld.storage.log import flush, new_logs
from blumfeld.storage.log.recovery import DELETED, rebuild_producers
from blumfeld.storage.segment.log_segment import Segment
from blumfeld.storage.segment.scan import BadBatch

if TYPE_CHECKING:
    from blumfeld.storage.log.unified_log import Log

_logger = logging.getLogger("blumfeld.storage.truncation")


def truncate_and_save(log: Log, offset: int) -> str:
    """Truncate a log to `offset`, save the removed records as a stray log, and return the stray log's path.

    Whole segments are moved to the stray log; only the tail of a partly truncated segment is copied.
    """
    keeps_nothing = offset <= log.segments[0].base_offset
    try:
        saved = SavedTail(log)
        holder = (
            None
            if keeps_nothing
            else next(segment for segment in reversed(log.segments) if segment.base_offset <= offset)
        )
        found = None if holder is None else holder.find(offset)
        if holder is not None and found is not None:
            position, header = found
            saved.copy(holder, position, holder.size, header[BASE_OFFSET])
    except (OSError, BadBatch) as error:
        failure = error if isinstance(error, OSError) else OSError(str(error))
        log.log_dir.fail(failure, f"saving the committed records of {log.topic_partition}")
        raise failure from error
    if keeps_nothing:
        truncate_and_start_at(log, offset, saved)
    else:
        truncate_to(log, offset, saved)
    return saved.path


def truncate_to(log: Log, offset: int, saved: SavedTail | None = None) -> bool:
    """Remove the batches that contain or follow `offset`, and return whether the log was truncated.

    If `saved` is given, whole segments are moved to that stray log instead of being deleted. A disk error takes the log
    directory offline and raises OSError.
    """
    assert offset >= 0, f"cannot truncate {log.topic_partition} to the negative offset {offset}"
    if offset >= log.log_end_offset:
        # An epoch that began at the end without a record may conflict with the new leader's (KIP-101).
        log.epochs.truncate_from_end(log.log_end_offset)
        log.epochs_changed()
        return False
    if offset < log.segments[0].base_offset:
        truncate_and_start_at(log, offset, saved)
        return True
    _logger.info("Truncating %s from log end offset %d to offset %d", log.topic_partition, log.log_end_offset, offset)
    try:
        with log.files_lock:
            _begin_truncation(log, _end_before(log, offset))
            while log.segments[-1].base_offset > offset:
                drop_segment(log, len(log.segments) - 1, saved)
                log.log_dir.disk.sync_directory(log.directory)  # Make each deletion durable before the next one.
            log.log_end_offset = log.segments[-1].truncate_to(offset)
            flush.mark_truncated(log)
            _finish_truncation(log)
    except (OSError, BadBatch) as error:
        failure = error if isinstance(error, OSError) else OSError(str(error))
        log.log_dir.fail(failure, f"truncating {log.topic_partition}")
        raise failure from error
    return True


def truncate_and_start_at(log: Log, offset: int, saved: SavedTail | None = None) -> None:
    """Remove all records from a log, and set its start offset and end offset to `offset`.

    If `saved` is given, the segments are moved to that stray log instead of being deleted. A disk error takes the log
    directory offline and raises OSError.
    """
    _logger.info("Truncating %s to an empty log that starts at offset %d", log.topic_partition, offset)
    try:
        new_logs.create_on_disk(log)
        with log.files_lock:
            _begin_truncation(log, min(offset, log.segments[0].base_offset))
            while len(log.segments) > 1 or (log.segments and (log.segments[0].base_offset != offset or saved)):
                drop_segment(log, len(log.segments) - 1, saved)
                log.log_dir.disk.sync_directory(log.directory)
            if log.segments:
                log.segments[0].truncate_to(offset)
                flush.mark_truncated(log)
                assert not log.segments[0].size, f"{log.segments[0]} should be empty"
            else:
                segment = Segment(log.log_dir, log.directory, offset, log.config)
                segment.create()
                log.segments.append(segment)
            log.snapshots.remove_above(-1)
            log.log_dir.disk.sync_directory(log.directory)  # The segment's name is the only record of the start offset.
            log.log_start_offset = log.log_end_offset = offset
            log.epochs.clear()
            log.producers.clear(offset)
            _finish_truncation(log)
            log.high_watermark = offset
    except OSError as error:
        log.log_dir.fail(error, f"truncating {log.topic_partition}")
        raise


def _end_before(log: Log, offset: int) -> int:
    """Return the log end offset that results from truncating to `offset`."""
    holder = next(segment for segment in reversed(log.segments) if segment.base_offset <= offset)
    return holder.end_below(offset)


def _begin_truncation(log: Log, offset: int) -> None:
    """Prepare a log for truncation by lowering its recovery point and checkpoints to `offset`.

    This also increments `log.generation`. Operations that are running in worker threads use that counter to detect the
    truncation and discard their results. A segment replacement that is already adopted cannot be discarded, so it is
    finished first.
    """
    log.finish_pending_replacements()
    with log.log_dir.lock:
        log.generation += 1
        log.recovery_point = min(log.recovery_point, offset)
    log.hints = {}
    if log.log_dir.before_truncation is not None:
        log.log_dir.before_truncation(log, offset)


def _finish_truncation(log: Log) -> None:
    end = log.log_end_offset
    with log.log_dir.lock:
        log.generation += 1  # Also invalidate operations that started during the truncation.
        log.recovery_point = min(log.recovery_point, end)
        log.sealed_to = min(log.sealed_to, log.active.base_offset)
    log.log_start_offset = min(log.log_start_offset, end)
    log.epochs.truncate_from_end(end)
    log.epochs_changed()
    if log.producers.end_offset != end:
        rebuild_producers(log, end)
    log.high_watermark = min(log.high_watermark, end)
    log.producers.high_watermark_moved(log.high_watermark)  # the replay has marked old transactions as unreplicated
    log.mark_unflushed(log.log_dir.clock.time_ms())


def drop_segment(log: Log, index: int, saved: SavedTail | None = None) -> None:
    """Remove a segment from the log, rename its files and schedule their deletion.

    If `saved` is given, the data file is moved to that stray log instead of being deleted.
    """
    segment = log.segments.pop(index)
    segment.data.close()
    segment.offset_index.release()
    segment.time_index.release()
    if saved is None:
        paths = segment.rename("", DELETED)
    else:  # The data file must never have the suffix `.deleted`, because recovery would delete it after a crash.
        paths = segment.rename("", DELETED, data_path=saved.segment_path(segment.base_offset))[1:]
        log.log_dir.disk.sync_directory(saved.path)
    flush.mark_names_changed(log)
    if segment.base_offset in log.snapshots.offsets and index:
        log.snapshots.remove(segment.base_offset)
    due_ms = log.log_dir.clock.time_ms() + log.config.file_delete_delay_ms
    for path in paths:
        log.log_dir.schedule_deletion(path, due_ms)
