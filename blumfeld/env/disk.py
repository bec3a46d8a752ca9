"""The `Disk` and `File` interfaces and their implementations on the real file system.

Files are read and written by position. There is no shared cursor, so readers need no lock against the single writer.
Every implementation raises `OSError` with the usual errno (ENOENT, EEXIST, ENOSPC, EIO and so on), and `DiskBusy` if
another process holds a lock.

Invariants:
- An `append` either writes all of its data or leaves the file size unchanged.
- A file's contents and size are durable only after `sync()` returns.
- A creation, removal or rename is durable only after `sync_directory()` returns.
"""

from __future__ import annotations

import errno
import os
import posixpath
import time
from collections.abc import Sequence
from typing import Any, ClassVar, Protocol, TypeAlias

from blumfeld.env import paths
from blumfeld.env.platform import system
from blumfeld.env.read_buffers import ReadBuffers

Buffer: TypeAlias = bytes | bytearray | memoryview
_BUFFERS = (bytes, bytearray, memoryview)


class DiskBusy(OSError):
    """Another process holds the lock."""


class File(Protocol):
    """An open file. Several threads may use it concurrently if only one of them writes."""

    path: str

    @property
    def size(self) -> int:
        """The file's length in bytes, including preallocated zeros."""
        ...

    def size_at(self, path: str) -> int | None:
        """Return the file's length including changes by other programs, or None if `path` is now another file.

        Raise FileNotFoundError if there is no file at `path`.
        """
        ...

    def append(self, parts: Buffer | Sequence[Buffer]) -> int:
        """Append `parts` in order and return the position of the first byte written."""
        ...

    def write_at(self, position: int, data: Buffer) -> None:
        """Overwrite bytes at `position`, extending the file if necessary."""
        ...

    def read_at(self, position: int, size: int) -> Buffer:
        """Read up to `size` bytes at `position`; fewer at the end of the file. May block on disk I/O."""
        ...

    def read_cached(self, position: int, size: int) -> Buffer | None:
        """Read a byte range from the page cache.

        Return None unless the range is known to be cached.
        """
        ...

    def is_cached(self, position: int, size: int) -> bool:
        """Return whether this byte range appears to be in the page cache."""
        ...

    def send_to(self, socket: int, position: int, size: int) -> int:
        """Send up to `size` bytes of the file to a non-blocking socket and return the number of bytes sent.

        The bytes are read at `position`. Raise BlockingIOError if the socket's send buffer is full.
        """
        ...

    def truncate(self, size: int) -> None:
        """Truncate the file to `size` bytes. Do nothing if the file is already that small."""
        ...

    def preallocate(self, size: int) -> None:
        """Extend the file to `size` bytes with sparse zeros. Never shrink the file."""
        ...

    def sync(self) -> None:
        """Flush the file's contents and size to disk. This blocks, so call it from a worker thread."""
        ...

    def close(self) -> None:
        """Close the file without syncing it. Closing twice is harmless."""
        ...


class Lock(Protocol):
    """A lock file held by this process."""

    def release(self) -> None:
        """Release the lock. Releasing twice is harmless."""
        ...


class Disk(Protocol):
    """A file system. Paths are plain strings; `blumfeld.env.paths` joins and splits them."""

    def open(self, path: str, *, create: bool = False, exclusive: bool = False, read_only: bool = False) -> File:
        """Open a file.

        With `create`, a missing file is created. If `exclusive` is also set, an existing file is an error.
        """
        ...

    def exists(self, path: str) -> bool:
        """Return whether a file or directory exists at `path`."""
        ...

    def is_directory(self, path: str) -> bool:
        """Return whether `path` is a directory."""
        ...

    def size(self, path: str) -> int:
        """Return the length of a file in bytes."""
        ...

    def modified_ms(self, path: str) -> int:
        """Return a file's modification time in milliseconds since the Unix epoch."""
        ...

    def list(self, path: str) -> list[str]:
        """Return the sorted names of a directory's entries."""
        ...

    def make_directories(self, path: str) -> None:
        """Create a directory and its missing parents. Do nothing if the directory exists."""
        ...

    def remove(self, path: str) -> None:
        """Remove a file. Open handles remain usable."""
        ...

    def remove_tree(self, path: str) -> None:
        """Remove a directory recursively. Do nothing if the directory is missing."""
        ...

    def rename(self, source: str, target: str) -> None:
        """Rename a file or directory, replacing any file at `target`."""
        ...

    def sync_directory(self, path: str) -> None:
        """Make all creations, removals and renames in a directory durable."""
        ...

    def lock(self, path: str) -> Lock:
        """Lock the file at `path`, creating it if necessary. Raise `DiskBusy` if another process holds the lock."""
        ...

    def read_file(self, path: str) -> bytes:
        """Return the whole contents of a small file."""
        ...

    def write_file_atomically(self, path: str, data: Buffer, sync: bool = True) -> None:
        """Replace a small file atomically, so that a process crash leaves either the old or the new contents.

        With `sync` (the default), this also holds after a power failure, and the new contents are durable on return.
        """
        ...

    def free_bytes(self, path: str) -> int:
        """Return the free space, in bytes, of the file system that contains `path`."""
        ...

    def total_bytes(self, path: str) -> int:
        """Return the capacity, in bytes, of the file system that contains `path`."""
        ...


def write_file_atomically(disk: Disk, path: str, data: Buffer, sync: bool) -> None:
    """Replace a file's contents atomically by writing a temporary file and renaming it.

    With `sync`, the file and its directory are also flushed to disk.
    """
    temporary = path + ".tmp"
    file = disk.open(temporary, create=True)
    try:
        file.truncate(0)
        file.append(data)
        if sync:
            file.sync()
    finally:
        file.close()
    disk.rename(temporary, path)
    if sync:
        disk.sync_directory(paths.parent(path))


def absolute_path(path: str) -> str:
    """Resolve a relative path against the working directory, and remove redundant separators."""
    try:
        return posixpath.normpath(path) if path.startswith("/") else os.path.abspath(path)
    except FileNotFoundError:  # the working directory was deleted
        return os.path.normpath(path)


def make_durable_directories(disk: Disk, path: str) -> None:
    """Create a directory and its missing parents, and make the new entries durable."""
    created: list[str] = []
    level = path
    while not disk.exists(level):
        created.append(level)
        level = paths.parent(level)
    disk.make_directories(path)
    for level in created:
        disk.sync_directory(paths.parent(level))


_buffers = ReadBuffers()
_probe = bytearray(1)
PROBE_BYTES = 256 << 10
"""The distance between the file positions that `is_cached` checks for presence in the page cache.

Sampling is enough because the kernel loads and evicts runs of adjacent pages.
"""
_pread, _pwrite = system.pread, system.pwrite
_preadv: Any = getattr(os, "preadv", None)
_pwritev: Any = getattr(os, "pwritev", None)
_sendfile: Any = getattr(os, "sendfile", None)
_NOWAIT: int | None = getattr(os, "RWF_NOWAIT", None) if _preadv else None
_native = system.native_path
_MAX_PARTS = 1024  # IOV_MAX on all supported platforms
_NOWAIT_UNSUPPORTED = frozenset({errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL})
_monotonic = time.monotonic
RECENT_S = 5.0
"""The minimum time for which written bytes are assumed to stay in the page cache.

The maximum is four times as long. This estimate is used only if `RWF_NOWAIT` is unavailable.
"""
RECENT_BYTES = 16 << 20
"""The number of most recently written bytes per file that are assumed to be in the page cache.

This estimate is used only if `RWF_NOWAIT` is unavailable.
"""
LOOK_BEHIND_BYTES = 16 << 10
"""The number of bytes before a recent write that are also assumed to be in the page cache.

This margin is needed because a read starts at the preceding index entry.
"""


def _with_path(error: OSError, path: str) -> OSError:
    """Return a copy of `error` that includes the path. The OS omits the path for operations on an open file."""
    return OSError(error.errno, error.strerror, path)


class RealFile:
    """An operating system file that is read and written by position (`pread`, `pwritev`).

    `RWF_NOWAIT` reveals whether data is in the page cache. Where Python or the file system lacks that flag, recent
    writes are assumed to be cached, so that a consumer at the end of a log is served without a worker thread.
    """

    __slots__ = ("_fd", "_has_nowait", "_period_from", "_period_s", "_recent_from", "_written_to", "path", "size")

    def __init__(self, path: str, fd: int) -> None:
        self.path = path
        self._fd = fd
        self.size = os.lseek(fd, 0, os.SEEK_END)  # three times faster than fstat
        self._has_nowait = True
        # The recent writes cover `_recent_from` to `_written_to`. They belong to the current period, which began at
        # time `_period_s` and position `_period_from`, and to the period before it.
        self._recent_from = self._period_from = self._written_to = -1
        self._period_s = 0.0

    def size_at(self, path: str) -> int | None:
        own = os.fstat(self._fd)
        return own.st_size if own.st_ino == os.stat(_native(path)).st_ino else None

    def append(self, parts: Buffer | Sequence[Buffer]) -> int:
        position = self.size
        end = position
        try:
            if isinstance(parts, _BUFFERS):
                end = self._write_all(position, parts)
            else:
                end = self._write_parts(position, parts)
        except OSError as error:
            raise _with_path(error, self.path) from None
        finally:
            if end == position and os.fstat(self._fd).st_size != position:
                system.resize(self._fd, position)  # discard a partial write
        self._note_write(position, end)
        self.size = end
        return position

    def write_at(self, position: int, data: Buffer) -> None:
        try:
            end = self._write_all(position, data)
        except OSError as error:
            raise _with_path(error, self.path) from None
        self._note_write(position, end)
        self.size = max(self.size, end)

    def _note_write(self, position: int, end: int) -> None:
        now = _monotonic()
        age_s = now - self._period_s
        if position != self._written_to or age_s >= 2 * RECENT_S:  # not contiguous, or the earlier writes expired
            self._recent_from = self._period_from = position
            self._period_s = now
        elif age_s >= RECENT_S:
            self._recent_from, self._period_from, self._period_s = self._period_from, position, now
        self._written_to = end

    def _is_recent(self, position: int, size: int) -> bool:
        """Return whether a byte range was written so recently that it is almost certainly in the page cache."""
        first = max(self._recent_from - LOOK_BEHIND_BYTES, self._written_to - RECENT_BYTES)
        return first <= position <= self._written_to - size and _monotonic() - self._period_s < 2 * RECENT_S

    def _write_all(self, position: int, data: Buffer) -> int:
        written, size = _pwrite(self._fd, data, position), len(data)
        while written < size:
            written += _pwrite(self._fd, memoryview(data)[written:], position + written)
        return position + size

    def _write_parts(self, position: int, parts: Sequence[Buffer]) -> int:
        if _pwritev is None:
            return self._write_all(position, b"".join(parts))
        for first in range(0, len(parts), _MAX_PARTS):
            group = parts[first : first + _MAX_PARTS]
            size = sum(map(len, group))
            written = _pwritev(self._fd, group, position)
            if written < size:
                self._write_all(position + written, memoryview(b"".join(group))[written:])
            position += size
        return position

    def read_at(self, position: int, size: int) -> Buffer:
        try:
            return self._read(position, size)
        except OSError as error:
            raise _with_path(error, self.path) from None

    def _read(self, position: int, size: int) -> Buffer:
        data = _pread(self._fd, size, position)
        if len(data) == size or position + len(data) >= self.size:
            return data
        parts = [data]  # a rare short read before EOF (a signal, or more than 2 GiB)
        while (missing := size - sum(map(len, parts))) > 0:
            more = _pread(self._fd, missing, position + size - missing)
            if not more:
                break
            parts.append(more)
        return b"".join(parts)

    def read_cached(self, position: int, size: int) -> Buffer | None:
        size = min(size, self.size - position)
        if size <= 0:
            return b""
        if _NOWAIT is not None and self._has_nowait:
            data = _buffers.take(size)
            try:
                return data if _preadv(self._fd, [data], position, _NOWAIT) == size else None
            except BlockingIOError:
                return None
            except OSError as error:
                self._disable_nowait_or_raise(error)
        return self.read_at(position, size) if self._is_recent(position, size) else None

    def is_cached(self, position: int, size: int) -> bool:
        if _NOWAIT is not None and self._has_nowait:
            end = position + size
            try:
                for probe_position in (*range(position, end - 1, PROBE_BYTES), end - 1):
                    if _preadv(self._fd, (_probe,), probe_position, _NOWAIT) != 1:
                        return False
            except BlockingIOError:
                return False
            except OSError as error:
                self._disable_nowait_or_raise(error)
            else:
                return True
        return self._is_recent(position, size)

    def _disable_nowait_or_raise(self, error: OSError) -> None:
        if error.errno not in _NOWAIT_UNSUPPORTED:
            raise _with_path(error, self.path) from None
        self._has_nowait = False

    def send_to(self, socket: int, position: int, size: int) -> int:
        sent: int = _sendfile(socket, self._fd, position, size)
        return sent

    def truncate(self, size: int) -> None:
        if size < self.size:
            self._resize(size)

    def preallocate(self, size: int) -> None:
        if size > self.size:
            self._resize(size)

    def _resize(self, size: int) -> None:
        try:
            system.resize(self._fd, size)
        except OSError as error:
            raise _with_path(error, self.path) from None
        self.size = size

    def sync(self) -> None:
        try:
            system.sync_file(self._fd)
        except OSError as error:
            raise _with_path(error, self.path) from None

    def close(self) -> None:
        fd, self._fd = self._fd, -1
        if fd >= 0:
            system.close_file(fd)


class RealLock:
    """An exclusive file lock, which the OS releases when the process exits for any reason."""

    __slots__ = ("_fd",)

    def __init__(self, fd: int) -> None:
        self._fd = fd

    def release(self) -> None:
        fd, self._fd = self._fd, -1
        if fd >= 0:
            system.close_file(fd)


class RealDisk:
    """The operating system's file system."""

    __slots__ = ()
    file_class: ClassVar[type[RealFile]] = RealFile

    def open(self, path: str, *, create: bool = False, exclusive: bool = False, read_only: bool = False) -> File:
        flags = os.O_RDONLY if read_only else os.O_RDWR
        if create:
            flags |= os.O_CREAT | (os.O_EXCL if exclusive else 0)
        return self.file_class(path, system.open_file(path, flags, 0o644))

    def exists(self, path: str) -> bool:
        return os.path.exists(_native(path))

    def is_directory(self, path: str) -> bool:
        return os.path.isdir(_native(path))

    def size(self, path: str) -> int:
        return os.stat(_native(path)).st_size

    def modified_ms(self, path: str) -> int:
        return os.stat(_native(path)).st_mtime_ns // 1_000_000

    def list(self, path: str) -> list[str]:
        return sorted(os.listdir(_native(path)))

    def make_directories(self, path: str) -> None:
        try:
            os.mkdir(_native(path))
        except OSError:  # the directory exists, a parent is missing, or creation failed
            os.makedirs(_native(path), exist_ok=True)

    def remove(self, path: str) -> None:
        system.remove(path)

    def remove_tree(self, path: str) -> None:
        try:
            entries = list(os.scandir(_native(path)))
        except FileNotFoundError:
            return
        for entry in entries:
            if entry.is_dir(follow_symlinks=False):
                self.remove_tree(paths.join(path, entry.name))
            else:
                system.remove(paths.join(path, entry.name))
        system.remove_directory(path)

    def rename(self, source: str, target: str) -> None:
        system.replace(source, target)

    def sync_directory(self, path: str) -> None:
        system.sync_directory(path)

    def lock(self, path: str) -> Lock:
        fd = system.open_file(path, os.O_RDWR | os.O_CREAT, 0o644)
        try:
            system.lock_file(fd)
        except OSError as error:
            system.close_file(fd)
            if error.errno in (errno.EACCES, errno.EAGAIN, errno.EDEADLK):
                raise DiskBusy(errno.EBUSY, "another process holds the lock", path) from None
            raise
        return RealLock(fd)

    def read_file(self, path: str) -> bytes:
        fd = system.open_shared(path, os.O_RDONLY)
        try:
            parts = []
            while part := os.read(fd, 1 << 20):
                parts.append(part)
            return b"".join(parts)
        finally:
            os.close(fd)

    def write_file_atomically(self, path: str, data: Buffer, sync: bool = True) -> None:
        write_file_atomically(self, path, data, sync)

    def free_bytes(self, path: str) -> int:
        return system.disk_space(path)[0]

    def total_bytes(self, path: str) -> int:
        return system.disk_space(path)[1]
