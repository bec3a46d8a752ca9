"""A connection whose client must authenticate with SASL before other requests are served.

Until a session exists, frames go to a `SaslAuthenticator` one at a time. Later frames are handled as in `Connection`.

Invariants:
- An unauthenticated connection buffers at most one maximum-size SASL message plus one receive buffer, and only a few
  connections at a time may buffer that much (see `sasl_listener.py`).
- After a session expires, the next request closes the connection unless it starts re-authentication (KIP-368).
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import TYPE_CHECKING, Final, cast

from blumfeld.broker.network.connection import SIZE_BYTES, Connection
from blumfeld.broker.network.sasl_authenticator import SaslAuthenticator
from blumfeld.broker.network.sasl_listener import LARGE_BYTES
from blumfeld.broker.request_types import PendingResponse
from blumfeld.concurrency.scheduler import OTHERS
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.keys import ApiKey

if TYPE_CHECKING:
    from blumfeld.broker.network.listener import Listener
    from blumfeld.broker.network.sasl_authenticator import Session
    from blumfeld.broker.network.sasl_listener import SaslListener
    from blumfeld.broker.request_types import AnyResponse
    from blumfeld.protocol.primitives import Buffer

MIN_REAUTH_INTERVAL_S: Final = 1.0
"""The minimum time between re-authentications, as in Apache Kafka."""
_HANDSHAKE: Final = int(ApiKey.SASL_HANDSHAKE).to_bytes(2, "big")


class _PendingSaslResponse(PendingResponse):
    """A pending response of the SASL exchange, whose result is encoded bytes instead of a message object."""

    __slots__ = ("_encoded",)

    def __init__(self, awaitable: Awaitable[list[Buffer]]) -> None:
        super().__init__(0, 0, allows_pipelining=False)
        self._encoded: asyncio.Future[list[Buffer]] = asyncio.ensure_future(awaitable)
        self._future = cast("asyncio.Future[AnyResponse | None]", self._encoded)

    def take(self) -> list[Buffer]:
        return self._encoded.result()


async def _await_response(response: PendingResponse) -> list[Buffer]:
    """Wait for an ApiVersions response that an injected fault has delayed."""
    is_done = asyncio.Event()
    response.when_done(is_done.set)
    await is_done.wait()
    return response.take()


class SaslConnection(Connection):
    """The asyncio protocol of one connection to a SASL listener."""

    __slots__ = ("_authenticator", "_last_reauth_at", "_sasl", "_session", "_unread")

    def __init__(self, listener: Listener, sasl: SaslListener) -> None:
        super().__init__(listener)
        self._sasl = sasl
        self._authenticator: SaslAuthenticator | None = None  # set only during authentication
        self._session: Session
        self._unread = bytearray()  # unprocessed bytes received during authentication
        self._last_reauth_at = -MIN_REAUTH_INTERVAL_S

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if not self.closing:
            self._authenticator = SaslAuthenticator(self._sasl, self._peer, self._handle_api_versions)
            self._sasl.add_pending(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._sasl.remove_pending(self)
        if self._authenticator is not None:
            self._arrived.clear()  # never run requests of an unauthenticated client
            self._unread.clear()
        super().connection_lost(exc)
        self._authenticator = None  # break the reference cycle with the authenticator

    @property
    def queue_class(self) -> int:
        return OTHERS if self._authenticator is not None else super().queue_class

    def _handle_api_versions(self, frame: bytearray) -> list[Buffer] | Awaitable[list[Buffer]]:
        response = self._listener.dispatcher.start(self._peer, frame)
        assert response is not None, "ApiVersions always has a response"
        return response if isinstance(response, list) else _await_response(response)

    # Framing.

    def _split_frames(self, received: bytearray, end: int) -> None:
        if self._authenticator is None:
            super()._split_frames(received, end)
        elif not (self.closing or self._authenticator.has_failed):
            self._unread += received[:end]
            if len(self._unread) > LARGE_BYTES:
                self._sasl.mark_large(self)
            self._next_frame()

    def _next_frame(self) -> None:
        """Queue the next buffered SASL message once the previous one has been answered.

        After authentication has completed, queue all buffered requests instead.
        """
        unread, authenticator = self._unread, self._authenticator
        if authenticator is None:
            self._unread = bytearray()
            super()._split_frames(unread, len(unread))
            return
        if self._arrived or self._replies:
            if len(unread) > self._sasl.max_bytes:
                self._reject(ProtocolError("the client sent too much data before authentication completed"))
            return
        if len(unread) < SIZE_BYTES:
            return
        size = int.from_bytes(unread[:SIZE_BYTES], "big", signed=True)
        try:
            authenticator.check_size(size, bytes(unread[:SIZE_BYTES]))
        except ProtocolError as error:
            self._reject(error)
            return
        if len(unread) >= SIZE_BYTES + size:
            self._arrived.append(unread[SIZE_BYTES : SIZE_BYTES + size])
            del unread[: SIZE_BYTES + size]

    # Requests.

    def _start(self, frame: bytearray) -> None:
        expires_at = self._session.expires_at if self._authenticator is None else None
        if expires_at is not None and not self._check_session(frame, self._session, expires_at):
            self._arrived.clear()
            return
        if self._authenticator is None:
            super()._start(frame)
            return
        try:
            response = self._authenticator.handle_frame(frame)
        except ProtocolError as error:
            self._reject(error)
        except Exception:  # noqa: BLE001  a bug closes only this connection
            self._fail()
        else:
            if isinstance(response, list):
                self._send_buffer.put(response)
                self._after_response(self._authenticator)
            else:
                pending = _PendingSaslResponse(response)
                self._replies.append(pending)
                pending.when_done(self._completed)

    def _reject(self, error: ProtocolError) -> None:
        if self._authenticator is None:
            super()._reject(error)
        else:
            self._authenticator.log_failure(str(error)[:300])
            self.close()

    def _check_session(self, frame: bytearray, session: Session, expires_at: float) -> bool:
        """Start re-authentication on a SaslHandshake, or close the connection if its session has expired.

        Return whether the frame may be handled.
        """
        now = self._listener.monotonic()
        if frame.startswith(_HANDSHAKE) and now - self._last_reauth_at >= MIN_REAUTH_INTERVAL_S:
            if self._transport is None:
                return False  # the client has disconnected, so it cannot complete the exchange
            self._last_reauth_at = now
            self._unread += self._partial
            self._partial = b""
            self._authenticator = SaslAuthenticator(self._sasl, self._peer, self._handle_api_versions, session)
        elif now > expires_at:
            self._reject(
                ProtocolError(
                    "the SASL session expired and the client did not re-authenticate (connections.max.reauth.ms)"
                )
            )
            return False
        return True

    def _send_completed(self) -> None:
        super()._send_completed()
        if self._authenticator is not None and not self._replies and not self.closing:
            self._after_response(self._authenticator)

    def _after_response(self, authenticator: SaslAuthenticator) -> None:
        """Take the next step of the SASL exchange after a SASL response has been queued for sending.

        If authentication failed, close the connection. If it has completed, store the new SASL session and its
        principal. Unless authentication failed, queue the next frame.
        """
        if authenticator.has_failed:
            self._later(self.close)  # kafka-python misses a response that is followed by an immediate close
            return
        if authenticator.session is not None:
            self._session = authenticator.session
            self._peer = self._peer.authenticated_as(authenticator.session.principal)
            self._authenticator = None
            self._sasl.remove_pending(self)
        self._next_frame()
