"""A listener: accept connections, apply limits, close idle connections and shut down gracefully.

All connections of a listener share one receive buffer, which is safe because each read is consumed before the next
begins. Limits that span listeners are in `connection_limits.py`.

Apache Kafka accepts both IP families on a wildcard address. Here `0.0.0.0` and `[::]` add only the other family's
loopback address, so that `localhost` always works and no further external address is exposed.

The default listener on 127.0.0.1 adds `::1` too. It treats both ends of such a connection as 127.0.0.1, so the
advertised address and a client's host do not depend on which address of `localhost` the client tried first.

The listener uses `socket.request.max.bytes`, `connections.max.idle.ms`, `socket.listen.backlog.size` and
`socket.receive.buffer.bytes`.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import asyncio
import errno
import logging
from collections.abc import Callable
from typing import TYPE_CHECKING

from blumfeld.broker.dispatch import Dispatcher
from blumfeld.broker.network.connection import Connection
from blumfeld.broker.network.connection_limits import ConnectionLimits
from blumfeld.broker.network.rate_limited_log import RateLimitedLog
from blumfeld.broker.request_types import Peer
from blumfeld.concurrency.scheduler import Scheduler
from blumfeld.concurrency.time_slicing import yield_to_loop
from blumfeld.env.descriptors import is_reserved_descriptor
from blumfeld.env.net import SYSTEM_DEFAULT
from blumfeld.security.principal import ANONYMOUS

if TYPE_CHECKING:
    from blumfeld.broker.network.heartbeat_poller import HeartbeatPoller
    from blumfeld.broker.network.tls_listener import TlsListener
    from blumfeld.broker.network.tls_transport import TlsTransport
    from blumfeld.config.kafka_config import Config
    from blumfeld.env.environment import Env
    from blumfeld.env.net import Listener as Socket

_log = logging.getLogger("blumfeld")

_ANY_IPV4 = "0.0.0.0"  # noqa: S104  the configuration asks for it
_IPV4_LOOPBACK = "127.0.0.1"
_IPV6_LOOPBACK = "::1"
RECEIVE_BUFFER_BYTES = 256 << 10
"""The size of the shared receive buffer. It fits several 64 KiB batches, which reduces reads and split frames."""
WRITE_BUFFER_HIGH_BYTES = 1 << 20
MAX_PIPELINED = 1000
"""The maximum number of Produce requests per connection that can wait for replication at once."""
IDLE_SWEEPS_PER_INTERVAL = 4
DRAIN_POLL_S = 0.01
POLLER_MIN_CONNECTIONS = 100
"""The connection count at which the heartbeat poller starts. A TLS listener has no poller."""
BACKLOG = 1024
"""The default listen backlog.

Kafka's default of 50 is too small for an event loop that accepts connections between other work. If a hundred clients
connected at once, some would wait a second for a TCP retransmission.
"""
_BACKLOG_OPTION = "socket.listen.backlog.size"
_RECEIVE_BUFFER_OPTION = "socket.receive.buffer.bytes"
"""The property that sets the socket receive buffer size, which is applied only to TLS listeners.

With TLS, a full receive buffer makes the client's kernel combine small TLS records. Do not set it below 100 KiB:
loopback packets can have 64 KiB, so a smaller TCP window may reopen only at the client's next window probe, after 0.2
s.
"""


def _other_loopback(host: str) -> str | None:
    """Return the other IP family's loopback address if `host` is 127.0.0.1 or one family's wildcard, or else None."""
    if ":" in host and not host.strip("0:"):
        return _IPV4_LOOPBACK
    return _IPV6_LOOPBACK if host in (_ANY_IPV4, _IPV4_LOOPBACK) else None


class Listener:
    """One listener of a node, which passes its connections' requests to a dispatcher."""

    def __init__(
        self,
        name: str,
        env: Env,
        config: Config,
        dispatcher: Dispatcher,
        on_closed: Callable[[int], None] | None = None,
        *,
        admission: ConnectionLimits | None = None,
        connect: Callable[[Listener], Connection] = Connection,
        encryption: TlsListener | None = None,
    ) -> None:
        """Create a listener that is not yet bound.

        Args:
            on_closed: A callback that receives the ID of each closed connection.
            admission: The connection limits shared with other listeners. By default the listener has its own.
            connect: A factory for the protocol object of each accepted connection.
            encryption: The TLS state, or None for plaintext.
        """
        self.name = name
        self.is_holding = False
        """True while the node is not ready.

        During that time, the listener accepts connections and queues their requests without starting them.
        """
        self.dispatcher = dispatcher
        self.warnings = RateLimitedLog(env.clock)
        self.max_frame_bytes = config.int("socket.request.max.bytes")
        self.max_pipelined = MAX_PIPELINED
        self.receive_buffer = bytearray(RECEIVE_BUFFER_BYTES)
        self.receive_view = memoryview(self.receive_buffer)
        self.monotonic = env.clock.monotonic
        self.scheduler = Scheduler(env.clock.monotonic, env.threads.tune_for_load)
        self._env = env
        self._on_closed = on_closed
        self._connect = connect
        self._admission = admission if admission is not None else ConnectionLimits(config)
        self.encryption = encryption
        self.budget = self._admission.budget
        self.heartbeat_poller: HeartbeatPoller | None = None
        self._has_descriptors = True  # the poller needs one extra descriptor per connection
        given = config.is_given(_BACKLOG_OPTION)
        self._backlog = config.int(_BACKLOG_OPTION) if given else BACKLOG
        self._receive_buffer = SYSTEM_DEFAULT if encryption is None else config.int(_RECEIVE_BUFFER_OPTION)
        self._max_idle_s = config.int("connections.max.idle.ms") / 1000
        self._connections: dict[Connection, None] = {}  # in order of arrival
        self._next_id = 0
        self._socket: Socket | None = None
        self._other_loopback: Socket | None = None
        self._wants_other_loopback = False
        self._sweep: asyncio.TimerHandle | None = None

    @property
    def host(self) -> str:
        """The bound host."""
        assert self._socket is not None, "listener not started"
        return self._socket.host

    @property
    def port(self) -> int:
        """The bound port."""
        assert self._socket is not None, "listener not started"
        return self._socket.port

    @property
    def connections(self) -> int:
        """The number of open connections."""
        return len(self._connections)

    @property
    def last_connection_id(self) -> int:
        """The ID of the newest connection. Every later connection gets a higher ID."""
        return self._next_id

    @property
    def peers(self) -> list[Peer]:
        """The peers of the open connections, in order of arrival."""
        return [connection.peer for connection in self._connections if connection.peer is not None]

    async def start(self, host: str, port: int) -> None:
        """Bind the listener and start accepting connections. Raise OSError if binding fails."""
        # An empty host with port 0 binds only IPv4. Name that address, so that a restart binds the same one.
        self._socket = await self._bind(host if host or port else _ANY_IPV4, port)
        await self._update_other_loopback()

    async def accept_other_loopback(self, is_wanted: bool, *, is_default: bool = False) -> None:
        """Start or stop accepting connections on the loopback address of the IP family that the listener does not bind.

        The choice affects only a wildcard listener or, with `is_default`, one on 127.0.0.1. It lasts across restarts.
        A failure to bind is only logged.
        """
        self._wants_other_loopback = is_wanted and (is_default or self.host != _IPV4_LOOPBACK)
        await self._update_other_loopback()

    async def _update_other_loopback(self) -> None:
        address = _other_loopback(self.host)
        if not self._wants_other_loopback:
            await self._close_other_loopback()
        elif address is not None and self._other_loopback is None:
            try:
                self._other_loopback = await self._bind(address, self.port)
            except OSError as error:
                _log.log(
                    logging.WARNING if error.errno == errno.EADDRINUSE else logging.DEBUG,  # IPv6 is often disabled
                    "The listener %s cannot also accept connections on %s port %d: %s. Clients that resolve localhost "
                    "to that address must use another host name",
                    self.name,
                    address,
                    self.port,
                    error,
                )

    async def _close_other_loopback(self) -> None:
        socket, self._other_loopback = self._other_loopback, None
        if socket is not None:
            await socket.close()

    async def _bind(self, host: str, port: int) -> Socket:
        make = self._connection if self.encryption is None else self.encryption.protocol_factory(self, self._connection)
        return await self._env.network.listen(
            host, port, make, backlog=self._backlog, receive_buffer=self._receive_buffer
        )

    def _connection(self) -> Connection:
        return self._connect(self)

    def hold(self) -> None:
        """Queue incoming requests, and do not start them until `serve` is called."""
        self.is_holding = True

    def serve(self) -> None:
        """Start processing requests, including those that were queued since `hold` was called."""
        self.is_holding = False
        for connection in list(self._connections):
            connection.serve()

    async def stop(self, grace_s: float = 1.0) -> None:
        """Stop accepting connections, wait up to `grace_s` seconds for pending requests, and close all connections."""
        if self._sweep is not None:
            self._sweep.cancel()
        if self._socket is not None:
            await self._socket.close()
        await self._close_other_loopback()
        if self.encryption is not None:
            self.encryption.stop()
        await self._drain(grace_s)
        self._stop_poller()
        for connection in list(self._connections):
            connection.close()
        await yield_to_loop()

    async def _drain(self, grace_s: float) -> None:
        """Wait up to `grace_s` seconds until no request is pending."""
        for _ in range(int(grace_s / DRAIN_POLL_S)):
            if not any(connection.is_waiting for connection in self._connections):
                return
            await asyncio.sleep(DRAIN_POLL_S)

    def admit(self, connection: Connection, transport: asyncio.Transport) -> Peer | None:
        """Register a new connection and return its peer, or return None if a limit rejects it."""
        transport.set_write_buffer_limits(high=WRITE_BUFFER_HIGH_BYTES)
        if not self.acquire_slot(connection, transport):
            return None
        if self._admission.rates is not None:
            connection.mute(self._admission.rates.wait_s(self.name, self.monotonic()))
        remote = transport.get_extra_info("peername") or ("", 0)
        local = transport.get_extra_info("sockname") or ("", 0)
        self._next_id += 1
        self._connections[connection] = None
        if len(self._connections) >= POLLER_MIN_CONNECTIONS and self.heartbeat_poller is None and self._has_descriptors:
            self._start_poller(transport)
        if self._sweep is None and self._max_idle_s > 0:
            self._schedule_sweep()
        principal = transport.get_extra_info("principal", ANONYMOUS)
        return Peer(
            self._next_id,
            self.name,
            self._reported_host(str(remote[0])),
            self._reported_host(str(local[0])),
            int(local[1]),
            principal,
            connection.mute,
            port=int(remote[1]),
        )

    def _reported_host(self, address: str) -> str:
        """Return the address under which the broker knows one end of a connection."""
        is_alias = address == _IPV6_LOOPBACK and self._socket is not None and self._socket.host == _IPV4_LOOPBACK
        return _IPV4_LOOPBACK if is_alias else address

    def _start_poller(self, transport: asyncio.Transport) -> None:
        if self.encryption is None and transport.get_extra_info("socket") is not None:
            from blumfeld.env.descriptor_set import create_descriptor_set

            descriptors = create_descriptor_set(asyncio.get_running_loop())
            if descriptors is not None:
                from blumfeld.broker.network.heartbeat_poller import HeartbeatPoller

                self.heartbeat_poller = HeartbeatPoller(descriptors)

    def _disable_poller(self) -> bool:
        """Disable the heartbeat poller permanently, which frees its file descriptors. Return whether any were freed."""
        heartbeat_poller = self.heartbeat_poller
        if heartbeat_poller is None or not len(heartbeat_poller):
            return False
        self._has_descriptors = False
        heartbeat_poller.close()
        self.heartbeat_poller = None
        return True

    def _stop_poller(self) -> None:
        if self.heartbeat_poller is not None:
            self.heartbeat_poller.close()
            self.heartbeat_poller = None

    def acquire_slot(self, connection: Connection | TlsTransport, transport: asyncio.Transport) -> bool:
        """Count a connection against the connection limits.

        Return False if a limit rejects the connection. An accepted connection counts until `release_slot` is called.
        """
        host = self._reported_host(str((transport.get_extra_info("peername") or ("", 0))[0]))
        socket = transport.get_extra_info("socket")
        if socket is not None and is_reserved_descriptor(socket.fileno()) and not self._disable_poller():
            limit: str | None = "the open file limit (ulimit -n)"
        else:
            rates = self._admission.rates
            # a TLS connection was rate-checked before its handshake
            is_new = transport.get_extra_info("principal") is None
            if rates is not None and is_new and (exceeded := rates.exceeded_limit(self.name, host, self.monotonic())):
                limit = exceeded
            else:
                limit = self._admission.admit(connection, self.name, host)
        if limit is not None:
            self.warnings.add("too many connections", "Rejecting connection from %s: %s reached", host, limit)
        return limit is None

    def release_slot(self, connection: Connection | TlsTransport) -> None:
        """Stop counting a connection against the limits. Do nothing if it was not admitted."""
        self._admission.remove(connection)

    def remove_connection(self, connection: Connection) -> None:
        """Unregister a closed connection."""
        self.release_slot(connection)
        if connection in self._connections:
            del self._connections[connection]
            if self.heartbeat_poller is not None and 2 * len(self._connections) < POLLER_MIN_CONNECTIONS:
                self._stop_poller()
            if self._on_closed is not None and connection.peer is not None:
                self._on_closed(connection.peer.connection_id)

    def _schedule_sweep(self) -> None:
        delay_s = self._max_idle_s / IDLE_SWEEPS_PER_INTERVAL
        self._sweep = asyncio.get_running_loop().call_later(delay_s, self._close_idle)

    def _close_idle(self) -> None:
        self._sweep = None
        oldest = self.monotonic() - self._max_idle_s
        for connection in [c for c in self._connections if c.is_idle_since(oldest)]:
            connection.abort()  # close() would wait for the client to read its responses
        if self._connections:
            self._schedule_sweep()
