"""Buffer a connection's responses and write them to its socket.

Each time the scheduler runs a connection, all responses from that run are written together. For a pipelining client,
one system call and wake-up per response would cost more than most requests do. Responses with file slices (byte ranges
of log segments) go through a `FileSender`. So do later responses, until the `FileSender` is empty.

Invariants:
- Bytes are sent in the order in which they were added.
- Buffered responses are flushed within one event loop iteration, or as soon as they reach `FLUSH_THRESHOLD_BYTES`. Only
  the `FileSender` may hold data for longer.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from blumfeld.env.net import parts_writer
from blumfeld.storage.segment.file_slice import FileSlice

if TYPE_CHECKING:
    import asyncio

    from blumfeld.broker.network.file_sender import FileSender
    from blumfeld.protocol.primitives import Buffer

FLUSH_THRESHOLD_BYTES: Final = 64 << 10


def _no_op() -> None:
    """Do nothing. This function replaces a `SendBuffer`'s `on_writable` callback after the connection closes."""


class SendBuffer:
    """A buffer that batches the responses of one connection and writes them to its transport.

    `on_writable` is called when a client that had stopped reading consumes data again.
    """

    __slots__ = (
        "_bytes",
        "_file_sender",
        "_is_closing",
        "_is_paused",
        "_on_writable",
        "_parts",
        "_sent_callbacks",
        "_transport",
        "_write_parts",
        "is_full",
    )

    def __init__(self, transport: asyncio.WriteTransport, on_writable: Callable[[], None]) -> None:
        self._transport = transport
        self._write_parts = parts_writer(transport)
        self._on_writable = on_writable
        self._parts: list[Buffer] = []
        self._bytes = 0
        self._is_paused = False
        self._is_closing = False
        self._file_sender: FileSender | None = None
        self._sent_callbacks: tuple[Callable[[], None], ...] = ()
        self.is_full = False
        """True while the client is not consuming responses, so no further requests should start."""

    def call_when_sent(self, call: Callable[[], None]) -> None:
        """Register a callback that runs after the next response has been written to the transport.

        If the transport's buffer is full at that point, the callback waits until the transport accepts more data.
        """
        self._sent_callbacks += (call,)

    def put(self, parts: list[Buffer]) -> None:
        """Add a response to the buffer, and flush the buffer if it has reached `FLUSH_THRESHOLD_BYTES`.

        A flush can make the transport call `pause_writing`.
        """
        self._parts += parts
        for part in parts:
            self._bytes += len(part)
        if self._bytes >= FLUSH_THRESHOLD_BYTES:
            self.flush()

    def flush(self) -> None:
        """Write all buffered responses."""
        if self._parts:
            parts, self._parts = self._parts, []
            is_plain = (
                self._file_sender is None and self._bytes < FLUSH_THRESHOLD_BYTES
            )  # a file slice is never smaller than this
            self._bytes = 0
            if self._transport.is_closing():
                return
            if not is_plain and (self._is_streaming or any(isinstance(part, FileSlice) for part in parts)):
                self._write_to_stream(parts)
            else:
                self._write_parts(parts)
        if self._sent_callbacks:
            self._run_sent_callbacks()

    def _run_sent_callbacks(self) -> None:
        if not self.is_full:
            calls, self._sent_callbacks = self._sent_callbacks, ()
            for call in calls:
                call()

    def pause(self) -> None:
        """Mark the buffer as full because the transport has paused writing."""
        self.is_full = self._is_paused = True
        if self._file_sender is not None:
            self._file_sender.pause()

    def resume(self) -> None:
        """Resume writing after the transport's buffer has drained."""
        self._is_paused = False
        was_streaming = self._is_streaming
        if self._file_sender is not None:
            self._file_sender.resume()
        if not was_streaming:
            self.is_full = False
            self._run_sent_callbacks()
            self._on_writable()

    def clear(self) -> None:
        """Discard all buffered data after the connection has closed."""
        self._parts = []
        self._sent_callbacks = ()
        self._bytes = 0
        self._on_writable = _no_op  # break the reference cycle with the connection
        if self._file_sender is not None:
            self._file_sender.close()
            self._file_sender = None

    def close(self) -> None:
        """Close the transport after all data is written."""
        self.flush()
        self._is_closing = True
        if not self._is_streaming:
            self._transport.close()

    @property
    def _is_streaming(self) -> bool:
        return self._file_sender is not None and not self._file_sender.is_empty

    def _write_to_stream(self, parts: list[Buffer]) -> None:
        if self._file_sender is None:
            from blumfeld.broker.network.file_sender import FileSender

            self._file_sender = FileSender(self._transport, self._on_sender_progress)
        elif not self._file_sender.is_empty:
            self._file_sender.put(parts)
            return
        self.is_full = True
        self._file_sender.put(parts)
        self._file_sender.write()
        self._update_after_sender()

    def _on_sender_progress(self) -> None:
        self._update_after_sender()
        self._run_sent_callbacks()
        self._on_writable()

    def _update_after_sender(self) -> None:
        if not self._is_streaming:
            self.is_full = self._is_paused
            if self._is_closing:
                self._transport.close()
