"""Members of groups are read together, a few in each turn of the loop.

A thousand members say every few seconds that they are there, or all join at once. If the event loop read their sockets
as it does all others, it would be woken for every single heartbeat, and a record would wait until a thousand sockets
were read. So a connection that sends what members send comes in here: its transport reads no more, and we do.

Owns which connections these are, and when they are looked at: in the moment in which something arrives, but not again
for `REST_S` when there were heartbeats only, and for a little longer each time, up to `LONGEST_REST_S`, while these say
nothing new. What else members send (commits, above all) takes its connection out of here, until it has sent `IN_A_ROW`
heartbeats with nothing between them: who commits every few seconds, or fetches by the same connection, waits once.

Invariants
- A connection is read by its transport or by us, never by both; the end of one is its transport's to notice.
- No more than `AT_ONCE` are read before the loop looks at all other sockets.
- While nothing arrives, nothing is scheduled.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from blumfeld.env.descriptor_set import DescriptorSet, read_into
from blumfeld.protocol.keys import ApiKey

if TYPE_CHECKING:
    from blumfeld.broker.network.connection import Connection

REST_S: Final = 0.05
LONGEST_REST_S: Final = 0.1
"""Heartbeats cost less together: while we rest, the processor's caches are others'."""
REST_GROWS_BY_S: Final = 0.01
IN_A_ROW: Final = 3
"""Clients of Apache Kafka commit every 5 s, and send heartbeats every 3 s."""
AT_ONCE: Final = 16
"""Heartbeats of so many are less than a millisecond's work."""

HEARTBEATS: Final = frozenset(
    (ApiKey.HEARTBEAT, ApiKey.CONSUMER_GROUP_HEARTBEAT, ApiKey.SHARE_GROUP_HEARTBEAT, ApiKey.STREAMS_GROUP_HEARTBEAT)
)
REBALANCING: Final = frozenset((ApiKey.JOIN_GROUP, ApiKey.SYNC_GROUP))


class Crowd:
    """The members' connections of one listener."""

    def __init__(self, descriptors: DescriptorSet, monotonic: Callable[[], float], receive_view: memoryview) -> None:
        """`receive_view`: what the listener's connections are read into."""
        self._descriptors = descriptors
        self._receive_into = (receive_view,)
        self._monotonic = monotonic
        self._loop = asyncio.get_running_loop()
        self._connections: dict[int, Connection] = {}
        self._is_calm = True  # only heartbeats came since the last look
        self._rest_s = REST_S
        self._next_look: asyncio.TimerHandle | None = None
        descriptors.wait(self._look)

    def __len__(self) -> int:
        return len(self._connections)

    def asks(self, connection: Connection, key: int) -> bool:
        """A connection's next request is one of these, not its last heartbeat once more. Whether it is a heartbeat."""
        if key != ApiKey.HEARTBEAT:  # which says nothing but that somebody is there
            self._rest_s = REST_S
        if key in HEARTBEATS:
            connection.heartbeats_awaited = max(connection.heartbeats_awaited - 1, 0)
            if connection.seat < 0 and not connection.heartbeats_awaited:
                self._take_in(connection)
            return True
        if key in REBALANCING:
            self._is_calm = False
            if connection.seat < 0:
                self._take_in(connection)
        elif connection.seat >= 0:
            self._is_calm = False
            connection.heartbeats_awaited = IN_A_ROW
            connection.read_for_itself()
        elif connection.heartbeats_awaited:
            connection.heartbeats_awaited = IN_A_ROW
        return False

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
        ready = self._descriptors.ready(AT_ONCE)
        if not ready:
            self._next_look = None
            self._descriptors.wait(self._look)
            return
        self._descriptors.rest()
        self._is_calm = len(ready) < AT_ONCE
        self._rest_s = min(self._rest_s + REST_GROWS_BY_S, LONGEST_REST_S)
        try:
            now = self._monotonic()
            for seat in ready:
                connection = self._connections.get(seat)
                if connection is None:
                    continue
                if connection.closing:
                    self.leave(connection)
                    continue
                begins = connection.heartbeat is not None
                try:
                    size = read_into(seat, self._receive_into if begins else (connection.get_buffer(-1),))
                except BlockingIOError:
                    continue
                except OSError:
                    size = 0
                if size:
                    connection.heard(size, now)
                else:
                    connection.read_for_itself()
        finally:
            if self._is_calm:
                # Those that were read stay in line until they are looked at again: then who comes next is served next.
                self._descriptors.ready(AT_ONCE)
            self._next_look = self._loop.call_later(self._rest_s if self._is_calm else 0, self._look)
