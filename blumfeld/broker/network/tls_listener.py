"""What the encrypted connections of one listener share: credentials, and limits on unfinished handshakes.

A handshake has `HANDSHAKE_S`, and where there are `MAX_HANDSHAKES` of them the oldest gives way. They count as
connections of their listener. Knows nothing of what is served above.

Credentials are read again when their files have changed: looked for whenever somebody connects, so that idle costs
nothing. Connections that stand go on with those that they began with.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, TypeVar

from blumfeld.broker.network.tls_transport import Encrypted
from blumfeld.concurrency.executor import ThreadPool
from blumfeld.config.values import ConfigError
from blumfeld.security.principal import ANONYMOUS
from blumfeld.security.tls.credentials import Credentials
from blumfeld.security.tls.failures import HANDSHAKE, client_failure, plain_client
from blumfeld.security.tls.users import NoRule

if TYPE_CHECKING:
    from blumfeld.broker.network.connection import Connection
    from blumfeld.broker.network.listener import Listener
    from blumfeld.config.sources import Config
    from blumfeld.env.environment import Env
    from blumfeld.security.principal import Principal

T = TypeVar("T")

_log = logging.getLogger("blumfeld.broker.encryption")

HANDSHAKE_S: Final = 30.0
"""As long as a client waits for a connection by default (socket.connection.setup.timeout.max.ms)."""
MAX_HANDSHAKES: Final = 2000
RECEIVE_BUFFER_BYTES: Final = 256 << 10
_KIND: Final = "TLS handshake"


class Encryption:
    """Of the listener that is given to `around`. Raises ConfigError for what cannot be set up.

    Args:
        env: the clock.
        config: the broker's.
        name: the listener's.
        is_sasl: its clients log in, too.
    """

    def __init__(self, env: Env, config: Config, name: str, *, is_sasl: bool = False) -> None:
        self.receive_view = memoryview(bytearray(RECEIVE_BUFFER_BYTES))
        self.monotonic = env.clock.monotonic
        self._env = env
        self._name = name
        self._is_sasl = is_sasl
        self._config = config
        self.credentials = Credentials(config, name, is_sasl=is_sasl)
        self._seen = self.credentials.stamps
        self._listener: Listener
        self._thread = ThreadPool(env.threads, "tls")
        self._unfinished: dict[Encrypted, asyncio.TimerHandle] = {}  # in the order in which they came
        self._look_at_certificate()
        if self.credentials.leaves_clients_unasked:
            prefixed = f"listener.name.{name.lower()}.ssl.client.auth"
            _log.warning("listener %s does not ask for certificates: with SASL_SSL only %s does", name, prefixed)

    def around(self, listener: Listener, make: Callable[[], Connection]) -> Callable[[], Encrypted]:
        """What accepts connections of this listener; above each is what `make` makes."""
        self._listener = listener
        return lambda: Encrypted(self, make)

    def stop(self) -> None:
        """Nobody's handshake is waited for any more."""
        for connection in list(self._unfinished):
            connection.abort()

    # --- credentials -----------------------------------------------------------------------------------------------

    def configure(self, config: Config) -> None:
        """Go by these properties from the next connection on."""
        if self.credentials.differ_in(config):
            self._config = config
            self._thread.do(self._renew)

    def _renew(self) -> None:
        """In the thread: handshakes that come after this are done with what is found."""
        try:
            self.credentials = Credentials(self._config, self._name, is_sasl=self._is_sasl)
        except ConfigError as error:
            _log.warning("listener %s keeps the certificate that it has: %s", self._name, error)
            return
        _log.info("listener %s has read its certificate again: %s", self._name, self.credentials.certificate.subject)
        self._look_at_certificate()

    def _look_at_certificate(self) -> None:
        trouble = self.credentials.why_not_valid(self._env.clock.time_ms())
        if trouble is not None:
            _log.warning("the certificate of listener %s %s", self._name, trouble)

    def _look_at_files(self) -> None:
        stamps = self.credentials.stamps_now()
        if stamps != self._seen:
            self._seen = stamps
            self._thread.do(self._renew)

    # --- handshakes ------------------------------------------------------------------------------------------------

    def begin(self, connection: Encrypted, transport: asyncio.Transport) -> bool:
        """Whether somebody who has connected may shake hands."""
        if not self._listener.lets_in(connection, transport):
            return False
        if len(self._unfinished) >= MAX_HANDSHAKES:
            oldest = next(iter(self._unfinished))
            self.finish(oldest)  # it is told only later that it is closed, and more may come before
            oldest.abort()
        self._unfinished[connection] = asyncio.get_running_loop().call_later(HANDSHAKE_S, self._give_up, connection)
        self._look_at_files()
        return True

    def finish(self, connection: Encrypted) -> None:
        """It has shaken hands, or is gone; fine where it had not begun."""
        timer = self._unfinished.pop(connection, None)
        if timer is not None:
            timer.cancel()
            self._listener.lets_out(connection)

    def _give_up(self, connection: Encrypted) -> None:
        self.complain(connection, f"the handshake was not done within {HANDSHAKE_S:g} s")
        connection.abort()

    def work(self, step: Callable[[], T], done: Callable[[asyncio.Future[T]], None]) -> None:
        """Have the thread do a step of a handshake; it does one after the other."""
        self._thread.do(step).add_done_callback(done)

    def is_tls(self, connection: Encrypted, first: memoryview) -> bool:
        """Whether who begins so speaks TLS; a complaint where not."""
        if first[0] == HANDSHAKE:
            return True
        self.complain(connection, plain_client(bytes(first[:8])))
        return False

    def refuse(self, connection: Encrypted, error: BaseException) -> None:
        """A handshake failed."""
        self.complain(connection, client_failure(error))

    def complain(self, connection: Encrypted, why: str) -> None:
        """Say why a connection is closed, not too often."""
        host = connection.get_extra_info("peername", ("?",))[0]
        self._listener.complaints.add(_KIND, "closing connection from %s to listener %s: %s", host, self._name, why)

    def principal_of(self, connection: Encrypted, tls: ssl.SSLObject) -> Principal | None:
        """Who has shaken hands; None where no rule says it, with a complaint."""
        users = self.credentials.users
        if users is None:
            return ANONYMOUS
        try:
            return users.of(tls.getpeercert(binary_form=True))
        except (NoRule, ValueError) as error:
            self.complain(connection, str(error))
            return None
