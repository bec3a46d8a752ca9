"""A listening address and its connections: admission, limits, idle sweep, graceful stop.

Owns the set of open connections of one listener and the receive buffer that they share (a read and its handling are
one turn of the loop, so one buffer is enough). Knows no API. How many may connect, and how many bytes they may send at
once, is `connection_limits.py`'s business, since that counts over several listeners.

Limits (options): `socket.request.max.bytes`, `connections.max.idle.ms`, `socket.listen.backlog.size`,
`socket.receive.buffer.bytes`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from blumfeld.broker.dispatch import Dispatcher, Peer
from blumfeld.broker.network.connection import Connection
from blumfeld.broker.network.connection_limits import Admission
from blumfeld.broker.network.rate_limited_log import Complaints
from blumfeld.concurrency.scheduler import Turns
from blumfeld.concurrency.time_slicing import yield_to_loop
from blumfeld.env.descriptors import are_scarce
from blumfeld.env.net import SYSTEMS_CHOICE
from blumfeld.security.principal import ANONYMOUS

if TYPE_CHECKING:
    from blumfeld.broker.network.heartbeat_poller import Crowd
    from blumfeld.broker.network.tls_listener import Encryption
    from blumfeld.broker.network.tls_transport import Encrypted
    from blumfeld.config.sources import Config
    from blumfeld.env.environment import Env
    from blumfeld.env.net import Listener as Socket

RECEIVE_BUFFER_BYTES = 256 << 10
"""A few requests with batches of 64 KiB fit: fewer reads, and fewer requests that arrive in two pieces."""
WRITE_BUFFER_HIGH_BYTES = 1 << 20
IDLE_SWEEPS_PER_INTERVAL = 4
DRAIN_POLL_S = 0.01
CROWDED = 100
"""From so many connections on those of groups' members are read together."""
BACKLOG = 1024
"""Kafka's default of 50 is too little for one event loop, which accepts between other things: of a hundred clients that
come at once, some would wait a second until their system tries again."""
_BACKLOG_OPTION = "socket.listen.backlog.size"
_RECEIVE_BUFFER_OPTION = "socket.receive.buffer.bytes"
"""With TLS: where it is full, the client's system puts small TLS records together (docs/performance.md)."""


class Listener:
    """One listener of a node, serving what its dispatcher serves."""

    max_pipelined = 1000
    """Produce requests of one connection that may wait for replication at once."""

    def __init__(
        self,
        name: str,
        env: Env,
        config: Config,
        dispatcher: Dispatcher,
        on_closed: Callable[[int], None] | None = None,
        *,
        admission: Admission | None = None,
        connect: Callable[[Listener], Connection] = Connection,
        encryption: Encryption | None = None,
    ) -> None:
        """`on_closed` is told the id of every connection that ends. `admission`: what it shares with other listeners
        (default: limits of its own). `connect` makes what serves one that is accepted. `encryption`: of connections;
        None: they are plain."""
        self.name = name
        self.is_holding = False
        """Connections are taken and requests received, but none is started: the node is not ready to answer."""
        self.dispatcher = dispatcher
        self.complaints = Complaints(env.clock)
        self.max_frame_bytes = config.int("socket.request.max.bytes")
        self.receive_view = memoryview(bytearray(RECEIVE_BUFFER_BYTES))
        self.monotonic = env.clock.monotonic
        self.turns = Turns(env.clock.monotonic, env.threads.expect_much)
        self._env = env
        self._on_closed = on_closed
        self._connect = connect
        self._admission = admission if admission is not None else Admission(config)
        self.encryption = encryption
        self.budget = self._admission.budget
        self.crowd: Crowd | None = None
        self._has_descriptors = True  # for a crowd, which takes one more for each member
        given = config.is_given(_BACKLOG_OPTION)
        self._backlog = config.int(_BACKLOG_OPTION) if given else BACKLOG
        self._receive_buffer = SYSTEMS_CHOICE if encryption is None else config.int(_RECEIVE_BUFFER_OPTION)
        self._max_idle_s = config.int("connections.max.idle.ms") / 1000
        self._connections: dict[Connection, None] = {}  # in the order in which they came
        self._next_id = 0
        self._socket: Socket | None = None
        self._sweep: asyncio.TimerHandle | None = None

    @property
    def port(self) -> int:
        """The bound port."""
        assert self._socket is not None, "listener not started"
        return self._socket.port

    @property
    def connections(self) -> int:
        """How many connections are open."""
        return len(self._connections)

    @property
    def peers(self) -> list[Peer]:
        """Who is at their other ends, in the order in which they came."""
        return [connection.peer for connection in self._connections if connection.peer is not None]

    async def start(self, host: str, port: int) -> None:
        """Bind and accept. `port` 0 takes a free one. Raises OSError where the address can't be had."""
        make = self._connection if self.encryption is None else self.encryption.around(self, self._connection)
        self._socket = await self._env.network.listen(
            host, port, make, backlog=self._backlog, receive_buffer=self._receive_buffer
        )

    def _connection(self) -> Connection:
        return self._connect(self)

    def hold(self) -> None:
        """Start no requests until `serve`."""
        self.is_holding = True

    def serve(self) -> None:
        """Start what was held."""
        self.is_holding = False
        for connection in list(self._connections):
            connection.serve()

    async def stop(self, grace_s: float = 1.0) -> None:
        """Accept no more, give waiting requests `grace_s` seconds, then close everything."""
        if self._sweep is not None:
            self._sweep.cancel()
        if self._socket is not None:
            await self._socket.close()
        if self.encryption is not None:
            self.encryption.stop()
        await self._drain(grace_s)
        self._end_crowd()
        for connection in list(self._connections):
            connection.close()
        await yield_to_loop()

    async def _drain(self, grace_s: float) -> None:
        """Wait until no reply is owed, `grace_s` seconds at most."""
        for _ in range(int(grace_s / DRAIN_POLL_S)):
            if not any(connection.is_waiting for connection in self._connections):
                return
            await asyncio.sleep(DRAIN_POLL_S)

    def admit(self, connection: Connection, transport: asyncio.Transport) -> Peer | None:
        """Register a new connection, or None where a limit is reached."""
        transport.set_write_buffer_limits(high=WRITE_BUFFER_HIGH_BYTES)
        if not self.lets_in(connection, transport):
            return None
        if self._admission.rates is not None:
            connection.mute(self._admission.rates.wait_s(self.name, self.monotonic()))
        remote = transport.get_extra_info("peername") or ("", 0)
        local = transport.get_extra_info("sockname") or ("", 0)
        self._next_id += 1
        self._connections[connection] = None
        if len(self._connections) >= CROWDED and self.crowd is None and self._has_descriptors:
            self._expect_crowd(transport)
        if self._sweep is None and self._max_idle_s > 0:
            self._schedule_sweep()
        principal = transport.get_extra_info("principal", ANONYMOUS)
        return Peer(
            self._next_id,
            self.name,
            str(remote[0]),
            str(local[0]),
            int(local[1]),
            principal,
            connection.mute,
            port=int(remote[1]),
        )

    def _expect_crowd(self, transport: asyncio.Transport) -> None:
        if self.encryption is None and transport.get_extra_info("socket") is not None:
            from blumfeld.env.descriptor_set import descriptor_set

            descriptors = descriptor_set(asyncio.get_running_loop())
            if descriptors is not None:
                from blumfeld.broker.network.heartbeat_poller import Crowd

                self.crowd = Crowd(descriptors)

    def _disperse(self) -> bool:
        """Have members read alone again, for good: their second descriptors are wanted for connections. Whether there
        were any."""
        crowd = self.crowd
        if crowd is None or not len(crowd):
            return False
        self._has_descriptors = False
        crowd.close()
        self.crowd = None
        return True

    def _end_crowd(self) -> None:
        if self.crowd is not None:
            self.crowd.close()
            self.crowd = None

    def lets_in(self, connection: Connection | Encrypted, transport: asyncio.Transport) -> bool:
        """Count a connection, until `lets_out`; False where a limit is reached."""
        host = str((transport.get_extra_info("peername") or ("", 0))[0])
        socket = transport.get_extra_info("socket")
        if socket is not None and are_scarce(socket.fileno()) and not self._disperse():
            limit: str | None = "the limit of open files (ulimit -n)"
        else:
            rates = self._admission.rates
            is_new = transport.get_extra_info("principal") is None  # it is not one that was let in to shake hands
            if rates is not None and is_new and (broken := rates.broken_by(self.name, host, self.monotonic())):
                limit = broken
            else:
                limit = self._admission.admit(connection, self.name, host)
        if limit is not None:
            self.complaints.add("too many connections", "refusing connection from %s: %s reached", host, limit)
        return limit is None

    def lets_out(self, connection: Connection | Encrypted) -> None:
        """Count a connection no longer; fine where it was not let in."""
        self._admission.forget(connection)

    def forget(self, connection: Connection) -> None:
        """A connection ended."""
        self.lets_out(connection)
        if connection in self._connections:
            del self._connections[connection]
            if self.crowd is not None and 2 * len(self._connections) < CROWDED:
                self._end_crowd()
            if self._on_closed is not None and connection.peer is not None:
                self._on_closed(connection.peer.connection_id)

    def _schedule_sweep(self) -> None:
        delay_s = self._max_idle_s / IDLE_SWEEPS_PER_INTERVAL
        self._sweep = asyncio.get_running_loop().call_later(delay_s, self._close_idle)

    def _close_idle(self) -> None:
        self._sweep = None
        oldest = self.monotonic() - self._max_idle_s
        for connection in [c for c in self._connections if c.is_idle_since(oldest)]:
            connection.abort()  # a close would wait for replies to be taken
        if self._connections:
            self._schedule_sweep()
