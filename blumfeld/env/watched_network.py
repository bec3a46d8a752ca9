"""A network that tracks its outgoing connections, so that tests can block or cut them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple, Protocol, TypeVar

from blumfeld.env.net import RealNetwork

if TYPE_CHECKING:
    from ssl import SSLContext

P = TypeVar("P", bound=asyncio.BaseProtocol)


class OutgoingConnection(NamedTuple):
    """An outgoing connection of this process."""

    host: str
    port: int
    transport: asyncio.Transport
    protocol: asyncio.BaseProtocol


class ConnectionGate(Protocol):
    """A hook that can delay and observe outgoing connections."""

    async def wait_until_reachable(self, host: str, port: int) -> None:
        """Wait until connections to this host and port are allowed."""
        ...

    def opened(self, connection: OutgoingConnection) -> None:
        """Record a newly opened connection."""
        ...


class WatchedNetwork(RealNetwork):
    """A `RealNetwork` that records outgoing connections and consults an optional `ConnectionGate`."""

    __slots__ = ("gate", "opened")

    def __init__(self) -> None:
        super().__init__()
        self.opened: list[OutgoingConnection] = []
        """The open outgoing connections, possibly with a few that have closed recently."""
        self.gate: ConnectionGate | None = None

    async def connect(
        self,
        host: str,
        port: int,
        protocol_factory: Callable[[], P],
        timeout: float,  # noqa: ASYNC109
        *,
        tls: SSLContext | None = None,
    ) -> tuple[asyncio.Transport, P]:
        if self.gate is not None:
            now = asyncio.get_running_loop().time
            until = now() + timeout
            try:
                async with asyncio.timeout_at(until):
                    await self.gate.wait_until_reachable(host, port)
            except TimeoutError:
                raise TimeoutError(f"{host} did not answer within {timeout:g} s") from None
            timeout = until - now()
        transport, protocol = await super().connect(host, port, protocol_factory, timeout, tls=tls)
        connection = OutgoingConnection(host, port, transport, protocol)
        self.opened = [*(existing for existing in self.opened if not existing.transport.is_closing()), connection]
        if self.gate is not None:
            self.gate.opened(connection)
        return transport, protocol
