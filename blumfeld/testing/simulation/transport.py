"""One end of a simulated TCP connection: the asyncio transport and the kernel's socket.

`_buffer` holds bytes that the process wrote and the kernel has not accepted, `_flight` holds segments in transit, and
`_received` holds bytes that arrived and are unread. The kernel accepts only what fits the window, so a slow reader
causes backpressure and `pause_writing`.

While a link is cut, segments wait in order. After `RETRANSMIT_TIMEOUT_S` the sender's kernel drops the connection. An
end of the connection that sends nothing never notices the cut.
"""

from __future__ import annotations

import asyncio
import errno
import os
import zlib
from collections import deque
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Iterable

    from blumfeld.protocol.primitives import Buffer
    from blumfeld.testing.simulation.loop import SimulatedLoop
    from blumfeld.testing.simulation.network import PortLink

WINDOWS = (4 << 10, 64 << 10, 256 << 10, 1 << 20)
"""The possible TCP window sizes. Each transport picks one at random."""
READ_BYTES = 256 << 10
HIGH_BYTES = 64 << 10
RETRANSMIT_TIMEOUT_S = (20.0, 120.0)
"""The range of times after which a kernel gives up retransmitting unacknowledged data."""
SPLIT_PROBABILITY = 0.03
"""The probability that a TCP segment is split in two."""

_FIN = b""
"""The marker for a TCP FIN in transit, which means that the sender will send no more data."""
_RESET = None
"""The marker for a TCP RST in transit, which means that the connection no longer exists."""


def _reset() -> ConnectionResetError:
    return ConnectionResetError(errno.ECONNRESET, os.strerror(errno.ECONNRESET))


class SimulatedTransport(asyncio.Transport):
    """A simulated `asyncio.Transport`. `ConnectAttempt` creates them in pairs."""

    peer: SimulatedTransport

    def __init__(self, loop: SimulatedLoop, link: PortLink, own: tuple[str, int], other: tuple[str, int]) -> None:
        super().__init__({"sockname": own, "peername": other})
        self.loop = loop
        self._universe = loop.universe
        self._link = link
        self._protocol: Any = None
        self._window = WINDOWS[int(self._universe.random.random() * len(WINDOWS))]
        self._high, self._low = HIGH_BYTES, HIGH_BYTES // 4
        self._buffer = bytearray()
        self._unread = 0  # bytes that this kernel accepted and the peer process has not read
        self._flight: deque[tuple[float, bytes | None]] = deque()
        self._is_delivery_scheduled = False
        self._stalls = 0
        self._received = bytearray()
        self._has_eof = self._has_reset = False
        self._is_read_scheduled = False  # a read callback is already scheduled
        self._is_reading = True
        self._is_writing_paused = False
        self._eof_requested = False  # write_eof was called
        self._is_closing = False
        self._is_closed = False  # the kernel has released the socket
        loop.transports[self] = None

    def attach(self, protocol: asyncio.BaseProtocol) -> None:
        """Attach the protocol and start delivering data to it."""
        self._protocol = protocol
        protocol.connection_made(self)
        self._schedule_read()

    # --- Writing ---

    def write(self, data: Buffer) -> None:
        if self._is_closing or self._eof_requested or self.loop.has_exited:
            return
        if self._has_reset:
            self._lose(_reset())
            return
        self._buffer += data
        self._send()
        if len(self._buffer) > self._high and not self._is_writing_paused:
            self._is_writing_paused = True
            self._protocol.pause_writing()

    def writelines(self, list_of_data: Iterable[Buffer]) -> None:
        self.write(b"".join(list_of_data))

    def _send(self) -> None:
        """Move as much of the write buffer into the simulated kernel as the TCP window allows."""
        available = self._window - self._unread
        if available <= 0 or not self._buffer:
            return
        data = bytes(self._buffer[:available])
        del self._buffer[:available]
        self._unread += len(data)
        if len(data) > 1 and self._universe.random.random() < SPLIT_PROBABILITY:
            cut = 1 + int(self._universe.random.random() * (len(data) - 1))
            self._put(data[:cut])
            data = data[cut:]
        self._put(data)

    def _put(self, segment: bytes | None) -> None:
        universe = self._universe
        arrives = universe.now + universe.spent + self._link.latency_s()
        if self._flight:
            arrives = max(arrives, self._flight[-1][0])
        self._flight.append((arrives, segment))
        if not self._is_delivery_scheduled:
            self._is_delivery_scheduled = True
            universe.at(arrives, self._deliver_next)

    def _deliver_next(self) -> None:
        """Deliver the oldest TCP segment in transit, or wait for the network link if it is cut."""
        if not self._flight:
            self._is_delivery_scheduled = False
            return
        link, universe = self._link, self._universe
        if not link.is_open:
            self._stalls += 1
            shortest_s, longest_s = RETRANSMIT_TIMEOUT_S
            universe.after(
                shortest_s + (longest_s - shortest_s) * universe.random.random(), self._give_up, self._stalls
            )
            link.when_open(self._deliver_next)
            return
        self._stalls += 1
        segment = self._flight.popleft()[1]
        if self.peer._is_closed:
            if segment:
                self._flight.clear()
                self.peer._put(_RESET)
        else:
            self.peer._arrive(segment)
        if self._flight:
            universe.at(max(self._flight[0][0], universe.now), self._deliver_next)
        else:
            self._is_delivery_scheduled = False

    def _give_up(self, stall: int) -> None:
        if stall == self._stalls and not self._is_closed:
            self._flight.clear()
            self.loop.call_on_io(self._lose, TimeoutError(errno.ETIMEDOUT, os.strerror(errno.ETIMEDOUT)))

    def _acknowledge(self, size: int) -> None:
        """Free `size` bytes of the TCP send window, because the process at the other end has read that many bytes."""
        blocked = bool(self._buffer) or self._is_writing_paused
        self._unread -= size
        if blocked:
            back = self.peer._link
            if back.is_open:
                self._universe.after(back.latency_s(), self._on_window_open)
            else:
                back.when_open(self._on_window_open)

    def _on_window_open(self) -> None:
        self.loop.call_on_io(self._continue_writing)

    def _continue_writing(self) -> None:
        if self._is_closed:
            return
        self._send()
        if self._is_writing_paused and len(self._buffer) <= self._low:
            self._is_writing_paused = False
            self._protocol.resume_writing()
        if not self._buffer:
            if self._is_closing:
                self._finish(None)
            elif self._eof_requested:
                self._put(_FIN)

    def write_eof(self) -> None:
        if not self._eof_requested and not self._is_closing:
            self._eof_requested = True
            if not self._buffer:
                self._put(_FIN)

    def can_write_eof(self) -> bool:
        return True

    def get_write_buffer_size(self) -> int:
        return len(self._buffer)

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return self._low, self._high

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        if high is None:
            high = HIGH_BYTES if low is None else 4 * low
        self._high, self._low = high, high // 4 if low is None else low

    # --- Reading ---

    def _arrive(self, segment: bytes | None) -> None:
        """Receive a TCP data segment, FIN or RST from the peer."""
        if segment is _RESET:
            self._has_reset = True
            if self._is_closing:  # the close is waiting for a flush that can no longer finish
                self.loop.call_on_io(self._lose, _reset())
        elif segment == _FIN:
            self._has_eof = True
        else:
            assert segment is not None
            self._universe.record_event(zlib.crc32(segment), len(segment), self.get_extra_info("peername"))
            self._received += segment
        self._schedule_read()

    def _schedule_read(self) -> None:
        """Schedule a read callback if data or an end of stream is pending.

        Do nothing while reading is paused.
        """
        if self._is_read_scheduled or not self._is_reading or self._protocol is None or self._is_closing:
            return
        if self._received or self._has_eof or self._has_reset:
            self._is_read_scheduled = True
            self.loop.call_on_io(self._read)

    def _read(self) -> None:
        self._is_read_scheduled = False
        if not self._is_reading or self._is_closing:
            return
        if self._received:
            size = self._feed_protocol()
            self.peer._acknowledge(size)
            self._schedule_read()
        elif self._has_reset:
            self._lose(_reset())
        elif self._has_eof:
            self._is_reading = False
            if not self._protocol.eof_received():
                self.close()

    def _feed_protocol(self) -> int:
        received, protocol = self._received, self._protocol
        if isinstance(protocol, asyncio.BufferedProtocol):
            buffer = memoryview(protocol.get_buffer(-1))
            size = min(len(buffer), len(received))
            buffer[:size] = received[:size]
            del received[:size]
            protocol.buffer_updated(size)
        else:
            data = bytes(received[:READ_BYTES])
            size = len(data)
            del received[:size]
            protocol.data_received(data)
        return size

    def is_reading(self) -> bool:
        return self._is_reading and not self._is_closing

    def pause_reading(self) -> None:
        self._is_reading = False

    def resume_reading(self) -> None:
        self._is_reading = True
        self._schedule_read()

    # --- Closing ---

    def is_closing(self) -> bool:
        return self._is_closing

    def close(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            if not self._buffer:
                self.loop.call_soon(self._finish, None)

    def abort(self) -> None:
        self._lose(None)

    def _lose(self, error: Exception | None) -> None:
        if not self._is_closed:
            self._buffer.clear()
            self._is_closing = True
            self.loop.call_soon(self._finish, error)

    def _finish(self, error: Exception | None) -> None:
        if self._is_closed:
            return
        self.closed_by_kernel()
        if self._protocol is not None:
            self._protocol.connection_lost(error)

    def closed_by_kernel(self) -> None:
        """Release the socket and send the peer a FIN, or an RST if unread data remains."""
        if not self._is_closed:
            self._is_closed = self._is_closing = True
            self.loop.transports.pop(self, None)
            self._buffer.clear()
            self._put(_RESET if self._received or self._has_reset else _FIN)
            self._received.clear()

    def drop_silently(self) -> None:
        """Drop the connection without notifying the peer, as on power loss."""
        self._is_closed = self._is_closing = True
        self.loop.transports.pop(self, None)
        self._flight.clear()

    # --- Protocol access ---

    def get_protocol(self) -> asyncio.BaseProtocol:
        protocol: asyncio.BaseProtocol = self._protocol
        return protocol

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol
