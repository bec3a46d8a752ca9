"""A connection from this node to another one, or from a tool to a broker: the client side of the protocol.

Owns one connection: opened when first needed, ApiVersions negotiated before anything else is sent, requests pipelined
and matched to answers by correlation id, each with a deadline.

Must never know what a request means, nor who leads what: it reports how a conversation failed and leaves the
conclusions to others. In particular it tells *refused* (nobody listens there: evidence that the process is dead) from
*unreachable*, *timed out* and *closed* (which prove nothing).

Failures
    LinkError
    ├── Unreachable          no connection could be made in time
    │   └── Refused          the host answered: nobody listens on that port
    ├── Closed               the connection broke while the request was in flight, or the link was closed
    ├── TimedOut             connected, but no answer in time; the connection is closed, as its answers are now late
    ├── HandshakeFailed      connected, but without TLS, or one of us does not trust the other's certificate
    ├── LoginFailed          connected, but not let in
    └── UnsupportedByPeer    connected, but the other node knows no version of the request that we know

Invariants
- A request is written at most once; whether it was carried out is unknown after `Closed` and `TimedOut`.
- The first request on a connection is ApiVersions; no other leaves before its answer, nor before we have logged in,
  where that is needed. Where a login holds for a time, it is made anew before that is over (KIP-368).
- A request's version is the highest that both sides know, never above the caller's ceiling.
- When the connection ends, every request in flight fails; none is left waiting.
- Who was not let in tries again only after a pause, which grows: until then every request fails for the same reason.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from blumfeld.concurrency.backoff import Backoff
from blumfeld.protocol.errors import ProtocolError
from blumfeld.rpc.connection import Conversation
from blumfeld.rpc.errors import (
    Closed,
    HandshakeFailed,
    LinkError,
    LoginFailed,
    Refused,
    TimedOut,
    Unreachable,
    UnsupportedByPeer,
)
from blumfeld.security.access import OPEN

if TYPE_CHECKING:
    from blumfeld.env.environment import Env
    from blumfeld.protocol.schema import Request
    from blumfeld.security.access import GivesAccess
    from blumfeld.security.sasl.exchange import ClientLogin

__all__ = [
    "Closed",
    "HandshakeFailed",
    "Link",
    "LinkError",
    "LoginFailed",
    "Refused",
    "TimedOut",
    "Unreachable",
    "UnsupportedByPeer",
    "probe",
]

REQUEST_TIMEOUT_MS = 30_000.0
CONNECT_TIMEOUT_MS = 5_000.0
PROBE_TIMEOUT_MS = 250.0
FIRST_PAUSE_S, LAST_PAUSE_S = 0.1, 5.0
"""After a handshake or a login that failed."""
PART_OF_LOGIN = 0.85
"""After this part of its time a login is made anew, as by Apache Kafka's clients."""
NOT_CONNECTED = (OSError, ValueError, OverflowError)
"""How connecting fails: TimeoutError is an OSError; the others say that a node registered with what is no address."""


class Link:
    """One connection to one address, made again whenever it is needed and broken.

    Args:
        env: the network and the clock.
        host, port: where the other node listens.
        client_id: goes into each request header.
        request_timeout_ms: the deadline of a request, unless `send` is told another.
        connect_timeout_ms: how long connecting and negotiating may take.
        on_lost: called once for each established connection that ends, other than by `close()`.
        access: what it takes to be let in there.
    """

    def __init__(
        self,
        env: Env,
        host: str,
        port: int,
        *,
        client_id: str = "",
        request_timeout_ms: float = REQUEST_TIMEOUT_MS,
        connect_timeout_ms: float = CONNECT_TIMEOUT_MS,
        on_lost: Callable[[Link], None] | None = None,
        access: GivesAccess = OPEN,
    ) -> None:
        self.host = host
        self.port = port
        self._env = env
        self._client_id = client_id
        self._request_timeout_ms = request_timeout_ms
        self._connect_timeout_ms = connect_timeout_ms
        self._on_lost = on_lost
        self._access = access
        self._refusal: HandshakeFailed | LoginFailed | None = None
        self._backoff = Backoff(FIRST_PAUSE_S, LAST_PAUSE_S)
        self._paused_until = 0.0
        self._logs_in_at: float | None = None  # anew
        self._conversation: Conversation | None = None
        self._connecting: asyncio.Task[Conversation] | None = None

    def __repr__(self) -> str:
        return f"Link({self.host}:{self.port}, {'connected' if self.connected else 'not connected'})"

    @property
    def connected(self) -> bool:
        """Whether there is a negotiated connection now."""
        return self._conversation is not None

    @property
    def _ready(self) -> Conversation | None:
        """The connection, if there is one and its login need not be made anew."""
        if self._logs_in_at is not None and self._env.clock.monotonic() >= self._logs_in_at:
            return None
        return self._conversation

    async def send(self, request: Request, *, timeout_ms: float | None = None, max_version: int | None = None) -> Any:
        """Send `request` and return the decoded answer, an instance of `type(request).RESPONSE`.

        Connects first where there is no connection; a failed connect is reported, not retried.

        Raises:
            LinkError: see the tree above.
            ProtocolError: the answer could not be decoded (the connection is closed).
        """
        conversation = self._ready or await self._connect()
        timeout_s = (self._request_timeout_ms if timeout_ms is None else timeout_ms) / 1000
        return await conversation.ask(request, conversation.version_of(type(request), max_version), timeout_s)

    async def tell(self, request: Request) -> None:
        """Send a `request` that has no answer (Produce with acks=0); returns when the other node has handled it: when
        what was sent behind it is answered.

        Raises LinkError: `Closed` may be how the other node refuses what it cannot answer.
        """
        conversation = self._ready or await self._connect()
        conversation.tell(request, conversation.version_of(type(request)))
        await conversation.negotiate(self._request_timeout_ms / 1000)

    async def version_for(self, request_class: type[Request], max_version: int | None = None) -> int:
        """The version that a request of this class would be sent with; connects first if need be."""
        conversation = self._conversation or await self._connect()
        return conversation.version_of(request_class, max_version)

    async def connect(self) -> None:
        """Have a negotiated connection. Raises LinkError."""
        if self._conversation is None:
            await self._connect()

    def close(self) -> None:
        """Close the connection; requests in flight fail with `Closed`. The link may be used again."""
        if self._connecting is not None:
            self._connecting.cancel()
            self._connecting = None
        conversation, self._conversation = self._conversation, None
        if conversation is not None:
            conversation.close()

    async def _connect(self) -> Conversation:
        """Connect and negotiate, or log in anew, once for all who ask meanwhile."""
        if self._connecting is None:
            self._connecting = asyncio.get_running_loop().create_task(self._open())
            self._connecting.add_done_callback(self._connected)
        try:
            return await asyncio.shield(self._connecting)
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is not None and task.cancelling():
                raise
            raise Closed(f"the link to {self.host}:{self.port} was closed while it connected") from None

    def _connected(self, task: asyncio.Task[Conversation]) -> None:
        if self._connecting is task:
            self._connecting = None
        if not task.cancelled():
            task.exception()  # whoever asked has been told; nobody may be left to ask

    async def _open(self) -> Conversation:
        """A connection, unless the last one was refused just now."""
        now = self._env.clock.monotonic
        if self._refusal is not None and now() < self._paused_until:
            raise type(self._refusal)(str(self._refusal))
        try:
            conversation = await self._converse()
        except (HandshakeFailed, LoginFailed) as refusal:
            self._refusal = refusal.with_traceback(None)
            self._paused_until = now() + self._backoff.next_delay_s()
            self._access.refused(str(refusal))
            raise
        self._refusal = None
        self._backoff.reset()
        return conversation

    async def _converse(self) -> Conversation:
        timeout_s = self._connect_timeout_ms / 1000
        name = f"{self.host}:{self.port}"
        deadline = self._env.clock.monotonic() + timeout_s
        try:
            access = self._access.now()
        except ValueError as error:
            raise LoginFailed(f"{name}: {error}") from error
        standing = self._conversation
        if standing is not None:
            try:
                await self._log_in(standing, access.login, deadline)
                return standing
            except (LinkError, ProtocolError):  # the next connection may do better
                standing.close()
        try:
            _, conversation = await self._env.network.connect(
                self.host,
                self.port,
                lambda: Conversation(name, self._client_id, self._ended),
                timeout_s,
                tls=access.tls,
            )
        except ConnectionRefusedError as error:
            raise Refused(f"{name}: nobody listens") from error
        except NOT_CONNECTED as error:
            if access.tls is not None:
                self._look_for_mistrust(name, error)
            raise Unreachable(f"{name}: {error}") from error
        try:
            await conversation.negotiate(max(deadline - self._env.clock.monotonic(), 0.001))
            await self._log_in(conversation, access.login, deadline)
        except BaseException as error:
            conversation.close()
            if access.tls is not None:
                self._look_for_mistrust(name, error.__cause__)  # with TLS 1.3 a server says so only now
            raise
        if conversation.is_over:  # it ended in the turn in which the last answer came: so it is after a stall
            raise Closed(f"{name}: the connection broke as it was made")
        self._conversation = conversation
        return conversation

    def _look_for_mistrust(self, name: str, error: BaseException | None) -> None:
        """Raise HandshakeFailed where that is why there is no connection."""
        if error is not None:
            from blumfeld.security.tls.failures import server_failure

            why = server_failure(error, self.host)
            if why is not None:
                raise HandshakeFailed(f"{name}: {why}") from error

    async def _log_in(self, conversation: Conversation, login: ClientLogin | None, deadline: float) -> None:
        self._logs_in_at = None
        if login is not None:
            now = self._env.clock.monotonic
            lifetime_ms = await conversation.log_in(login, max(deadline - now(), 0.001))
            if lifetime_ms > 0:
                self._logs_in_at = now() + lifetime_ms / 1000 * PART_OF_LOGIN

    def _ended(self, conversation: Conversation) -> None:
        if self._conversation is conversation:
            self._conversation = None
            if self._on_lost is not None:
                self._on_lost(self)


async def probe(env: Env, host: str, port: int, *, timeout_ms: float = PROBE_TIMEOUT_MS) -> LinkError | None:
    """Try to open a bare connection: None when somebody listens, otherwise what went wrong (`Refused` is evidence)."""
    try:
        transport, _ = await env.network.connect(host, port, asyncio.Protocol, timeout_ms / 1000)
    except ConnectionRefusedError:
        return Refused(f"{host}:{port}: nobody listens")
    except NOT_CONNECTED as error:
        return Unreachable(f"{host}:{port}: {error}")
    transport.abort()
    return None
