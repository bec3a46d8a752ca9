"""Poll the connections of group members in batches, separately from the event loop's other sockets.

Thousands of members send heartbeats every few seconds, or all rejoin at once. Reading their sockets normally would wake
the event loop for every heartbeat and delay produce and fetch requests. A connection that sends heartbeats, JoinGroup
or SyncGroup is therefore paused in its transport and read here.

A connection is read as soon as data arrives. After a poll that found only heartbeats, the next poll waits for
`POLL_DELAY_S`. Any other request, such as a commit or a fetch, returns the connection to its transport until it has
sent `REQUIRED_HEARTBEATS` consecutive heartbeats. A member that commits every few seconds is therefore delayed only
once.

Invariants:
- A connection is read by either its transport or the poller, never by both. Only the transport handles EOF.
- At most `BATCH_SIZE` connections are read before the event loop polls its other sockets.
- No timer is scheduled while no data arrives.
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
"""The delay between polls. Heartbeats are cheaper in batches because the CPU caches stay warm."""
IN_A_ROW: Final = 3
"""The consecutive heartbeats needed to rejoin the poller. Kafka consumers heartbeat every 3 s and commit every 5 s."""

HEARTBEATS: Final = frozenset(
    (ApiKey.HEARTBEAT, ApiKey.CONSUMER_GROUP_HEARTBEAT, ApiKey.SHARE_GROUP_HEARTBEAT, ApiKey.STREAMS_GROUP_HEARTBEAT)
)
REBALANCING: Final = frozenset((ApiKey.JOIN_GROUP, ApiKey.SYNC_GROUP))


class Crowd:
    """The batched poller for the group member connections of one listener."""

    def __init__(self, descriptors: DescriptorSet) -> None:
        self._descriptors = descriptors
        self._loop = asyncio.get_running_loop()
        self._connections: dict[int, Connection] = {}
        self._is_calm = True  # the last poll found only heartbeats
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
        """Remove a connection from the poller and close its duplicate descriptor."""
        seat, connection.seat = connection.seat, -1
        del self._connections[seat]
        self._descriptors.remove(seat)

    def close(self) -> None:
        """Return all connections to their transports and stop polling."""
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
            except OSError:  # the system's epoll limit was reached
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
                # Poll once more to clear the drained sockets from epoll's ready list, which keeps arrival order.
                self._descriptors.ready(budgets.HEARTBEAT_CONNECTIONS)
            self._next_look = self._loop.call_later(REST_S if self._is_calm else 0, self._look)
