"""The TCP handshake between two simulated hosts."""

from __future__ import annotations

import asyncio
import errno
import os
from typing import TYPE_CHECKING, Any

from blumfeld.concurrency.backoff import Backoff
from blumfeld.testing.simulation.network import PortLink
from blumfeld.testing.simulation.transport import SimulatedTransport

if TYPE_CHECKING:
    from blumfeld.testing.simulation.loop import SimulatedLoop

FIRST_RETRY_S = 1.0
CONNECT_TIMEOUT_S = 127.0
"""The connect timeout. Linux retransmits a SYN six times with exponential backoff."""
NO_ROUTE_S = 3.0


class ConnectAttempt:
    """One attempt by a process to connect to an address."""

    def __init__(self, loop: SimulatedLoop, address: str, port: int) -> None:
        self._loop = loop
        self._universe = universe = loop.universe
        self._address = address
        self._port = port
        self._own_port = loop.host.next_port()
        self._future: asyncio.Future[SimulatedTransport] = loop.create_future()
        self._backoff = Backoff(FIRST_RETRY_S)
        self._is_established = False
        target = universe.network.host_at(loop.host, address)
        if target is None:
            universe.after(NO_ROUTE_S, self._fail, errno.EHOSTUNREACH)
            return
        self._target = target
        self._outbound = PortLink(universe.network.link(loop.host, target), port)
        self._inbound = PortLink(universe.network.link(target, loop.host), port)
        universe.after(CONNECT_TIMEOUT_S, self._fail, errno.ETIMEDOUT)
        self._send()

    async def done(self) -> SimulatedTransport:
        """Wait for the handshake and return the connection's transport. Raises OSError if it fails."""
        try:
            return await self._future
        except asyncio.CancelledError:
            if self._future.done() and not self._future.cancelled() and self._future.exception() is None:
                self._future.result().abort()
            raise

    def _send(self) -> None:
        if self._future.done() or self._loop.has_exited:
            return
        self._universe.after(self._backoff.next_delay_s(), self._send)
        self._transmit(self._outbound, self._arrive)

    def _transmit(self, link: PortLink, arrive: Any, *arguments: Any) -> None:
        if link.is_open:
            self._universe.after(link.latency_s(), arrive, *arguments)

    def _arrive(self) -> None:
        """Handle the arrival of a TCP SYN at the target host.

        Refuse the connection if nothing listens on the port. Otherwise create the transports for both ends.
        """
        if not self._outbound.is_open or self._future.done() or self._is_established:
            return
        server = self._target.listening.get(self._port)
        if server is None:
            self._transmit(self._inbound, self._fail, errno.ECONNREFUSED)
            return
        if not self._inbound.is_open:
            return
        self._is_established = True
        loop = server.get_loop()
        own, other = (self._loop.host.address, self._own_port), (self._address, self._port)
        near = SimulatedTransport(self._loop, self._outbound, own, other)
        far = SimulatedTransport(loop, self._inbound, other, own)  # type: ignore[arg-type]
        near.peer, far.peer = far, near
        far.loop.call_on_io(server.accept, far)
        self._universe.after(self._inbound.latency_s(), self._succeed, near)

    def _succeed(self, transport: SimulatedTransport) -> None:
        if self._loop.has_exited:
            return
        if self._future.done():
            transport.closed_by_kernel()
        else:
            self._loop.call_on_io(self._set_result, transport)

    def _set_result(self, transport: SimulatedTransport) -> None:
        if self._future.done():
            transport.closed_by_kernel()
        else:
            self._future.set_result(transport)

    def _fail(self, code: int) -> None:
        self._loop.call_on_io(self._set_error, code)

    def _set_error(self, code: int) -> None:
        if not self._future.done():
            self._future.set_exception(OSError(code, os.strerror(code), f"{self._address}:{self._port}"))
