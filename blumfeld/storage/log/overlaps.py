"""Detects flushed segments that claim the same offsets.

Compaction merges segments into the file of the first one. If the log is then copied over an older copy of itself, the
other files of the older copy remain. Reads would use those outdated segments, and skip the records that they lack.

Invariant: a crash causes no such finding. Interrupted compactions are finished before the check, and it ignores
unflushed segments and the offsets below the log start offset.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.protocol.batch import LAST_OFFSET_DELTA
from blumfeld.storage.errors import OverlappingSegments

if TYPE_CHECKING:
    from collections.abc import Mapping

    from blumfeld.storage.segment.log_segment import Segment


def check(directory: str, segments: list[Segment], ends: Mapping[Segment, int], start: int, flushed: int) -> None:
    """Raise `OverlappingSegments` if segments overlap between the offsets `start` and `flushed`.

    `ends` has the end offset of each inactive segment for which it is known.
    """
    overlaps: list[tuple[Segment, int]] = []
    inside: list[Segment] = []
    previous, end = segments[0], 0
    for segment in segments:
        if segment.base_offset < end and segment.base_offset < flushed and start < end:
            overlaps.append((previous, end))
            inside.append(segment)
        else:
            previous, end = segment, ends.get(segment, 0)
    if not overlaps:
        return
    first, end = overlaps[0]
    problem = (
        f"{directory} has overlapping segments: {first.base_offset:020}.log reaches offset {end - 1}, but "
        f"{inside[0].base_offset:020}.log starts at offset {inside[0].base_offset}. This happens when a log is copied "
        "over an older copy"
    )
    fix = "Stop the broker, and copy the original again into an empty directory"
    bases = {segment.base_offset for segment in segments}
    if all(end in bases for _, end in overlaps):  # The log is contiguous without the inner segments.
        names = " ".join([f"{segment.base_offset:020}.*" for segment in inside])
        message = f"{problem}. {fix}, or move these redundant files out of the log directory: {names}"
        raise OverlappingSegments(message, first.base_offset, [path for each in inside for path in each.paths()])
    if len(set(overlaps)) > 1 or not _has_damaged_offset(first, inside[0]):  # Recovery and reads handle such damage.
        raise OverlappingSegments(f"{problem}, or when a batch's base offset is damaged. {fix}", first.base_offset, [])


def _has_damaged_offset(segment: Segment, following: Segment) -> bool:
    """Return whether a segment's batches would exactly fill its range. The CRC does not cover their base offsets."""
    count = sum(header[LAST_OFFSET_DELTA] + 1 for _, header, _ in segment.batches())
    segment.data.close()
    return segment.base_offset + count == following.base_offset
