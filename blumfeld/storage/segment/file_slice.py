"""Represents a range of batches in a segment file, so that they can be sent without being copied.

A slice holds no open file and no buffer, so it can wait for a slow client indefinitely.

Invariant: a slice yields the bytes that the file held when the slice was created, or raises `SliceLost` if the log was
truncated or the segment was removed.

Only committed records are sent as slices. The operating system queues references to the file's pages, so a later
overwrite would change the data in flight; committed records are overwritten only after an unclean election.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.storage.errors import SliceLost

if TYPE_CHECKING:
    from blumfeld.env.disk import Buffer, File
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.segment.log_segment import Segment


class FileSlice:
    """A range of complete batches in a segment file (similar to Kafka's `FileRecords` slices).

    The methods take positions relative to the slice. All except `load` must be called on the event loop.
    """

    __slots__ = ("_generation", "_hints", "_log", "_position", "_segment", "_size")

    def __init__(self, log: Log, segment: Segment, generation: int, position: int, size: int) -> None:
        """Create the file slice.

        `generation` is the value of `log.generation` from before the batches were located. Every truncation increments
        that counter, so a different value later means that the log has been truncated.
        """
        self._log = log
        self._segment = segment
        self._generation = generation
        self._hints: object = None
        self._position = position
        self._size = size

    def __len__(self) -> int:
        return self._size

    def is_cached(self, at: int, size: int) -> bool:
        """Return whether a part of the slice is in the page cache."""
        return self._file().is_cached(self._position + at, size)

    def send_to(self, socket: int, at: int, size: int) -> int:
        """Send a part of the slice to a socket, and return the number of bytes sent."""
        sent = self._file().send_to(socket, self._position + at, size)
        if not sent:
            raise SliceLost(f"{self._segment.data.path} was truncated while it was being read")
        return sent

    def read(self, at: int, size: int) -> Buffer | None:
        """Read a part of the slice, or return None if that would block on the disk."""
        return self._file().read_cached(self._position + at, size)

    def load(self, at: int, size: int) -> Buffer:
        """Read a part of the slice from disk, which also caches it. Call this in a worker thread.

        The data is valid only if `check` succeeds afterwards.
        """
        try:
            with self._segment.data.pinned() as file:
                data = file.read_at(self._position + at, size)
        except FileNotFoundError as error:
            raise SliceLost(f"{self._segment.data.path} was deleted while it was being read") from error
        except OSError as error:
            self._log.log_dir.fail(error, f"reading {self._log.topic_partition}")
            raise SliceLost(f"{self._segment.data.path} cannot be read") from error
        if len(data) < size:
            raise SliceLost(f"{self._segment.data.path} was truncated while it was being read")
        return data

    def check(self) -> None:
        """Raise `SliceLost` if the slice's bytes may have changed since the slice was created."""
        log, data = self._log, self._segment.data
        if log.hints is not self._hints:  # The dict is replaced whenever the segments change.
            if log.generation != self._generation or self._segment not in log.segments:
                raise SliceLost(f"{data.path} was truncated or is no longer part of its log")
            self._hints = log.hints
        if log.deleted or log.log_dir.error is not None:
            raise SliceLost(f"{log.topic_partition} was deleted or went offline while it was being read")

    def _file(self) -> File:
        self.check()
        return self._segment.data.use()
