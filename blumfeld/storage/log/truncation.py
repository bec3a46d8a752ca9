"""Truncates the end of a log, for example when a follower has diverged from its leader.

The removed records go to a stray log. Checkpoints beyond the new end are lowered first, and later segments are removed
before earlier ones. A crash during truncation can therefore leave a log that is too long, but never one with a hole.

Invariant: after a truncation, the log end offset is the end of the active segment's last batch, or that segment's base
offset if it is empty. Both are at or below the requested offset. Apache Kafka differs: it sets the log end offset to
exactly the requested offset, even inside a gap or a batch.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from blumfeld.protocol.batch import BASE_OFFSET
from blumfeld.storage.causes import UNSYNCED, StrayCause
from blumfeld.storage.directories.quarantine import Quarantine
from blumfeld.storage.log import extent, flush, invariants, new_logs
from blumfeld.storage.log.recovery import rebuild_producers
from blumfeld.storage.segment.log_segment import LOG_SUFFIX, Segment
from blumfeld.storage.segment.scan import BadBatch

if TYPE_CHECKING:
    from blumfeld.storage.log.unified_log import Log

_logger = logging.getLogger("blumfeld.storage.truncation")


def truncate_to(log: Log, offset: int, cause: StrayCause | None) -> bool:
    """Remove the batches that contain or follow `offset`, and return whether the log was truncated.

    The default cause depends on whether the batches are committed. A disk error takes the log directory offline and
    raises OSError. `NoRoomForCopy` leaves the log unchanged and its directory online.
    """
    assert offset >= 0, f"cannot truncate {log.topic_partition} to the negative offset {offset}"
    if offset >= log.log_end_offset:
        # An epoch that began at the end without a record may conflict with the new leader's (KIP-101).
        log.epochs.truncate_from_end(log.log_end_offset)
        log.epochs_changed()
        return False
    cause = cause or (StrayCause.COMMITTED_TRUNCATION if offset < log.high_watermark else StrayCause.DIVERGED)
    first = log.segments[0].base_offset
    if offset < first or (offset == first and cause not in UNSYNCED):
        truncate_and_start_at(log, offset, cause)
        return True
    try:
        with log.files_lock, Quarantine.of(log, cause) as quarantine:
            holder = next(segment for segment in reversed(log.segments) if segment.base_offset <= offset)
            position, header = holder.find(offset) or (holder.size, (offset,))
            # The first segment's name is the only record of a start offset above 0, and replacing it needs a sync.
            is_moved = not position and holder.size and (holder is not log.segments[0] or not first)
            if not is_moved:
                quarantine.copy(holder, [(position, holder.size, f"{header[BASE_OFFSET]:020}{LOG_SUFFIX}")])
            if is_moved or any(segment.size for segment in log.segments if segment.base_offset > offset):
                quarantine.prepare()
            message = "Truncating %s from log end offset %d to offset %d"
            _logger.info(message, log.topic_partition, log.log_end_offset, offset)
            _begin_truncation(log, holder.end_below(offset))
            while log.active is not holder:
                _remove_active(log, quarantine)
            if is_moved:
                quarantine.take_segment(holder)
                log.segments[-1] = _create_segment(log, holder.base_offset)
            log.log_end_offset = log.active.truncate_to(offset)
            if log.log_end_offset > offset:
                raise BadBatch(log.active.size, f"the last batch below offset {offset} has a corrupt base offset")
            flush.mark_truncated(log)
            _finish_truncation(log)
    except (OSError, BadBatch) as error:
        failure = error if isinstance(error, OSError) else OSError(str(error))
        log.log_dir.fail(failure, f"truncating {log.topic_partition}")
        raise failure from error
    return True


def truncate_and_start_at(log: Log, offset: int, cause: StrayCause) -> None:
    """Remove all records from a log, and set its start offset and end offset to `offset`.

    This fails in the same ways as `truncate_to`.
    """
    try:
        new_logs.create_on_disk(log)
        with log.files_lock, Quarantine.of(log, cause) as quarantine:
            if log.size:
                quarantine.prepare()
            _logger.info("Truncating %s to an empty log that starts at offset %d", log.topic_partition, offset)
            _begin_truncation(log, min(offset, log.segments[0].base_offset))
            extent.discard(log)
            while log.segments:
                _remove_active(log, quarantine)
            log.segments.append(_create_segment(log, offset))
            log.snapshots.remove_above(-1)
            log.log_dir.disk.sync_directory(log.directory)  # The segment's name is the only record of the start offset.
            log.log_start_offset = log.log_end_offset = offset
            log.epochs.clear()
            log.producers.clear(offset)
            log.high_watermark = offset
            _finish_truncation(log)
    except OSError as error:
        log.log_dir.fail(error, f"truncating {log.topic_partition}")
        raise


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
    extent.on_truncated(log)
    flush.mark_segments_replaced(log)
    invariants.check(log)


def _remove_active(log: Log, quarantine: Quarantine) -> None:
    segment = log.segments.pop()
    quarantine.take_segment(segment)
    if segment.base_offset in log.snapshots.offsets and log.segments:
        log.snapshots.remove(segment.base_offset)
    flush.mark_names_changed(log)
    log.log_dir.disk.sync_directory(log.directory)  # Make each removal durable before the next one.


def _create_segment(log: Log, base_offset: int) -> Segment:
    segment = Segment(log.log_dir, log.directory, base_offset, log.config)
    segment.create()
    flush.mark_names_changed(log)
    return segment
