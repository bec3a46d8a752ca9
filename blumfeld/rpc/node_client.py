"""A Kafka protocol client for one node, used between nodes and by tools.

The client connects on first use, negotiates API versions, and pipelines requests, each with a timeout. It reports how a
request failed and leaves retries to the caller. Only `Refused` is evidence that the other process is dead.

    NodeConnectionError
    ├── Unreachable          no connection could be established
    │   └── Refused          nothing listens on the port
    ├── Closed               the connection was lost or closed with the request in flight
    ├── TimedOut             no response in time; the connection is then closed
    ├── HandshakeFailed      the TLS handshake failed
    ├── LoginFailed          SASL authentication failed
    └── UnsupportedByPeer    the two sides have no version of the request in common

Invariants:
- A request is sent at most once. After `Closed` or `TimedOut`, it may or may not have been applied.
- ApiVersions and any SASL authentication complete before other requests are sent. Once `REAUTHENTICATION_FRACTION` of a
  SASL session's lifetime has passed, the next request triggers re-authentication (KIP-368).
- A request uses the highest version that both sides support, up to the caller's maximum.
- When the connection closes, every in-flight request fails.
- A failed TLS handshake or authentication is retried with exponential backoff. During the backoff, requests fail with
  the error of the last attempt.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from blumfeld.concurrency.backoff import Backoff
from blumfeld.env.shielding import shield
from blumfeld.protocol.errors import ProtocolError
from blumfeld.rpc.connection import ClientConnection
from blumfeld.rpc.errors import (
    Closed,
    HandshakeFailed,
    LoginFailed,
    NodeConnectionError,
    Refused,
    TimedOut,
    Unreachable,
    UnsupportedByPeer,
)
from blumfeld.security.client_security import PLAINTEXT_SECURITY

if TYPE_CHECKING:
    from blumfeld.env.environment import Env
    from blumfeld.protocol.schema import R, Request
    from blumfeld.security.client_security import ClientSecurityProvider
    from blumfeld.security.sasl.exchange import ClientLogin

__all__ = [
    "Closed",
    "HandshakeFailed",
    "LoginFailed",
    "NodeClient",
    "NodeConnectionError",
    "Refused",
    "TimedOut",
    "Unreachable",
    "UnsupportedByPeer",
    "probe",
]

REQUEST_TIMEOUT_MS = 30_000.0
CONNECT_TIMEOUT_MS = 5_000.0
LOGIN_TIMEOUT_MS = 30_000.0
"""The default `socket.connection.setup.timeout.max.ms` of Apache Kafka's clients."""
PROBE_TIMEOUT_MS = 250.0
INITIAL_BACKOFF_S, MAX_BACKOFF_S = 0.1, 5.0
"""The backoff range after a failed TLS handshake or authentication."""
REAUTHENTICATION_FRACTION = 0.85
"""The fraction of a SASL session's lifetime after which it is renewed, as in Apache Kafka's clients."""
CONNECT_ERRORS = (OSError, ValueError, OverflowError)
"""The exception types that a failed connection attempt can raise.

ValueError and OverflowError mean that the host or port is invalid.
"""


class NodeClient:
    """A client for one address that reconnects on demand.

    Args:
        env: The environment that provides the network and the clock.
        host: The other node's host.
        port: The other node's port.
        client_id: The client ID for request headers.
        request_timeout_ms: The default request timeout.
        connect_timeout_ms: The time allowed for connecting, negotiating versions and authenticating.
        login_timeout_ms: The time allowed for all of these steps if the node keeps responding. With it,
            `connect_timeout_ms` applies to opening the connection, and then again to the node's first response.
        on_lost: A callback for each established connection that ends other than through `close()`.
        on_connected: A callback for each established connection, before it carries a caller's request.
        access: The TLS and SASL settings.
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
        login_timeout_ms: float | None = None,
        on_lost: Callable[[NodeClient], None] | None = None,
        on_connected: Callable[[], None] | None = None,
        access: ClientSecurityProvider = PLAINTEXT_SECURITY,
    ) -> None:
        self.host = host
        self.port = port
        self._env = env
        self._client_id = client_id
        self._request_timeout_ms = request_timeout_ms
        self._connect_timeout_ms = connect_timeout_ms
        self._login_timeout_ms = login_timeout_ms
        self._on_lost = on_lost
        self._on_connected = on_connected
        self._access = access
        self._authentication_error: HandshakeFailed | LoginFailed | None = None
        self._backoff = Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S)
        self._retry_at = 0.0
        self._reauthenticate_at: float | None = None  # the time of the next re-authentication
        self._connection: ClientConnection | None = None
        self._connecting: asyncio.Task[ClientConnection] | None = None

    def __repr__(self) -> str:
        return f"NodeClient({self.host}:{self.port}, {'connected' if self.connected else 'not connected'})"

    @property
    def connected(self) -> bool:
        """True if a connection is established and its API versions are negotiated."""
        return self._connection is not None

    @property
    def _ready(self) -> ClientConnection | None:
        """The connection that is ready for requests, or None.

        A connection that must re-authenticate first does not count as ready.
        """
        if self._reauthenticate_at is not None and self._env.clock.monotonic() >= self._reauthenticate_at:
            return None
        return self._connection

    async def send(self, request: Request[R], *, timeout_ms: float | None = None, max_version: int | None = None) -> R:
        """Send `request` and return the decoded response, an instance of `type(request).RESPONSE`.

        Connect first if necessary. A failed connection attempt is not retried.

        Raises:
            NodeConnectionError: No response was received.
            ProtocolError: The response could not be decoded. The connection is closed.
        """
        connection = self._ready or await self._connect()
        self._check_request(request)
        timeout_s = (self._request_timeout_ms if timeout_ms is None else timeout_ms) / 1000
        return await connection.send_request(request, connection.version_of(type(request), max_version), timeout_s)

    async def send_without_response(self, request: Request) -> None:
        """Send a Produce request with acks=0 and wait until the node has handled it.

        The Produce request has no response, so this method sends an ApiVersions request right after it and waits for
        the ApiVersions response. Raise NodeConnectionError on failure; `Closed` can mean that the node rejected the
        Produce request.
        """
        connection = self._ready or await self._connect()
        self._check_request(request)
        connection.write_request(request, connection.version_of(type(request)))
        await connection.negotiate(self._request_timeout_ms / 1000)

    async def version_for(self, request_class: type[Request], max_version: int | None = None) -> int:
        """Return the version that would be used for a request class, connecting first if necessary."""
        connection = self._connection or await self._connect()
        return connection.version_of(request_class, max_version)

    async def connect(self) -> None:
        """Connect and negotiate API versions unless already connected. Raise NodeConnectionError on failure."""
        if self._connection is None:
            await self._connect()

    def close(self) -> None:
        """Close the connection and fail in-flight requests with `Closed`. The client can be used again."""
        if self._connecting is not None:
            self._connecting.cancel()
            self._connecting = None
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    async def _connect(self) -> ClientConnection:
        """Connect or re-authenticate. Concurrent callers share one attempt."""
        if self._connecting is None:
            self._connecting = asyncio.get_running_loop().create_task(self._open())
            self._connecting.add_done_callback(self._connected)
        try:
            return await shield(self._connecting, expected=(NodeConnectionError, ProtocolError))
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is not None and task.cancelling():
                raise
            raise Closed(f"the attempt to connect to {self.host}:{self.port} was cancelled by this client") from None

    def _connected(self, task: asyncio.Task[ClientConnection]) -> None:
        if self._connecting is task:
            self._connecting = None

    async def _open(self) -> ClientConnection:
        """Open a connection.

        A failed TLS handshake or authentication starts a backoff. During the backoff, raise the error of that failure
        again without connecting.
        """
        now = self._env.clock.monotonic
        if self._authentication_error is not None and now() < self._retry_at:
            raise type(self._authentication_error)(str(self._authentication_error))
        try:
            connection = await self._establish()
        except (HandshakeFailed, LoginFailed) as error:
            self._authentication_error = error.with_traceback(None)
            self._retry_at = now() + self._backoff.next_delay_s()
            self._access.on_authentication_failure(str(error))
            raise
        self._authentication_error = None
        self._backoff.reset()
        return connection

    async def _establish(self, login_deadline: float | None = None) -> ClientConnection:
        """Connect and log in. With a login timeout, a login that stalls is repeated once, until `login_deadline`.

        The connection may be dead, and waiting on it for the whole login timeout would leave no time for a retry.
        """
        timeout_s = self._connect_timeout_ms / 1000
        name = f"{self.host}:{self.port}"
        now = self._env.clock.monotonic
        deadline = now() + timeout_s
        try:
            access = self._access.current()
        except ValueError as error:
            raise LoginFailed(f"{name}: {error}") from error
        existing = self._connection
        if existing is not None:
            try:
                await self._authenticate(existing, access.login, deadline)
                return existing
            except (NodeConnectionError, ProtocolError):  # fall back to a new connection
                existing.close()
        opened_at = now()
        try:
            _, connection = await self._env.network.connect(
                self.host,
                self.port,
                lambda: ClientConnection(name, self._client_id, self._on_closed),
                timeout_s,
                tls=access.tls,
            )
        except ConnectionRefusedError as error:
            raise Refused(f"{name}: connection refused") from error
        except CONNECT_ERRORS as error:
            if access.tls is not None:
                self._raise_if_tls_error(name, error)
            raise Unreachable(f"{name}: {error}") from error
        if self._login_timeout_ms is not None:
            deadline += now() - opened_at  # only silence counts, and the handshakes of TCP and TLS were answered
        retry_until: float | None = None
        try:
            await connection.negotiate(max(deadline - now(), 0.001))
            if login_deadline is not None:
                deadline = login_deadline
            elif self._login_timeout_ms is not None:
                retry_until = opened_at + self._login_timeout_ms / 1000
                deadline = max(deadline, min(now() + timeout_s, retry_until))
            await self._authenticate(connection, access.login, deadline)
            retry_until = None
            await self._prepare(connection)
        except BaseException as error:
            connection.close()
            if isinstance(error, TimedOut) and retry_until is not None and now() < retry_until:
                return await self._establish(retry_until)
            if access.tls is not None:
                # TLS 1.3 reports a rejected client certificate after the handshake
                self._raise_if_tls_error(name, error.__cause__)
            raise
        if connection.is_closed:  # after a stall, the last response and the close can arrive together
            raise Closed(f"{name}: the connection was lost during version negotiation or authentication")
        self._connection = connection
        if self._on_connected is not None:
            self._on_connected()
        return connection

    async def _prepare(self, connection: ClientConnection) -> None:
        """Let a subclass use a new, authenticated connection before any caller does."""

    def _check_request(self, request: Request) -> None:
        """Let a subclass refuse a request just before it is written to the current connection."""

    def _raise_if_tls_error(self, name: str, error: BaseException | None) -> None:
        """Raise HandshakeFailed if `error` is a TLS error."""
        if error is not None:
            from blumfeld.security.tls.failures import server_failure

            reason = server_failure(error, self.host)
            if reason is not None:
                raise HandshakeFailed(f"{name}: {reason}") from error

    async def _authenticate(self, connection: ClientConnection, login: ClientLogin | None, deadline: float) -> None:
        now = self._env.clock.monotonic
        # `_reauthenticate_at` stays overdue during the exchange, so that other requests wait for it to complete.
        lifetime_ms = 0 if login is None else await connection.authenticate(login, max(deadline - now(), 0.001))
        self._reauthenticate_at = now() + lifetime_ms / 1000 * REAUTHENTICATION_FRACTION if lifetime_ms > 0 else None

    def _on_closed(self, connection: ClientConnection) -> None:
        if self._connection is connection:
            self._connection = None
            if self._on_lost is not None:
                self._on_lost(self)


async def probe(env: Env, host: str, port: int, *, timeout_ms: float = PROBE_TIMEOUT_MS) -> NodeConnectionError | None:
    """Test whether a host and port accept TCP connections.

    Return None on success and the error on failure.
    """
    try:
        transport, _ = await env.network.connect(host, port, asyncio.Protocol, timeout_ms / 1000)
    except ConnectionRefusedError:
        return Refused(f"{host}:{port}: connection refused")
    except CONNECT_ERRORS as error:
        return Unreachable(f"{host}:{port}: {error}")
    transport.abort()
    return None
