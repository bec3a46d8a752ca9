"""The implementation of `File` on the real file system. `disk.py` has the interface and its invariants."""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import errno
import os
import time
from typing import TYPE_CHECKING, Any, Final

from blumfeld.env.platform import system
from blumfeld.env.read_buffers import MIN_POOLED_SIZE, ReadBuffers

if TYPE_CHECKING:
    from collections.abc import Sequence

    from blumfeld.env.disk import Buffer

_BUFFERS: Final = (memoryview, bytearray, bytes)  # the most frequent first
_buffers = ReadBuffers()
_probe = bytearray(1)
PROBE_BYTES: Final = 256 << 10
"""The distance between the file positions that `is_cached` checks for presence in the page cache.

Sampling is enough because the kernel loads and evicts runs of adjacent pages.
"""
_pread, _pwrite = system.pread, system.pwrite
_preadv: Any = getattr(os, "preadv", None)
_pwritev: Any = getattr(os, "pwritev", None)
_sendfile: Any = getattr(os, "sendfile", None)
_NOWAIT: int | None = getattr(os, "RWF_NOWAIT", None) if _preadv else None
_MAX_PARTS: Final = 1024  # IOV_MAX on all supported platforms
_NOWAIT_UNSUPPORTED: Final = frozenset({errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL})
_monotonic = time.monotonic
RECENT_S: Final = 5.0
"""The minimum time for which written bytes are assumed to stay in the page cache.

The maximum is four times as long. This estimate is used only if `RWF_NOWAIT` is unavailable.
"""
RECENT_BYTES: Final = 16 << 20
"""The number of most recently written bytes per file that are assumed to be in the page cache.

This estimate is used only if `RWF_NOWAIT` is unavailable.
"""
LOOK_BEHIND_BYTES: Final = 16 << 10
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
        return own.st_size if own.st_ino == os.stat(system.native_path(path)).st_ino else None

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
            data: Buffer = bytearray(size) if size < MIN_POOLED_SIZE else _buffers.take(size)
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
                for probe_position in range(position, end - 1 + PROBE_BYTES, PROBE_BYTES):
                    if _preadv(self._fd, (_probe,), min(probe_position, end - 1), _NOWAIT) != 1:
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
        try:
            sent: int = _sendfile(socket, self._fd, position, size)
        except OSError as error:
            raise _with_path(error, self.path) from None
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


class NoSyncFile(RealFile):
    """A real file whose `sync` does nothing."""

    __slots__ = ()

    def sync(self) -> None:
        """Do nothing, because this file is never flushed to disk."""
