"""The TLS state that a listener's connections share: credentials and limits on pending handshakes.

A handshake times out after `HANDSHAKE_S`, and the oldest is aborted once there are `MAX_HANDSHAKES`. Pending handshakes
count against the connection limits.

Each new connection checks the store files and triggers a reload if they changed, so an idle listener does no polling.
Established connections keep their original credentials.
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
"""The handshake timeout, equal to the clients' default `socket.connection.setup.timeout.max.ms`."""
MAX_HANDSHAKES: Final = 2000
RECEIVE_BUFFER_BYTES: Final = 256 << 10
_KIND: Final = "TLS handshake"


class Encryption:
    """The TLS credentials and pending handshakes of one listener. The constructor may raise ConfigError.

    Args:
        env: The environment that provides the clock.
        config: The broker's configuration.
        name: The listener's name.
        is_sasl: Whether clients also authenticate with SASL.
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
        self._unfinished: dict[Encrypted, asyncio.TimerHandle] = {}  # oldest first
        self._look_at_certificate()
        if self.credentials.leaves_clients_unasked:
            prefixed = f"listener.name.{name.lower()}.ssl.client.auth"
            _log.warning(
                "Listener %s does not request client certificates. A SASL_SSL listener requests them only if %s is set",
                name,
                prefixed,
            )

    def around(self, listener: Listener, make: Callable[[], Connection]) -> Callable[[], Encrypted]:
        """Return a factory for TLS transports that each wrap a connection created by `make`."""
        self._listener = listener
        return lambda: Encrypted(self, make)

    def stop(self) -> None:
        """Abort all pending handshakes."""
        for connection in list(self._unfinished):
            connection.abort()

    # Credentials.

    def configure(self, config: Config) -> None:
        """Reload the credentials for new connections if the listener's TLS properties changed."""
        if self.credentials.differ_in(config):
            self._config = config
            self._thread.do(self._renew)

    def _renew(self) -> None:
        """Reload the credentials. This runs in the handshake thread, so later handshakes use the result."""
        try:
            self.credentials = Credentials(self._config, self._name, is_sasl=self._is_sasl)
        except ConfigError as error:
            _log.warning(
                "Listener %s is keeping its current certificate because the reload failed: %s", self._name, error
            )
            return
        _log.info("Listener %s reloaded its certificate: %s", self._name, self.credentials.certificate.subject)
        self._look_at_certificate()

    def _look_at_certificate(self) -> None:
        trouble = self.credentials.why_not_valid(self._env.clock.time_ms())
        if trouble is not None:
            _log.warning("The certificate of listener %s %s", self._name, trouble)

    def _look_at_files(self) -> None:
        stamps = self.credentials.stamps_now()
        if stamps != self._seen:
            self._seen = stamps
            self._thread.do(self._renew)

    # Handshakes.

    def begin(self, connection: Encrypted, transport: asyncio.Transport) -> bool:
        """Admit a new connection for a handshake. Return False if a connection limit rejects it."""
        if not self._listener.lets_in(connection, transport):
            return False
        if len(self._unfinished) >= MAX_HANDSHAKES:
            oldest = next(iter(self._unfinished))
            self.finish(oldest)  # connection_lost comes later, and more clients may connect before it
            oldest.abort()
        self._unfinished[connection] = asyncio.get_running_loop().call_later(HANDSHAKE_S, self._give_up, connection)
        self._look_at_files()
        return True

    def finish(self, connection: Encrypted) -> None:
        """Stop tracking a handshake that completed or was closed. Do nothing if it was not tracked."""
        timer = self._unfinished.pop(connection, None)
        if timer is not None:
            timer.cancel()
            self._listener.lets_out(connection)

    def _give_up(self, connection: Encrypted) -> None:
        self.complain(connection, f"the handshake timed out after {HANDSHAKE_S:g} s")
        connection.abort()

    def work(self, step: Callable[[], T], done: Callable[[asyncio.Future[T]], None]) -> None:
        """Run a handshake step in the listener's handshake thread, which runs one step at a time."""
        self._thread.do(step).add_done_callback(done)

    def is_tls(self, connection: Encrypted, first: memoryview) -> bool:
        """Return whether a connection's first bytes are a TLS handshake, and log a warning if not."""
        if first[0] == HANDSHAKE:
            return True
        self.complain(connection, plain_client(bytes(first[:8])))
        return False

    def refuse(self, connection: Encrypted, error: BaseException) -> None:
        """Log the cause of a failed handshake."""
        self.complain(connection, client_failure(error))

    def complain(self, connection: Encrypted, why: str) -> None:
        """Log a rate-limited warning that explains why a connection is closed."""
        host = connection.get_extra_info("peername", ("?",))[0]
        self._listener.complaints.add(_KIND, "Closing connection from %s to listener %s: %s", host, self._name, why)

    def principal_of(self, connection: Encrypted, tls: ssl.SSLObject) -> Principal | None:
        """Return a client's principal after the handshake, or log a warning and return None if mapping fails."""
        users = self.credentials.users
        if users is None:
            return ANONYMOUS
        try:
            return users.of(tls.getpeercert(binary_form=True))
        except (NoRule, ValueError) as error:
            self.complain(connection, str(error))
            return None
