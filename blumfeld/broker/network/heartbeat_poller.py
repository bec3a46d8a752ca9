"""Members of groups are read together, a few in each turn of the loop.

A thousand members say every few seconds that they are there, or all join at once. If the event loop read their sockets
as it does all others, it would be woken for every single heartbeat, and a record would wait until a thousand sockets
were read. So a connection that sends what members send comes in here: its transport reads no more, and we do.

A connection is read as soon as data arrives. After a poll that found only heartbeats, the next poll waits for `REST_S`.
Any other request, such as a commit or a fetch, returns the connection to its transport until it has sent `IN_A_ROW`
consecutive heartbeats. A member that commits every few seconds is therefore delayed only once.

Invariants
- A connection is read by its transport or by us, never by both; the end of one is its transport's to notice.
- No more than `AT_ONCE` are read before the loop looks at all other sockets.
- While nothing arrives, nothing is scheduled.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from blumfeld.concurrency import budgets
from blumfeld.env.descriptor_set import DescriptorSet, read_into
from blumfeld.protocol.keys import ApiKey

if TYPE_CHECKING:
    from blumfeld.broker.network.connection import Connection

REST_S: Final = 0.05
"""Heartbeats cost less together: while we rest, the processor's caches are others'."""
IN_A_ROW: Final = 3
"""Clients of Apache Kafka commit every 5 s, and send heartbeats every 3 s."""

HEARTBEATS: Final = frozenset(
    (ApiKey.HEARTBEAT, ApiKey.CONSUMER_GROUP_HEARTBEAT, ApiKey.SHARE_GROUP_HEARTBEAT, ApiKey.STREAMS_GROUP_HEARTBEAT)
)
REBALANCING: Final = frozenset((ApiKey.JOIN_GROUP, ApiKey.SYNC_GROUP))


class Crowd:
    """The members' connections of one listener."""

    def __init__(self, descriptors: DescriptorSet) -> None:
        self._descriptors = descriptors
        self._loop = asyncio.get_running_loop()
        self._connections: dict[int, Connection] = {}
        self._is_calm = True  # only heartbeats came since the last look
        self._next_look: asyncio.TimerHandle | None = None
        descriptors.wait(self._look)

    def __len__(self) -> int:
        return len(self._connections)

    def on_request(self, connection: Connection, key: int) -> None:
        """Add or remove a connection, depending on the API key of its next request."""
        if key in HEARTBEATS:
            connection.heartbeats_awaited = max(connection.heartbeats_awaited - 1, 0)
            if connection.seat < 0 and not connection.heartbeats_awaited:
                self._take_in(connection)
        elif key in REBALANCING:
            self._is_calm = False
            if connection.seat < 0:
                self._take_in(connection)
        elif connection.seat >= 0:
            self._is_calm = False
            connection.heartbeats_awaited = IN_A_ROW
            connection.read_for_itself()
        elif connection.heartbeats_awaited:
            connection.heartbeats_awaited = IN_A_ROW

    def leave(self, connection: Connection) -> None:
        """Read it no longer. One that sits here does so until it leaves or ends."""
        seat, connection.seat = connection.seat, -1
        del self._connections[seat]
        self._descriptors.remove(seat)

    def close(self) -> None:
        """Read none."""
        if self._next_look is not None:
            self._next_look.cancel()
        for connection in list(self._connections.values()):
            connection.read_for_itself()
        self._descriptors.close()

    def _take_in(self, connection: Connection) -> None:
        seat = connection.let_others_read()
        if seat >= 0:
            self._connections[seat] = connection
            connection.seat = seat
            try:
                self._descriptors.add(seat)
            except OSError:  # the system has no more room for such things
                connection.read_for_itself()

    def _look(self) -> None:
        ready = self._descriptors.ready(budgets.HEARTBEAT_CONNECTIONS)
        if not ready:
            self._next_look = None
            self._descriptors.wait(self._look)
            return
        self._descriptors.rest()
        self._is_calm = len(ready) < budgets.HEARTBEAT_CONNECTIONS
        try:
            for seat in ready:
                connection = self._connections.get(seat)
                if connection is None:
                    continue
                if connection.closing:
                    self.leave(connection)
                    continue
                try:
                    size = read_into(seat, (connection.get_buffer(-1),))
                except BlockingIOError:
                    continue
                except OSError:
                    size = 0
                if size:
                    connection.buffer_updated(size)
                else:
                    connection.read_for_itself()
        finally:
            if self._is_calm:
                # Those that were read stay in line until they are looked at again: then who comes next is served next.
                self._descriptors.ready(budgets.HEARTBEAT_CONNECTIONS)
            self._next_look = self._loop.call_later(REST_S if self._is_calm else 0, self._look)
