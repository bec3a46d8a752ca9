"""A simulated listening socket. As with a real kernel, TCP handshakes complete even while the process is paused."""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

if TYPE_CHECKING:
    from blumfeld.testing.simulation.loop import SimulatedLoop
    from blumfeld.testing.simulation.transport import SimulatedTransport


class _ListeningSocket:
    """The minimal socket object that `asyncio.Server.sockets` exposes."""

    def __init__(self, address: tuple[str, int]) -> None:
        self._address = address

    def getsockname(self) -> tuple[str, int]:
        """Return the socket's address and port."""
        return self._address


class SimulatedServer(asyncio.AbstractServer):
    """A simulated `asyncio.Server`. The constructor raises OSError if the port is in use."""

    def __init__(self, loop: SimulatedLoop, protocol_factory: Callable[[], asyncio.BaseProtocol], port: int) -> None:
        host = loop.host
        if port in host.listening:
            raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))
        self._loop = loop
        self._protocol_factory = protocol_factory
        self._port = port
        self._accepted: WeakSet[SimulatedTransport] = WeakSet()
        self.sockets = (_ListeningSocket((host.address, port)),)
        host.listening[port] = self

    def accept(self, transport: SimulatedTransport) -> None:
        """Hand an established connection to the process, or abort it if the server has closed."""
        if self.is_serving():
            self._accepted.add(transport)
            transport.attach(self._protocol_factory())
        else:
            transport.abort()

    def get_loop(self) -> asyncio.AbstractEventLoop:
        return self._loop

    def is_serving(self) -> bool:
        return self._loop.host.listening.get(self._port) is self

    def close(self) -> None:
        if self.is_serving():
            del self._loop.host.listening[self._port]

    def close_clients(self) -> None:
        for transport in self._clients():
            transport.close()

    def abort_clients(self) -> None:
        for transport in self._clients():
            transport.abort()

    def _clients(self) -> list[SimulatedTransport]:
        """Return this server's open connections, in an order that does not depend on their addresses in memory."""
        return [transport for transport in self._loop.transports if transport in self._accepted]

    async def start_serving(self) -> None:
        """Do nothing, because the server listens as soon as it is created."""

    async def serve_forever(self) -> None:
        try:
            await self._loop.create_future()
        finally:
            self.close()

    async def wait_closed(self) -> None:
        """Return immediately, without waiting for open connections."""

    async def __aenter__(self) -> Any:
        return self

    async def __aexit__(self, *exc: object) -> None:
        self.close()
