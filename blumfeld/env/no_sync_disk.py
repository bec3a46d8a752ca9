"""The real file system without fsync, for data that need not survive a power loss.

Written data still survives a process crash because it is in the OS page cache.
"""

from __future__ import annotations

from typing import ClassVar

from blumfeld.env.disk import RealDisk, RealFile


class NoSyncFile(RealFile):
    """A real file whose `sync` does nothing."""

    __slots__ = ()

    def sync(self) -> None:
        """Do nothing, because this file is never flushed to disk."""


class NoSyncDisk(RealDisk):
    """A `RealDisk` that never calls fsync."""

    __slots__ = ()
    file_class: ClassVar[type[RealFile]] = NoSyncFile

    def sync_directory(self, path: str) -> None:
        """Do nothing, because this disk never flushes directories."""
