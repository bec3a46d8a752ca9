"""A connection whose client has to log in before anything else is answered.

Owns what stands before a `Connection`'s work: until there is a session, frames go to a `Login`, one after the other,
and what follows the last of them is received as ever. Connections to listeners without SASL are plain `Connection`s.

Invariants: of a client that has not logged in, no more is kept than one message of a login may have, and a receive
buffer (of few clients even that: see `sasl_listener.py`); a session whose time is over ends with the next request that
is no login (KIP-368).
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
"""Sooner than that after a login anew, another one is refused, as by Apache Kafka."""
_HANDSHAKE: Final = int(ApiKey.SASL_HANDSHAKE).to_bytes(2, "big")


class _Told(Started):
    """An answer of a login that is not there yet. It comes encoded."""

    __slots__ = ("_telling",)

    def __init__(self, telling: Awaitable[list[Buffer]]) -> None:
        super().__init__(0, 0, lets_others_start=False)
        self._telling: asyncio.Future[list[Buffer]] = asyncio.ensure_future(telling)
        self._future = cast("asyncio.Future[Answer | None]", self._telling)

    def take(self) -> list[Buffer]:
        return self._telling.result()


async def _coming(answer: Started) -> list[Buffer]:
    """What a test has arrive late."""
    arrived = asyncio.Event()
    answer.when_done(arrived.set)
    await arrived.wait()
    return answer.take()


class LoginConnection(Connection):
    """The asyncio protocol of one accepted socket of a listener with SASL."""

    __slots__ = ("_again_at", "_login", "_logins", "_session", "_unread")

    def __init__(self, listener: Listener, logins: Logins) -> None:
        super().__init__(listener)
        self._logins = logins
        self._login: Login | None = None  # while there is one
        self._session: Session
        self._unread = bytearray()  # what arrived during a login and is not looked at yet
        self._again_at = -LOGINS_APART_S

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if not self.closing:
            self._login = Login(self._logins, self._peer, self._answer_versions)
            self._logins.begun(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._logins.ended(self)
        if self._login is not None:
            self._arrived.clear()  # of somebody unknown, nothing is done
            self._unread.clear()
        super().connection_lost(exc)
        self._login = None  # it knows us: see `_let_go_of_peer`

    @property
    def errand(self) -> int:
        return OTHERS if self._login is not None else super().errand

    def _answer_versions(self, frame: bytearray) -> list[Buffer] | Awaitable[list[Buffer]]:
        answer = self._listener.dispatcher.start(self._peer, frame)
        assert answer is not None, "ApiVersions is always answered"
        return answer if isinstance(answer, list) else _coming(answer)

    # --- frames ------------------------------------------------------------------------------------------------

    def _cut(self, received: memoryview) -> None:
        if self._login is None:
            super()._cut(received)
        elif not (self.closing or self._login.has_failed):
            self._unread += received
            if len(self._unread) > LARGE_BYTES:
                self._logins.says_much(self)
            self._cut_next()

    def _cut_next(self) -> None:
        """The next frame of a login, once the one before it is answered; all there is when nobody logs in any more."""
        unread, login = self._unread, self._login
        if login is None:
            self._unread = bytearray()
            super()._cut(memoryview(unread))
            return
        if self._arrived or self._replies:
            if len(unread) > self._logins.max_bytes:
                self._refuse(ProtocolError("it sends on and on, and does not wait for its login"))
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

    # --- requests ----------------------------------------------------------------------------------------------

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
        except Exception:  # noqa: BLE001  a defect of ours: this connection ends, the others go on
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
        """Whether the session goes on, ends, or is to go on by a login anew."""
        now = self._listener.monotonic()
        if frame.startswith(_HANDSHAKE) and now - self._again_at >= LOGINS_APART_S:
            self._again_at = now
            self._unread += self._partial
            self._partial = b""
            self._login = Login(self._logins, self._peer, self._answer_versions, session)
        elif now > ends_at:
            self._refuse(ProtocolError("its login is over, and it has not logged in anew (connections.max.reauth.ms)"))

    def _take_due(self) -> None:
        super()._take_due()
        if self._login is not None and not self._replies and not self.closing:
            self._go_on(self._login)

    def _go_on(self, login: Login) -> None:
        """A login's answer is on its way: see whether that was all."""
        if login.has_failed:
            self._later(self.close)  # kafka-python never sees an answer with which the connection ends
            return
        if login.session is not None:
            self._session = login.session
            self._peer = replace(self._peer, principal=login.session.principal)
            self._login = None
            self._logins.ended(self)
        self._cut_next()
