"""Cut or delay the connections that a node opens to other nodes.

A cut behaves like a network partition that later heals: data is held rather than rejected or lost, and new connections
wait. Deadlines keep running, so requests time out as they would in a real partition. The transports are wrapped when a
test first injects a link fault. This module works on bytes, not requests.

Invariant: the bytes written to one connection arrive in order.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

from blumfeld.control.node import BadRequest
from blumfeld.env.watched_network import WatchedNetwork
from blumfeld.rpc.connection import ClientConnection

if TYPE_CHECKING:
    from blumfeld.control.node import Node
    from blumfeld.env.watched_network import OutgoingConnection

_LOOPBACK = ("127.0.0.1", "::1")


class LinkFault(NamedTuple):
    """A fault on the link to one node, or to all other nodes if `node_id` is None."""

    node_id: int | None
    holds_requests: bool = False
    holds_responses: bool = False
    delay_s: float = 0.0


class NetworkFaults:
    """The active faults on one node's links to the other nodes."""

    def __init__(self, node: Node) -> None:
        network = node.member.env.network
        if not isinstance(network, WatchedNetwork):
            raise BadRequest("link faults are unavailable because this node was started without blumfeld.control.port")
        self._node = node
        self._faults: list[LinkFault] = []
        self._connections: list[_FaultyTransport] = []
        self._changed = asyncio.Event()
        network.gate = self
        for connection in network.opened:
            self.opened(connection)

    def add(self, fault: LinkFault) -> Callable[[], None]:
        """Activate a link fault and return a function that removes it."""
        self._faults.append(fault)
        self._apply()

        def remove() -> None:
            self._faults.remove(fault)
            self._apply()

        return remove

    def _apply(self) -> None:
        for connection in self._connections:
            connection.apply_faults()
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    def faults_for(self, host: str, port: int) -> Iterable[LinkFault]:
        """Return the active faults that affect connections to an address."""
        if not self._faults:
            return ()
        node_id = self._node_at(host, port)
        if node_id == self._node.member.node_id:
            return ()
        return [item for item in self._faults if item.node_id in (None, node_id)]

    def _node_at(self, host: str, port: int) -> int | None:
        cluster, voters = self._node.member.image.cluster, self._node.raft.voters
        known: list[tuple[int, Iterable[Any]]] = [
            *((item.id, item.listeners.values()) for item in cluster.brokers.values()),
            *((item.id, item.listeners.values()) for item in cluster.controllers.values()),
            *((item.id, item.endpoints) for item in voters),
        ]
        address = _normalize_host(host), port
        return next(
            (i for i, endpoints in known if any((_normalize_host(end.host), end.port) == address for end in endpoints)),
            None,
        )

    # --- The interface that `WatchedNetwork` calls ---

    async def wait_until_reachable(self, host: str, port: int) -> None:
        while any(item.holds_requests or item.holds_responses for item in self.faults_for(host, port)):
            await self._changed.wait()
        clock = self._node.member.env.clock
        start_s = clock.monotonic()
        with suppress(TimeoutError):
            while delay_s := sum(item.delay_s for item in self.faults_for(host, port)):
                async with asyncio.timeout(start_s + delay_s - clock.monotonic()):
                    await self._changed.wait()  # the removal of a delay ends the wait

    def opened(self, connection: OutgoingConnection) -> None:
        protocol = connection.protocol
        if isinstance(protocol, ClientConnection) and not connection.transport.is_closing():
            clock = self._node.member.env.clock
            wrapped = _FaultyTransport(
                connection.transport, clock.monotonic, lambda: self.faults_for(connection.host, connection.port)
            )
            self._connections = [*(item for item in self._connections if not item.is_closing()), wrapped]
            protocol.connection_made(wrapped)
            wrapped.apply_faults()


class _FaultyTransport(asyncio.Transport):
    """A transport wrapper that holds or delays bytes according to the active link faults."""

    def __init__(
        self, transport: asyncio.Transport, now: Callable[[], float], faults_for: Callable[[], Iterable[LinkFault]]
    ) -> None:
        super().__init__()
        self._transport = transport
        self._now = now
        self._faults = faults_for
        self._waiting: deque[tuple[float, bytes]] = deque()
        self._timer: asyncio.TimerHandle | None = None
        self._is_reading = True

    def write(self, data: Any) -> None:
        self._waiting.append((self._now(), bytes(data)))
        self.apply_faults()

    def writelines(self, list_of_data: Iterable[Any]) -> None:
        self.write(b"".join(list_of_data))

    def apply_faults(self) -> None:
        """Update this connection to match the active link faults.

        Pause or resume reading, send the buffered writes whose delay has passed, and schedule the rest.
        """
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._transport.is_closing():
            self._waiting.clear()
            return
        faults_for = self._faults()
        may_read = not any(item.holds_responses for item in faults_for)
        if may_read != self._is_reading:
            self._is_reading = may_read
            (self._transport.resume_reading if may_read else self._transport.pause_reading)()
        if any(item.holds_requests for item in faults_for):
            return
        delay_s = sum(item.delay_s for item in faults_for)
        while self._waiting:
            remaining_s = self._waiting[0][0] + delay_s - self._now()
            if remaining_s > 0:
                self._timer = asyncio.get_running_loop().call_later(remaining_s, self.apply_faults)
                return
            self._transport.write(self._waiting.popleft()[1])

    def is_closing(self) -> bool:
        return self._transport.is_closing()

    def abort(self) -> None:
        self._transport.abort()
        self.apply_faults()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._transport.get_extra_info(name, default)


def _normalize_host(host: str) -> str:
    return "localhost" if host in _LOOPBACK else host
