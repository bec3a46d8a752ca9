"""Send responses that contain file slices, and any responses queued behind them.

A file slice is a byte range of a log segment. On plain TCP, slices are sent with `sendfile` while the transport's write
buffer is empty. Otherwise they pass through the transport in chunks. Data that is not in the page cache is first read
by a worker thread. A response of any size therefore uses little memory, even if the client reads slowly.

`sendfile` references the file's pages, so it is used only for committed records: uncommitted ones could be overwritten
while they are being sent.

Invariants:
- Bytes are sent in the order in which they were queued.
- `BYTES_PER_ITERATION` is divided among the senders that have queued data. Each share is at least `MIN_SHARE_BYTES`. A
  sender writes at most its share of file data in one event loop iteration.
- If queued records are truncated from the log, the connection is closed. Wrong bytes are never sent.
"""

from __future__ import annotations

import asyncio
import errno
import logging
from collections import deque
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, ClassVar

from blumfeld.concurrency.executor import run_in_thread
from blumfeld.env.direct_socket import DirectSocket, direct_socket
from blumfeld.storage.errors import SliceLost
from blumfeld.storage.segment.file_slice import FileSlice

if TYPE_CHECKING:
    from blumfeld.protocol.primitives import Buffer

_logger = logging.getLogger("blumfeld.broker.stream")

BYTES_PER_ITERATION = 1 << 20
"""The number of bytes that all connections together may send from files per event loop iteration.

Each connection may always send at least `MIN_SHARE_BYTES`.
"""
MIN_SHARE_BYTES = 64 << 10
CHUNK_BYTES = 256 << 10
"""The chunk size for file data that must pass through the transport."""
_UNREACHABLE = (errno.ENOTCONN, errno.ETIMEDOUT, errno.EHOSTDOWN, errno.EHOSTUNREACH, errno.ENETDOWN, errno.ENETUNREACH)
"""The errors of a lost connection that are not a `ConnectionError`."""


class FileSender:
    """A queue that writes buffers and file slices to one connection, using `sendfile` where possible.

    `on_progress` is called when a stalled write resumes.
    """

    active_count: ClassVar[int] = 0
    """The number of senders that have queued data. `BYTES_PER_ITERATION` is divided among them."""

    __slots__ = (
        "_at",
        "_in_memory",
        "_is_loading",
        "_is_paused",
        "_loop",
        "_on_progress",
        "_parts",
        "_socket",
        "_transport",
    )

    def __init__(self, transport: asyncio.WriteTransport, on_progress: Callable[[], None]) -> None:
        self._transport = transport
        self._on_progress = on_progress
        self._loop = asyncio.get_running_loop()
        self._socket: DirectSocket | None = None
        self._parts: deque[Buffer | FileSlice] = deque()
        self._at = 0  # bytes of the first part already written
        self._in_memory = 0  # bytes of the first part known to be in the page cache
        self._is_loading = False
        self._is_paused = False

    @property
    def is_empty(self) -> bool:
        """True if all queued data has been written."""
        return not self._parts

    def put(self, parts: Iterable[Buffer | FileSlice]) -> None:
        """Queue one or more parts for sending."""
        if not self._parts:
            FileSender.active_count += 1
            if self._socket is None:
                self._socket = direct_socket(self._transport, self._loop)
        self._parts += parts

    def pause(self) -> None:
        """Pause writing because the transport's buffer is full."""
        self._is_paused = True

    def resume(self) -> None:
        """Resume writing after the transport's buffer has drained."""
        self._is_paused = False
        self._continue_writing()

    def close(self) -> None:
        """Discard the queued data and release the socket."""
        if self._parts:
            self._parts.clear()
            FileSender.active_count -= 1
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def write(self) -> None:
        """Write queued data, up to this connection's limit for one event loop iteration.

        If data remains, schedule another write.
        """
        try:
            is_loaded = self._write_share()
        except BlockingIOError:
            is_loaded = True
        except SliceLost as error:
            self._abort(error)
            return
        except OSError as error:
            if not isinstance(error, ConnectionError) and error.errno not in _UNREACHABLE:
                _logger.warning(
                    "Closing a connection because records could not be sent: %s. "
                    "Check that the log directory is readable, and that its file system supports sendfile",
                    error,
                )
            self.close()
            self._transport.abort()
            return
        if not is_loaded:
            self._load()
        elif self._parts:
            self._wait()
        elif self._socket is not None:
            self._socket.unwatch()

    def _write_share(self) -> bool:
        """Write as much queued data as this connection may send in one event loop iteration.

        Return False if the next data must first be read from disk. Raise BlockingIOError if the socket's send buffer is
        full.
        """
        parts = self._parts
        share = max(BYTES_PER_ITERATION // FileSender.active_count, MIN_SHARE_BYTES)
        while parts and share > 0:
            part = parts[0]
            if isinstance(part, FileSlice):
                written = self._write_slice(part, min(len(part) - self._at, share))
                if not written:
                    return False
            else:
                written = self._write_buffer(part)
            share -= written
            self._advance(written)
        if parts and self._socket is not None:
            self._socket.prepare_large_send()
        return True

    def _advance(self, written: int) -> None:
        """Mark `written` bytes of the first queued buffer or file slice as sent."""
        self._at += written
        if self._at == len(self._parts[0]):
            self._parts.popleft()
            self._at = self._in_memory = 0
            if not self._parts:
                FileSender.active_count -= 1

    def _write_buffer(self, part: Buffer) -> int:
        if self._socket is None:
            self._check_writable()
            self._transport.write(part)
            return len(part)
        if self._transport.get_write_buffer_size():
            raise BlockingIOError
        return self._socket.send(memoryview(part)[self._at :], more=len(self._parts) > 1)

    def _write_slice(self, part: FileSlice, size: int) -> int:
        at = self._at
        if self._socket is None:
            self._check_writable()
            data = part.read(at, min(size, CHUNK_BYTES))
            if data is None:
                return 0
            self._transport.write(data)
            return len(data)
        if self._transport.get_write_buffer_size():
            raise BlockingIOError
        if self._in_memory <= at:
            if not part.is_cached(at, size):
                return 0
            self._in_memory = at + size
        return part.send_to(self._socket.descriptor, at, min(size, self._in_memory - at))

    def _check_writable(self) -> None:
        if self._is_paused:
            raise BlockingIOError

    def _wait(self) -> None:
        if self._socket is not None:
            self._socket.watch(self._continue_writing)
        elif not self._is_paused:
            self._loop.call_soon(self._continue_writing)

    def _continue_writing(self) -> None:
        if self._parts and not self._is_loading:
            self.write()
            self._on_progress()

    def _load(self) -> None:
        """Read the next chunk of the current file slice in a worker thread."""
        part = self._parts[0]
        assert isinstance(part, FileSlice)
        self._is_loading = True
        if self._socket is not None:
            self._socket.unwatch()
        size = min(len(part) - self._at, CHUNK_BYTES if self._socket is None else BYTES_PER_ITERATION)
        loading = run_in_thread(part.load, self._at, size)
        loading.add_done_callback(lambda done: self._loaded(part, done))

    def _loaded(self, part: FileSlice, done: asyncio.Future[Buffer]) -> None:
        self._is_loading = False
        try:
            data = done.result()
            part.check()
        except SliceLost as error:
            self._abort(error)
            return
        if not self._parts:
            return
        if self._socket is None:
            self._transport.write(data)
            self._advance(len(data))
        else:
            self._in_memory = self._at + len(data)
        self._continue_writing()

    def _abort(self, error: SliceLost) -> None:
        if self._parts:
            _logger.info("Closing a connection because the records being sent are no longer available: %s", error)
            self.close()
            self._transport.abort()
