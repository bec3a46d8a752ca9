"""A connection whose client must authenticate with SASL before other requests are served.

Until a session exists, frames go to a `SaslAuthenticator` one at a time. Later frames are handled as in `Connection`.

Invariants:
- An unauthenticated connection buffers at most one maximum-size SASL message plus one receive buffer, and only a few
  connections may buffer that much (see `sasl_listener.py`).
- After a session expires, the next request closes the connection unless it starts re-authentication (KIP-368).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from dataclasses import replace
from typing import TYPE_CHECKING, Final, cast

from blumfeld.broker.dispatch import Started
from blumfeld.broker.network.connection import SIZE_BYTES, Connection
from blumfeld.broker.network.sasl_authenticator import Login
from blumfeld.broker.network.sasl_listener import LARGE_BYTES
from blumfeld.concurrency.scheduler import OTHERS
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.keys import ApiKey

if TYPE_CHECKING:
    from blumfeld.broker.dispatch import Answer
    from blumfeld.broker.network.listener import Listener
    from blumfeld.broker.network.sasl_authenticator import Session
    from blumfeld.broker.network.sasl_listener import Logins
    from blumfeld.protocol.primitives import Buffer

LOGINS_APART_S: Final = 1.0
"""The minimum time between re-authentications, as in Apache Kafka."""
_HANDSHAKE: Final = int(ApiKey.SASL_HANDSHAKE).to_bytes(2, "big")


class _Told(Started):
    """A pending SASL response that is already encoded when it completes."""

    __slots__ = ("_telling",)

    def __init__(self, telling: Awaitable[list[Buffer]]) -> None:
        super().__init__(0, 0, lets_others_start=False)
        self._telling: asyncio.Future[list[Buffer]] = asyncio.ensure_future(telling)
        self._future = cast("asyncio.Future[Answer | None]", self._telling)

    def take(self) -> list[Buffer]:
        return self._telling.result()


async def _coming(answer: Started) -> list[Buffer]:
    """Wait for an ApiVersions response that an injected fault has delayed."""
    arrived = asyncio.Event()
    answer.when_done(arrived.set)
    await arrived.wait()
    return answer.take()


class LoginConnection(Connection):
    """The asyncio protocol of one connection to a SASL listener."""

    __slots__ = ("_again_at", "_login", "_logins", "_session", "_unread")

    def __init__(self, listener: Listener, logins: Logins) -> None:
        super().__init__(listener)
        self._logins = logins
        self._login: Login | None = None  # set only during authentication
        self._session: Session
        self._unread = bytearray()  # unprocessed bytes received during authentication
        self._again_at = -LOGINS_APART_S

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if not self.closing:
            self._login = Login(self._logins, self._peer, self._answer_versions)
            self._logins.begun(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._logins.ended(self)
        if self._login is not None:
            self._arrived.clear()  # never run requests of an unauthenticated client
            self._unread.clear()
        super().connection_lost(exc)
        self._login = None  # break the reference cycle with the authenticator

    @property
    def errand(self) -> int:
        return OTHERS if self._login is not None else super().errand

    def _answer_versions(self, frame: bytearray) -> list[Buffer] | Awaitable[list[Buffer]]:
        answer = self._listener.dispatcher.start(self._peer, frame)
        assert answer is not None, "ApiVersions always has a response"
        return answer if isinstance(answer, list) else _coming(answer)

    # Framing.

    def _cut(self, received: memoryview) -> None:
        if self._login is None:
            super()._cut(received)
        elif not (self.closing or self._login.has_failed):
            self._unread += received
            if len(self._unread) > LARGE_BYTES:
                self._logins.says_much(self)
            self._cut_next()

    def _cut_next(self) -> None:
        """Queue the next SASL frame once the previous one is answered, or all buffered frames after authentication."""
        unread, login = self._unread, self._login
        if login is None:
            self._unread = bytearray()
            super()._cut(memoryview(unread))
            return
        if self._arrived or self._replies:
            if len(unread) > self._logins.max_bytes:
                self._refuse(ProtocolError("the client sent too much data without waiting for authentication"))
            return
        if len(unread) < SIZE_BYTES:
            return
        size = int.from_bytes(unread[:SIZE_BYTES], "big", signed=True)
        try:
            login.check_size(size, bytes(unread[:SIZE_BYTES]))
        except ProtocolError as error:
            self._refuse(error)
            return
        if len(unread) >= SIZE_BYTES + size:
            self._arrived.append(unread[SIZE_BYTES : SIZE_BYTES + size])
            del unread[: SIZE_BYTES + size]

    # Requests.

    def _start(self, frame: bytearray) -> None:
        if self._login is None and self._session.ends_at is not None:
            self._look_at_time(frame, self._session, self._session.ends_at)
            if self.closing:
                return
        if self._login is None:
            super()._start(frame)
            return
        try:
            answer = self._login.take(frame)
        except ProtocolError as error:
            self._refuse(error)
        except Exception:  # noqa: BLE001  a bug closes only this connection
            self._fail()
        else:
            if isinstance(answer, list):
                self._outbox.put(answer)
                self._go_on(self._login)
            else:
                told = _Told(answer)
                self._replies.append(told)
                told.when_done(self._completed)

    def _refuse(self, error: ProtocolError) -> None:
        if self._login is None:
            super()._refuse(error)
        else:
            self._login.broken_off(str(error)[:300])
            self.close()

    def _look_at_time(self, frame: bytearray, session: Session, ends_at: float) -> None:
        """Start re-authentication on a SaslHandshake, or close the connection if its session has expired."""
        now = self._listener.monotonic()
        if frame.startswith(_HANDSHAKE) and now - self._again_at >= LOGINS_APART_S:
            self._again_at = now
            self._unread += self._partial
            self._partial = b""
            self._login = Login(self._logins, self._peer, self._answer_versions, session)
        elif now > ends_at:
            self._refuse(
                ProtocolError(
                    "the SASL session expired and the client did not re-authenticate (connections.max.reauth.ms)"
                )
            )

    def _take_due(self) -> None:
        super()._take_due()
        if self._login is not None and not self._replies and not self.closing:
            self._go_on(self._login)

    def _go_on(self, login: Login) -> None:
        """Handle success or failure after a SASL response is queued, then process the next frame."""
        if login.has_failed:
            self._later(self.close)  # kafka-python misses a response that is followed by an immediate close
            return
        if login.session is not None:
            self._session = login.session
            self._peer = replace(self._peer, principal=login.session.principal)
            self._login = None
            self._logins.ended(self)
        self._cut_next()
