"""Defines the exceptions of the storage package.

Rejected appends and reads are reported as error codes in their results, and disk errors remain `OSError`. `WouldBlock`
is used only inside the package.
"""

from __future__ import annotations

import errno
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.storage.log.unified_log import Log


class StorageError(Exception):
    """A log or log directory cannot be used. The message states the cause and the fix."""


class CorruptLog(StorageError):
    """Flushed data is damaged or missing, so the log cannot be served.

    `intact_offset` is the base offset of the first segment that recovery must scan. If the caller accepts the data
    loss, the log is reopened with that offset as its recovery point.
    """

    def __init__(self, message: str, *, intact_offset: int = 0) -> None:
        super().__init__(message)
        self.intact_offset = intact_offset


class IncompleteLog(CorruptLog):
    """A log's directory or its last segments are missing, but the remaining files show no damage."""


class OverlappingSegments(CorruptLog):
    """Segments claim the same offsets. `redundant` has the paths of those that other segments cover entirely."""

    def __init__(self, message: str, intact_offset: int, redundant: list[str]) -> None:
        super().__init__(message, intact_offset=intact_offset)
        self.redundant = redundant


class NoRoomForCopy(CorruptLog):
    """A log cannot be repaired, because the disk has no room for a permanent stray log. Its records are unchanged."""


class SegmentAltered(OSError):
    """Another program has changed the segment at `base_offset` of an open log. The disk itself has not failed."""

    def __init__(self, message: str, log: Log, base_offset: int) -> None:
        super().__init__(errno.EIO, message)
        self.log = log
        self.base_offset = base_offset


class WouldBlock(Exception):
    """An operation would block the event loop, because its data is not cached or is too large. Retry it in a thread."""


class SliceLost(Exception):
    """Records that were waiting to be sent from a segment file (a `FileSlice`) can no longer be read.

    The log was truncated, the segment was removed, or the file became unreadable.
    """
