"""A slice of a segment's file: records that a read has found, left where they are until somebody sends them.

Owns which bytes were meant. Holds no file open and no memory, so it may wait for a slow reader as long as it likes.

Invariant: what it gives are the bytes that the read had found, or `SliceLost`. Where the log was cut meanwhile, or the
segment has left it, they are not looked for: its name and its positions may be others' now.

Only committed records are sent this way. What the system has taken for a socket are the pages of the file, which show
what is written over them later; and only what is not committed is ever cut off and written over, but for an unclean
election.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.storage.errors import SliceLost

if TYPE_CHECKING:
    from blumfeld.env.disk import Buffer, File
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.segment.log_segment import Segment


class FileSlice:
    """`size` bytes of whole batches from `position` on. `len()` says how many.

    Methods take a position within the slice, and are for the log's owner, but for `load`.
    """

    __slots__ = ("_generation", "_hints", "_log", "_position", "_segment", "_size")

    def __init__(self, log: Log, segment: Segment, generation: int, position: int, size: int) -> None:
        """`generation`: the log's, before the read began."""
        self._log = log
        self._segment = segment
        self._generation = generation
        self._hints: object = None
        self._position = position
        self._size = size

    def __len__(self) -> int:
        return self._size

    def is_cached(self, at: int, size: int) -> bool:
        """Whether that part of it can be sent or read without waiting for the device."""
        return self._file().is_cached(self._position + at, size)

    def send_to(self, socket: int, at: int, size: int) -> int:
        """`File.send_to` of a part of it."""
        sent = self._file().send_to(socket, self._position + at, size)
        if not sent:
            raise SliceLost(f"{self._segment.data.path} is shorter than it was")
        return sent

    def read(self, at: int, size: int) -> Buffer | None:
        """A part of it; None where that would have to wait for the device."""
        return self._file().read_cached(self._position + at, size)

    def load(self, at: int, size: int) -> Buffer:
        """Read a part of it, waiting for the device, so that it is cached afterwards; for a thread.

        What is returned counts only if `check` agrees after that.
        """
        try:
            with self._segment.data.pinned() as file:
                data = file.read_at(self._position + at, size)
        except FileNotFoundError as error:
            raise SliceLost(f"{self._segment.data.path} is gone") from error
        except OSError as error:
            self._log.home.fail(error, f"reading {self._log.topic_partition}")
            raise SliceLost(f"{self._segment.data.path} cannot be read") from error
        if len(data) < size:
            raise SliceLost(f"{self._segment.data.path} is shorter than it was")
        return data

    def check(self) -> None:
        """Raise `SliceLost` where it is no longer what the read had found."""
        log, data = self._log, self._segment.data
        if log.hints is not self._hints:  # they are others whenever segments have changed
            if log.generation != self._generation or self._segment not in log.segments:
                raise SliceLost(f"{data.path} was cut, or is no longer part of its log")
            self._hints = log.hints
        if log.deleted or log.home.error is not None:
            raise SliceLost(f"{log.topic_partition} is no longer served")

    def _file(self) -> File:
        self.check()
        return self._segment.data.use()
