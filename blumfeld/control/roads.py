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
from typing import TYPE_CHECKING, Any, NamedTuple

from blumfeld.control.node import Refused
from blumfeld.env.watched_network import WatchedNetwork
from blumfeld.rpc.connection import Conversation

if TYPE_CHECKING:
    from blumfeld.control.node import Node
    from blumfeld.env.watched_network import Opened

_LOOPBACK = ("127.0.0.1", "::1")


class Obstacle(NamedTuple):
    """A fault on the link to one node, or to all other nodes if `node_id` is None."""

    node_id: int | None
    holds_requests: bool = False
    holds_answers: bool = False
    delay_s: float = 0.0


class Roads:
    """The active faults on one node's links to the other nodes."""

    def __init__(self, node: Node) -> None:
        network = node.member.env.network
        if not isinstance(network, WatchedNetwork):
            raise Refused("link faults are unavailable because this node was started without blumfeld.control.port")
        self._node = node
        self._obstacles: list[Obstacle] = []
        self._connections: list[_Held] = []
        self._changed = asyncio.Event()
        network.road = self
        for connection in network.opened:
            self.opened(connection)

    def put(self, obstacle: Obstacle) -> Callable[[], None]:
        """Activate a link fault and return a function that removes it."""
        self._obstacles.append(obstacle)
        self._move()

        def remove() -> None:
            self._obstacles.remove(obstacle)
            self._move()

        return remove

    def _move(self) -> None:
        for connection in self._connections:
            connection.move()
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    def obstacles(self, host: str, port: int) -> Iterable[Obstacle]:
        """Return the active faults that affect connections to an address."""
        if not self._obstacles:
            return ()
        node_id = self._node_at(host, port)
        if node_id == self._node.member.node_id:
            return ()
        return [each for each in self._obstacles if each.node_id in (None, node_id)]

    def _node_at(self, host: str, port: int) -> int | None:
        cluster, voters = self._node.member.image.cluster, self._node.raft.voters
        known: list[tuple[int, Iterable[Any]]] = [
            *((each.id, each.listeners.values()) for each in cluster.brokers.values()),
            *((each.id, each.listeners.values()) for each in cluster.controllers.values()),
            *((each.id, each.endpoints) for each in voters),
        ]
        place = _plain(host), port
        return next((i for i, ends in known if any((_plain(end.host), end.port) == place for end in ends)), None)

    # --- The interface that `WatchedNetwork` calls ---

    async def passable(self, host: str, port: int) -> None:
        while any(each.holds_requests or each.holds_answers for each in self.obstacles(host, port)):
            await self._changed.wait()
        await asyncio.sleep(sum(each.delay_s for each in self.obstacles(host, port)))

    def opened(self, connection: Opened) -> None:
        protocol = connection.protocol
        if isinstance(protocol, Conversation) and not connection.transport.is_closing():
            clock = self._node.member.env.clock
            held = _Held(
                connection.transport, clock.monotonic, lambda: self.obstacles(connection.host, connection.port)
            )
            self._connections = [*(each for each in self._connections if not each.is_closing()), held]
            protocol.connection_made(held)
            held.move()


class _Held(asyncio.Transport):
    """A transport wrapper that holds or delays bytes according to the active link faults."""

    def __init__(
        self, transport: asyncio.Transport, now: Callable[[], float], obstacles: Callable[[], Iterable[Obstacle]]
    ) -> None:
        super().__init__()
        self._transport = transport
        self._now = now
        self._obstacles = obstacles
        self._waiting: deque[tuple[float, bytes]] = deque()
        self._timer: asyncio.TimerHandle | None = None
        self._reads = True

    def write(self, data: Any) -> None:
        self._waiting.append((self._now(), bytes(data)))
        self.move()

    def writelines(self, list_of_data: Iterable[Any]) -> None:
        self.write(b"".join(list_of_data))

    def move(self) -> None:
        """Apply the current faults: pause or resume reading, send the writes that are due and schedule the rest."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._transport.is_closing():
            self._waiting.clear()
            return
        obstacles = self._obstacles()
        reads = not any(each.holds_answers for each in obstacles)
        if reads != self._reads:
            self._reads = reads
            (self._transport.resume_reading if reads else self._transport.pause_reading)()
        if any(each.holds_requests for each in obstacles):
            return
        delay_s = sum(each.delay_s for each in obstacles)
        while self._waiting:
            missing_s = self._waiting[0][0] + delay_s - self._now()
            if missing_s > 0:
                self._timer = asyncio.get_running_loop().call_later(missing_s, self.move)
                return
            self._transport.write(self._waiting.popleft()[1])

    def is_closing(self) -> bool:
        return self._transport.is_closing()

    def abort(self) -> None:
        self._transport.abort()
        self.move()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._transport.get_extra_info(name, default)


def _plain(host: str) -> str:
    return "localhost" if host in _LOOPBACK else host
