"""Poll the connections of group members in batches, separately from the event loop's other sockets.

Thousands of members send heartbeats every few seconds, or all rejoin at once. Reading their sockets normally would wake
the event loop for every heartbeat and delay produce and fetch requests. A connection that sends heartbeats, JoinGroup
or SyncGroup is therefore read by this poller instead of by its asyncio transport, which is paused.

An idle poller reads a connection as soon as data arrives. If a poll reads fewer than `budgets.HEARTBEAT_CONNECTIONS`
connections and finds only heartbeats, the next poll is delayed by `POLL_DELAY_S`. The transport takes over reading
again when the client sends anything other than a heartbeat, JoinGroup or SyncGroup (for example, a commit or a fetch).
The connection moves back to the poller when the client sends JoinGroup, SyncGroup or `REQUIRED_HEARTBEATS` consecutive
heartbeats. A member that commits every few seconds is therefore delayed only once between rebalances.

Invariants:
- A connection is read by either its transport or the poller, never by both. Only the transport handles EOF.
- At most `budgets.HEARTBEAT_CONNECTIONS` connections are read before the event loop polls its other sockets.
- No timer is scheduled while no data arrives.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from blumfeld.concurrency import budgets
from blumfeld.env.descriptor_set import DescriptorSet, read_into
from blumfeld.protocol.keys import ApiKey

if TYPE_CHECKING:
    from blumfeld.broker.network.connection import Connection

POLL_DELAY_S: Final = 0.05
"""The delay between polls. Heartbeats are cheaper in batches because the CPU caches stay warm."""
REQUIRED_HEARTBEATS: Final = 3
"""The number of consecutive heartbeats after which a connection is handed back to the heartbeat poller.

By default, Kafka consumers send a heartbeat every 3 s and commit offsets every 5 s.
"""

HEARTBEATS: Final = frozenset(
    (ApiKey.HEARTBEAT, ApiKey.CONSUMER_GROUP_HEARTBEAT, ApiKey.SHARE_GROUP_HEARTBEAT, ApiKey.STREAMS_GROUP_HEARTBEAT)
)
REBALANCING: Final = frozenset((ApiKey.JOIN_GROUP, ApiKey.SYNC_GROUP))


class HeartbeatPoller:
    """A poller that reads the connections of group members in batches, to reduce the cost of heartbeats."""

    def __init__(self, descriptors: DescriptorSet) -> None:
        self._descriptors = descriptors
        self._loop = asyncio.get_running_loop()
        self._connections: dict[int, Connection] = {}
        self._only_heartbeats = True  # the last poll found only heartbeats
        self._poll_timer: asyncio.TimerHandle | None = None
        descriptors.watch(self._poll)

    def __len__(self) -> int:
        return len(self._connections)

    def on_request(self, connection: Connection, key: int) -> None:
        """Move a connection into or out of the heartbeat poller, depending on the API key of a received request."""
        if key in HEARTBEATS:
            connection.heartbeats_required = max(connection.heartbeats_required - 1, 0)
            if connection.poller_descriptor < 0 and not connection.heartbeats_required:
                self._add(connection)
        elif key in REBALANCING:
            self._only_heartbeats = False
            if connection.poller_descriptor < 0:
                self._add(connection)
        elif connection.poller_descriptor >= 0:
            self._only_heartbeats = False
            connection.heartbeats_required = REQUIRED_HEARTBEATS
            connection.resume_own_reading()
        elif connection.heartbeats_required:
            connection.heartbeats_required = REQUIRED_HEARTBEATS

    def remove(self, connection: Connection) -> None:
        """Remove a connection from the poller, and close the poller's duplicate of the socket's file descriptor."""
        descriptor, connection.poller_descriptor = connection.poller_descriptor, -1
        del self._connections[descriptor]
        self._descriptors.remove(descriptor)

    def close(self) -> None:
        """Stop polling, and let each connection read through its own transport again."""
        if self._poll_timer is not None:
            self._poll_timer.cancel()
        for connection in list(self._connections.values()):
            connection.resume_own_reading()
        self._descriptors.close()

    def _add(self, connection: Connection) -> None:
        descriptor = connection.detach_socket()
        if descriptor >= 0:
            self._connections[descriptor] = connection
            connection.poller_descriptor = descriptor
            try:
                self._descriptors.add(descriptor)
            except OSError:  # the system's epoll limit was reached
                connection.resume_own_reading()

    def _poll(self) -> None:
        ready = self._descriptors.ready(budgets.HEARTBEAT_CONNECTIONS)
        if not ready:
            self._poll_timer = None
            self._descriptors.watch(self._poll)
            return
        self._descriptors.unwatch()
        self._only_heartbeats = len(ready) < budgets.HEARTBEAT_CONNECTIONS
        try:
            for descriptor in ready:
                connection = self._connections.get(descriptor)
                if connection is None:
                    continue
                if connection.closing:
                    self.remove(connection)
                    continue
                try:
                    size = read_into(descriptor, (connection.get_buffer(-1),))
                except BlockingIOError:
                    continue
                except OSError:
                    size = 0
                if size:
                    connection.buffer_updated(size)
                else:
                    connection.resume_own_reading()
        finally:
            if self._only_heartbeats:
                # Poll once more to clear the drained sockets from epoll's ready list, which keeps arrival order.
                self._descriptors.ready(budgets.HEARTBEAT_CONNECTIONS)
            self._poll_timer = self._loop.call_later(POLL_DELAY_S if self._only_heartbeats else 0, self._poll)
