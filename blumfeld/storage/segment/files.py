"""Limits the number of open segment files, so that idle partitions need no file descriptors.

The event loop gets a file with `DataFile.use`, and worker threads use `DataFile.pinned`.

Invariants:
- A pinned file (one that is marked as in use) is not closed until its last pin is released.
- Worker threads never evict files, so a file returned by `use` stays open until the event loop opens another one.
- `use` cancels a close that waits for a pin, because a worker thread would otherwise close the file during its use.
- Only pinned files can make the number of open files exceed the limit.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import errno
import threading
from collections import OrderedDict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.env.disk import Disk, File


TOO_MANY_OPEN_FILES = (errno.EMFILE, errno.ENFILE)
"""The error numbers for too many open files in the process or in the system."""


class DataFile:
    """A segment's `.log` file, which is opened on demand.

    Hot paths access `file` directly, after they have found `closing` to be false. They must also set `recent`, so that
    the cache of open files skips this file once when it looks for a file to close.
    """

    __slots__ = ("_open_files", "checked_size", "closing", "create_directory", "file", "path", "pins", "recent")

    def __init__(self, open_files: OpenFiles, path: str) -> None:
        self._open_files = open_files
        self.path = path
        self.file: File | None = None
        self.pins = 0
        self.recent = False
        self.closing = False
        self.checked_size = 0
        """The size of the segment when `segment_check.py` last read the file. An idle file is not read again."""
        self.create_directory: Callable[[], None] | None = None
        """A callback that creates the log's directory.

        It is set only while both the directory and the file are missing.
        """

    def use(self, *, create: bool = False) -> File:
        """Return the open segment file, opening it first if necessary.

        The file is created if it is missing and `create` is true. If the log has no directory yet, both the directory
        and the file are created. Call this only on the event loop.
        """
        self.recent = True
        if not self.closing and self.file is not None:
            return self.file
        if self.create_directory is not None:
            self.create_directory()
            self.create_directory, create = None, True
        return self._open_files.open(self, create=create)

    @contextmanager
    def pinned(self) -> Iterator[File]:
        """Yield the open segment file and prevent it from being closed meanwhile. This is thread-safe.

        If the file is not open, a temporary handle is used.
        """
        file, own = self._open_files.borrow(self)
        try:
            yield file
        finally:
            if own:
                file.close()
            else:
                self._open_files.unpin(self)

    def pin(self) -> File:
        """Return the open file, and keep it open until `unpin` is called."""
        return self._open_files.pin(self)

    def unpin(self) -> None:
        """Undo one call to `pin`, so that the file can be closed again. This is thread-safe."""
        self._open_files.unpin(self)

    def close(self) -> None:
        """Close the file. If it is pinned (in use), close it when the last pin is released."""
        self._open_files.close(self)


class OpenFiles:
    """A bounded cache of open segment files with second-chance eviction."""

    def __init__(self, disk: Disk, capacity: int, lock: threading.Lock) -> None:
        self._disk = disk
        self.capacity = capacity
        self._lock = lock
        self._queue: OrderedDict[DataFile, None] = OrderedDict()

    def __len__(self) -> int:
        return len(self._queue)

    def open(self, data_file: DataFile, *, create: bool = False) -> File:
        """Open a data file. If the limit on open files is reached, close other files first."""
        with self._lock:
            if data_file.file is not None:
                data_file.closing = False
                return data_file.file
            self._evict(len(self._queue) + 1 - self.capacity)
            return self._open_with_eviction(lambda: self._open(data_file, create))

    def open_other(self, path: str) -> File:
        """Create and open a short-lived file that does not count toward the limit on open segment files."""
        with self._lock:
            return self._open_with_eviction(lambda: self._disk.open(path, create=True))

    def _open_with_eviction(self, open_one: Callable[[], File]) -> File:
        try:
            return open_one()
        except OSError as error:
            if error.errno not in TOO_MANY_OPEN_FILES:
                raise
            self._evict(len(self._queue) // 2 + 1)  # Other parts of the process hold the descriptors.
            return open_one()

    def _open(self, data_file: DataFile, create: bool) -> File:
        file = data_file.file = self._disk.open(data_file.path, create=create)
        data_file.closing = False
        self._queue[data_file] = None
        return file

    def _evict(self, excess: int) -> None:
        attempts = 2 * len(self._queue)
        while excess > 0 and attempts > 0:
            attempts -= 1
            candidate = next(iter(self._queue))
            if candidate.recent or candidate.pins:
                candidate.recent = False
                self._queue.move_to_end(candidate)
                continue
            del self._queue[candidate]
            file, candidate.file = candidate.file, None
            excess -= 1
            if file is not None:
                file.close()

    def pin(self, data_file: DataFile) -> File:
        """Open a segment file if necessary, and keep it open until `unpin` is called.

        This method is thread-safe, because it never closes other files to stay within the limit on open files.
        """
        with self._lock:
            file = data_file.file if data_file.file is not None else self._open(data_file, create=False)
            data_file.pins += 1
            return file

    def borrow(self, data_file: DataFile) -> tuple[File, bool]:
        """Return a handle for a segment file, and whether the caller must close it.

        A file that is already open is pinned and shared. Otherwise a new handle is opened.
        """
        with self._lock:
            if data_file.file is None:
                return self._disk.open(data_file.path), True
            data_file.pins += 1
            return data_file.file, False

    def unpin(self, data_file: DataFile) -> None:
        """Release one pin on the file.

        If `close` has been called, releasing the last pin closes the file.
        """
        with self._lock:
            data_file.pins -= 1
            if data_file.closing and not data_file.pins:
                self._close(data_file)

    def close(self, data_file: DataFile) -> None:
        """Close a data file. If it is pinned (in use), close it when the last pin is released."""
        with self._lock:
            if data_file.file is None:
                return
            if data_file.pins:
                data_file.closing = True
            else:
                self._close(data_file)

    def _close(self, data_file: DataFile) -> None:
        del self._queue[data_file]
        file, data_file.file = data_file.file, None
        data_file.closing = False
        if file is not None:
            file.close()
