"""Replies of one connection on their way to the socket.

Owns what is to be written and when: at once, or, while the socket has more requests to read, together with the replies
to those. A client that keeps requests in flight sends its next ones while we answer; a system call and a wake-up of the
client for each reply would then cost more than most requests do.

Replies with slices of files go through a `Stream`, and whatever follows them until it is empty. The first such reply
makes it, for as long as the connection lives.

Invariants: bytes leave in the order in which they were put; but for what a stream holds, nothing is kept beyond one
turn of the event loop, nor beyond `TOGETHER_BYTES`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from blumfeld.storage.segment.file_slice import FileSlice

if TYPE_CHECKING:
    from blumfeld.broker.network.file_sender import Stream
    from blumfeld.protocol.primitives import Buffer

TOGETHER_BYTES = 64 << 10


def _nobody() -> None:
    """Is told when the peer has gone."""


class Outbox:
    """What is put here is written at the next `flush`, or in this turn of the loop's end after `flush_soon`.

    `on_room` is called when the peer took something after it had taken nothing more.
    """

    __slots__ = (
        "_bytes",
        "_is_closing",
        "_is_paused",
        "_is_scheduled",
        "_on_room",
        "_parts",
        "_stream",
        "_to_tell",
        "_transport",
        "is_full",
    )

    def __init__(self, transport: asyncio.WriteTransport, on_room: Callable[[], None]) -> None:
        self._transport = transport
        self._on_room = on_room
        self._parts: list[Buffer] = []
        self._bytes = 0
        self._is_scheduled = False
        self._is_paused = False
        self._is_closing = False
        self._stream: Stream | None = None
        self._to_tell: tuple[Callable[[], None], ...] = ()
        self.is_full = False
        """The peer does not take what there is: nothing more should be started for it."""

    def tell_when_sent(self, call: Callable[[], None]) -> None:
        """Call it when what is put next has left, as far as we know: the peer takes more after it."""
        self._to_tell += (call,)

    def put(self, parts: list[Buffer]) -> None:
        """Add one reply. May write at once: the transport may then call `pause_writing`."""
        self._parts += parts
        for part in parts:
            self._bytes += len(part)
        if self._bytes >= TOGETHER_BYTES:
            self.flush()

    def send(self, parts: list[Buffer]) -> None:
        """Write one reply, and what there was before."""
        if self._parts or self._to_tell or self._stream is not None or len(parts) > 1:
            self.put(parts)
            self.flush()
        elif not self._transport.is_closing():
            self._transport.write(parts[0])

    def flush(self) -> None:
        """Write what there is."""
        self._is_scheduled = False
        if self._parts:
            parts, self._parts = self._parts, []
            is_plain = self._stream is None and self._bytes < TOGETHER_BYTES  # no slice is smaller
            self._bytes = 0
            if self._transport.is_closing():
                return
            if not is_plain and (self._is_streaming or any(isinstance(part, FileSlice) for part in parts)):
                self._write_to_stream(parts)
            else:
                self._transport.writelines(parts)
        if self._to_tell:
            self._tell()

    def _tell(self) -> None:
        if not self.is_full:
            calls, self._to_tell = self._to_tell, ()
            for call in calls:
                call()

    def flush_soon(self) -> None:
        """Write what there is when the loop has read what has arrived."""
        if self._parts and not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self.flush)

    def pause(self) -> None:
        """The transport has enough."""
        self.is_full = self._is_paused = True
        if self._stream is not None:
            self._stream.pause()

    def resume(self) -> None:
        """The transport takes more."""
        self._is_paused = False
        was_streaming = self._is_streaming
        if self._stream is not None:
            self._stream.resume()
        if not was_streaming:
            self.is_full = False
            self._tell()
            self._on_room()

    def clear(self) -> None:
        """Nothing will be written any more: forget what there is."""
        self._parts = []
        self._to_tell = ()
        self._bytes = 0
        self._on_room = _nobody  # who was told knows us, too
        if self._stream is not None:
            self._stream.close()
            self._stream = None

    def close(self) -> None:
        """Close the transport when all is written."""
        self.flush()
        self._is_closing = True
        if not self._is_streaming:
            self._transport.close()

    @property
    def _is_streaming(self) -> bool:
        return self._stream is not None and not self._stream.is_empty

    def _write_to_stream(self, parts: list[Buffer]) -> None:
        if self._stream is None:
            from blumfeld.broker.network.file_sender import Stream

            self._stream = Stream(self._transport, self._stream_moved)
        elif not self._stream.is_empty:
            self._stream.put(parts)
            return
        self.is_full = True
        self._stream.put(parts)
        self._stream.write()
        self._look_after_stream()

    def _stream_moved(self) -> None:
        self._look_after_stream()
        self._tell()
        self._on_room()

    def _look_after_stream(self) -> None:
        if not self._is_streaming:
            self.is_full = self._is_paused
            if self._is_closing:
                self._transport.close()
