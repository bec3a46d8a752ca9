"""Applies size-based and time-based retention (`cleanup.policy=delete`) to a log.

Retention first advances the log start offset, and deletes segment files only after that offset has been checkpointed. A
crash can undo some file deletions and not others, and without the checkpoint the gaps would look like data loss.

Only a partition's leader applies the limits. A follower copies the leader's log start offset, so a follower whose clock
or configuration is wrong cannot remove records that the leader still serves.

Invariants:
- Segments are deleted oldest first, and only below the high watermark.
- A log without the `delete` policy loses only the segments below its log start offset.
- A segment expires only after its max timestamp has been computed from its batches or verified against them.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import pairwise
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.concurrency import budgets
from blumfeld.storage.causes import DeletionCause
from blumfeld.storage.log.removal import move_log_start_offset
from blumfeld.storage.segment.timestamp_check import TimestampCheck

if TYPE_CHECKING:
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.segment.log_segment import Segment


class Expiry(NamedTuple):
    """The offsets and bytes that a retention limit has removed from one log of a topic."""

    topic: str
    config_name: str
    limit: int
    offsets: int
    size_bytes: int


def apply(
    log: Log,
    now_ms: int,
    defer: Callable[[TimestampCheck], None] | None = None,
    on_expiry: Callable[[Expiry], None] | None = None,
) -> int:
    """Apply retention.ms and retention.bytes to a leader's log, and return the number of deleted segments.

    This advances the log start offset and then calls `remove`, which deletes only the segments below the checkpointed
    start offset. If `has_pending_deletions` is true afterwards, call `remove` again once the new offset is
    checkpointed. May raise OSError.

    If only the time index file shows that a segment has expired, the segment needs a `TimestampCheck`. The check is
    passed to `defer`, and the segment is retained for now. Without `defer`, the check runs here and blocks.
    """
    config = log.config
    if config.delete:
        start, name, limit = max(
            (_start_offset_by_size(log), "retention.bytes", config.retention_bytes),
            (_start_offset_by_time(log, now_ms, defer), "retention.ms", config.retention_ms),
        )
        if start > (before := log.log_start_offset):
            if start == log.log_end_offset:
                log.roll()  # New records must not go into a segment that will be deleted.
            move_log_start_offset(log, start)
            if on_expiry is not None:
                size = sum(old.size for old, new in pairwise(log.segments) if before < new.base_offset <= start)
                on_expiry(Expiry(log.topic, name, limit, start - before, size))
    return remove(log)


def apply_as_follower(log: Log) -> int:
    """Delete a follower's segments below the log start offset like `remove`, and return their number.

    The active segment is rolled if the log start offset has moved into it. It could otherwise keep expired records on
    disk until it is full.
    """
    if log.active.size and log.active.base_offset < log.log_start_offset:
        log.roll()
    return remove(log)


def has_pending_deletions(log: Log) -> bool:
    """Return whether any segment lies entirely below the log start offset."""
    return len(log.segments) > 1 and log.segments[1].base_offset <= log.log_start_offset


def remove(log: Log) -> int:
    """Delete some of the segments below the checkpointed log start offset, and return the number deleted.

    The number of segments per call is limited. May raise OSError.
    """
    if not has_pending_deletions(log):
        return 0
    start = min(log.log_start_offset, log.log_dir.durable_start(log))
    last = log.segments[min(budgets.RETENTION_SEGMENTS, len(log.segments) - 1)].base_offset
    return log.delete_old_segments(
        lambda _, following: following is not None and following.base_offset <= min(start, last),
        DeletionCause.LOG_START_OFFSET,
    )


def _start_offset_by_size(log: Log) -> int:
    """Return the log start offset that retention.bytes requires."""
    limit = log.config.retention_bytes
    excess = log.size - limit
    if limit < 0:
        return 0

    def should_delete(segment: Segment) -> bool:
        nonlocal excess
        excess -= segment.size
        return excess >= 0

    return _first_retained_offset(log, should_delete)


def _start_offset_by_time(log: Log, now_ms: int, defer: Callable[[TimestampCheck], None] | None) -> int:
    """Return the log start offset that retention.ms requires."""
    limit = log.config.retention_ms
    if limit < 0:
        return 0
    deferred: list[int] = []

    def should_delete(segment: Segment) -> bool:
        if not segment.is_max_timestamp_verified and now_ms - segment.largest_timestamp > limit:
            check = TimestampCheck(log, segment)
            if defer is None:
                check.run()
                check.finish()
            else:
                defer(check)
                deferred.append(segment.base_offset)
        return now_ms - segment.largest_timestamp > limit

    end = _first_retained_offset(log, should_delete)
    return min(deferred, default=end)


def _first_retained_offset(log: Log, should_delete: Callable[[Segment], bool]) -> int:
    segments = log.segments
    for index, segment in enumerate(segments):
        end = segments[index + 1].base_offset if index + 1 < len(segments) else log.log_end_offset
        is_new = segment is log.active and not segment.size
        if is_new or end > log.high_watermark or not should_delete(segment):
            return segment.base_offset
    return log.log_end_offset
