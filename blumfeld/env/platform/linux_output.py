"""Write whole records to an inherited pipe or socket on Linux without blocking, and detect a stalled terminal.

Other processes share the O_NONBLOCK flag of an inherited descriptor. A pipe or terminal is therefore opened a second
time through /proc, which gives it a flag of its own, and a socket is written with MSG_DONTWAIT.

A write that does not fit is partial and ends inside a record, so each class first finds out how much room there is.
Commands that share an output take turns with a POSIX lock, because they would otherwise count the same room.
"""

from __future__ import annotations

import sys

assert sys.platform == "linux"

import fcntl
import io
import os
import select
import socket
import stat
import struct
import termios
import weakref
from abc import ABC, abstractmethod
from contextlib import suppress
from typing import IO, Final

PAGE_BYTES: Final = os.sysconf("SC_PAGE_SIZE")
DEFAULT_PIPE_BYTES: Final = 16 * PAGE_BYTES
F_SETPIPE_SZ: Final = 1031
F_GETPIPE_SZ: Final = 1032
"""Python builds with old headers, such as some of conda's, lack these constants."""
_SO_MEMINFO: Final = 55
_MEMINFO: Final = struct.Struct("8xII4xI")
"""The fields `wmem_alloc`, `sndbuf` and `wmem_queued` of SO_MEMINFO."""
_TERMINAL_ALIAS_MAJOR: Final = 5
"""The major number of /dev/tty, /dev/console and /dev/ptmx, which can lead to another terminal each time."""


class Output(ABC):
    """An output that never blocks."""

    def __init__(self, file: IO[bytes] | socket.socket) -> None:
        self._descriptor = file.fileno()
        weakref.finalize(self, file.close)

    def lock(self) -> bool:
        """Take this process's turn to write, and return False if it is another's."""
        try:
            fcntl.lockf(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            return not isinstance(error, BlockingIOError)  # an output without locks is still written
        return True

    def unlock(self) -> None:
        with suppress(OSError):
            fcntl.lockf(self._descriptor, fcntl.LOCK_UN)

    @abstractmethod
    def room(self, record_size: int) -> int:
        """Return how many bytes to write at once, or 0 if the next record should wait.

        Any other result means that the next record should be written, even if it is longer.
        """

    def write(self, data: memoryview) -> int:
        """Write bytes, and return how many were taken. Raises BlockingIOError if there was no room."""
        return os.write(self._descriptor, data)


class Pipe(Output):
    """A pipe, which reports its unread bytes but limits its pages.

    A write starts a new page unless its odd bytes fit into the last one, so up to half of the pages can be wasted. A
    pipe of the default size is therefore doubled for a write that may need it. It still gets no more bytes than its
    original size, because a reader that exits loses what is in the pipe. Any other size is left unchanged.
    """

    def __init__(self, file: IO[bytes]) -> None:
        super().__init__(file)
        self._may_double = self._size() == DEFAULT_PIPE_BYTES
        self._is_doubled = False
        self._room_without_doubling = sys.maxsize
        """The size above which the write that follows `room` doubles the pipe."""

    def room(self, record_size: int) -> int:
        size = size_for_write = self._size()
        if doubles := self._may_double and size in (DEFAULT_PIPE_BYTES, 2 * DEFAULT_PIPE_BYTES):
            size, size_for_write = DEFAULT_PIPE_BYTES, 2 * DEFAULT_PIPE_BYTES
        unread = int.from_bytes(fcntl.ioctl(self._descriptor, termios.FIONREAD, bytes(4)), sys.byteorder)
        if unread > size and record_size <= select.PIPE_BUF:  # another program may keep the added pages filled
            return select.PIPE_BUF
        needed = record_size if record_size <= size else size // 2  # a longer one starts if the reader keeps up
        if unread + needed > size:
            return 0
        if doubles and record_size <= size:
            self._room_without_doubling = size // 4 - unread
        # The first page may be almost read. Any two pages after it hold more than one page of bytes.
        most_used_pages = 2 + 2 * (unread // PAGE_BYTES) if unread else 0
        certain_room = size_for_write - most_used_pages * PAGE_BYTES
        return min(size - unread, max(certain_room, select.PIPE_BUF))  # a write of PIPE_BUF is never partial

    def write(self, data: memoryview) -> int:
        needs_doubling, self._room_without_doubling = len(data) > self._room_without_doubling, sys.maxsize
        if needs_doubling:
            self._is_doubled = self._may_double = self._resize(2 * DEFAULT_PIPE_BYTES)
            if not self._is_doubled:  # the user's pipes have reached their limit, so `room` must be asked again
                raise BlockingIOError
        try:
            return super().write(data)
        finally:
            if self._is_doubled and self._resize(DEFAULT_PIPE_BYTES):  # fails while the added pages are in use
                self._is_doubled = False

    def _size(self) -> int:
        return fcntl.fcntl(self._descriptor, F_GETPIPE_SZ)

    def _resize(self, size: int) -> bool:
        try:
            fcntl.fcntl(self._descriptor, F_SETPIPE_SZ, size)
        except OSError:
            return False
        return True


class Socket(Output):
    """A stream socket. Its send buffer also holds the kernel's bookkeeping, for which a part of the room is left."""

    def __init__(self, connection: socket.socket) -> None:
        super().__init__(connection)
        self._socket = connection
        self._share_for_data = 7 / 8 if connection.family == socket.AF_UNIX else 1 / 2  # TCP may use small packets
        self._poller = select.poll()
        self._poller.register(connection, select.POLLOUT)
        self._free_bytes()  # raises OSError on a kernel without SO_MEMINFO

    def room(self, record_size: int) -> int:
        room = int(self._free_bytes() * self._share_for_data)
        return max(room, 1) if record_size <= room or self._poller.poll(0) else 0

    def write(self, data: memoryview) -> int:
        return self._socket.send(data, socket.MSG_DONTWAIT)

    def _free_bytes(self) -> int:
        sent, size, queued = _MEMINFO.unpack(self._socket.getsockopt(socket.SOL_SOCKET, _SO_MEMINFO, _MEMINFO.size))
        return int(size - max(sent, queued))  # a Unix socket counts the one, and TCP the other


class Terminal:
    """A second descriptor of a terminal, which is only used to test whether a write would have to wait for the reader.

    Records need blocking writes. The kernel holds the terminal's write lock until such a call is complete, so no other
    program's output can appear inside a record.
    """

    def __init__(self, file: IO[bytes]) -> None:
        self._descriptor = file.fileno()
        weakref.finalize(self, file.close)
        self._poller = select.poll()
        self._poller.register(file, select.POLLOUT)

    def is_stalled(self) -> bool:
        """Return whether the terminal is full or paused, as by Ctrl-S, and no other program is writing to it.

        A program that writes without a pause nearly always holds the lock, so only a blocking write would get a turn.
        """
        if self._poller.poll(0):
            return False
        try:
            os.write(self._descriptor, b"")
        except BlockingIOError:  # another program holds the write lock
            return False
        return True


def open_output(descriptor: int) -> Output | None:
    """Open a pipe or socket again. Return None if that fails, as it does for another user's after `su`."""
    with suppress(OSError, struct.error):
        if stat.S_ISFIFO(os.fstat(descriptor).st_mode):
            return Pipe(_reopen(descriptor))
        output = Socket(connection := socket.socket(fileno=os.dup(descriptor)))
        return output if connection.type == socket.SOCK_STREAM else None
    return None


def open_terminal(descriptor: int) -> Terminal | None:
    """Open a terminal again. Return None if that fails, or could lead to another terminal."""
    with suppress(OSError):
        if os.major(os.fstat(descriptor).st_rdev) != _TERMINAL_ALIAS_MAJOR:
            return Terminal(_reopen(descriptor))
        if os.ttyname(descriptor) == "/dev/tty":
            os.tcgetpgrp(descriptor)  # raises OSError if /dev/tty is another terminal for this process
            return Terminal(_reopen(descriptor))
    return None


def _reopen(descriptor: int) -> IO[bytes]:
    return io.FileIO(os.open(f"/proc/self/fd/{descriptor}", os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY), "w")
