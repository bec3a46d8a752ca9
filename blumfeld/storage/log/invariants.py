"""Asserts the invariants that the modules of this package state, whenever a log's segments change.

A broken invariant is a bug, and continuing could remove or overwrite records. Damaged files never get this far.
"""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.storage.log.unified_log import Log


def check(log: Log) -> None:
    """Assert that a log's segments and offsets are consistent. Call this after a start, truncation or removal."""
    check_offsets(log)
    ordered = all(first.base_offset < second.base_offset for first, second in pairwise(log.segments))
    assert ordered, f"the segments of {log} are out of order: {log.segments}"
    epochs = log.epochs.entries
    ordered = all(first[0] < second[0] and first[1] < second[1] for first, second in pairwise(epochs))
    assert ordered, f"the leader epochs of {log} are out of order: {epochs}"
    assert log.latest_epoch == log.epochs.latest, f"{log} has cached the outdated leader epoch {log.latest_epoch}"


def check_offsets(log: Log) -> None:
    """Assert the part of `check` that takes constant time."""
    assert log.segments, f"{log} has no segments"
    start, end, active = log.log_start_offset, log.log_end_offset, log.active
    assert log.segments[0].base_offset <= start, f"{log} starts before its first segment {log.segments[0]}"
    assert start <= log.high_watermark <= end, f"the high watermark {log.high_watermark} is outside {log}"
    assert log.recovery_point <= end, f"the recovery point {log.recovery_point} is beyond the end of {log}"
    assert log.sealed_to <= active.base_offset, f"{log} counts the active {active} as sealed"
    assert (active.base_offset < end) == (active.size > 0), f"the end of {log} does not match the active {active}"
