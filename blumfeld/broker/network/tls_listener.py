"""The TLS state that a listener's connections share: credentials and limits on pending handshakes.

A handshake times out after `HANDSHAKE_S`, and the oldest is aborted once there are `MAX_HANDSHAKES`. Pending handshakes
count against the connection limits.

On each new connection, the listener checks its key store and trust store files and reloads them if they changed. An
idle listener therefore does no polling. Established connections keep their original credentials.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, TypeVar

from blumfeld.broker.network.tls_transport import TlsTransport
from blumfeld.concurrency.executor import ThreadPool
from blumfeld.config.values import ConfigError
from blumfeld.security.principal import ANONYMOUS
from blumfeld.security.tls.credentials import Credentials
from blumfeld.security.tls.failures import HANDSHAKE, client_failure, plaintext_client_failure
from blumfeld.security.tls.principal_mapper import NoMatchingRuleError
from blumfeld.security.tls.sha1_certificates import SHA1_WARNING

if TYPE_CHECKING:
    from blumfeld.broker.network.connection import Connection
    from blumfeld.broker.network.listener import Listener
    from blumfeld.config.kafka_config import Config
    from blumfeld.env.environment import Env
    from blumfeld.security.principal import Principal

T = TypeVar("T")

_log = logging.getLogger("blumfeld.broker.encryption")

HANDSHAKE_S: Final = 30.0
"""The handshake timeout, equal to the clients' default `socket.connection.setup.timeout.max.ms`."""
MAX_HANDSHAKES: Final = 2000
RECEIVE_BUFFER_BYTES: Final = 256 << 10
_KIND: Final = "TLS handshake"


class TlsListener:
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
        self._fingerprints = self.credentials.fingerprints
        self._listener: Listener
        self._thread = ThreadPool(env.threads, "tls")
        self._pending: dict[TlsTransport, asyncio.TimerHandle] = {}  # oldest first
        self._warn_about_certificate()
        if self.credentials.ignores_client_auth:
            prefixed = f"listener.name.{name.lower()}.ssl.client.auth"
            _log.warning(
                "Listener %s does not request client certificates. "
                "A SASL_SSL listener ignores the broker-wide ssl.client.auth; set %s instead",
                name,
                prefixed,
            )

    def protocol_factory(self, listener: Listener, make: Callable[[], Connection]) -> Callable[[], TlsTransport]:
        """Return a factory for TLS transports that each wrap a connection created by `make`."""
        self._listener = listener
        return lambda: TlsTransport(self, make)

    def stop(self) -> None:
        """Abort all pending handshakes."""
        for connection in list(self._pending):
            connection.abort()

    # Credentials.

    def configure(self, config: Config) -> None:
        """Reload the credentials for new connections if the listener's TLS properties changed."""
        if self.credentials.is_changed_by(config):
            self._config = config
            self._thread.do(self._reload)

    def _reload(self) -> None:
        """Reload the listener's TLS credentials.

        This runs in the single thread that also runs the TLS handshakes, so the reload finishes before any handshake
        step that is queued after it.
        """
        try:
            new = Credentials(self._config, self._name, is_sasl=self._is_sasl)
            problem = new.downgrade_error(self.credentials)
        except ConfigError as error:
            problem = str(error)
        if problem is not None:
            _log.warning(
                "Listener %s is keeping its current certificate because the reload failed: %s", self._name, problem
            )
            return
        self.credentials = new
        _log.info("Listener %s reloaded its certificate: %s", self._name, self.credentials.certificate.subject)
        self._warn_about_certificate()

    def _warn_about_certificate(self) -> None:
        problem = self.credentials.validity_error(self._env.clock.time_ms())
        if problem is not None:
            _log.warning("The certificate of listener %s %s", self._name, problem)
        if self.credentials.has_sha1_signature:
            _log.warning("The certificate of listener %s %s", self._name, SHA1_WARNING)

    def _check_files(self) -> None:
        fingerprints = self.credentials.current_fingerprints()
        if fingerprints != self._fingerprints:
            self._fingerprints = fingerprints
            self._thread.do(self._reload)

    # Handshakes.

    def begin(self, connection: TlsTransport, transport: asyncio.Transport) -> bool:
        """Admit a new connection before its TLS handshake starts. Return False if a connection limit rejects it."""
        if not self._listener.acquire_slot(connection, transport):
            return False
        if len(self._pending) >= MAX_HANDSHAKES:
            oldest = next(iter(self._pending))
            self.finish(oldest)  # connection_lost comes later, and more clients may connect before it
            oldest.abort()
        self._pending[connection] = asyncio.get_running_loop().call_later(HANDSHAKE_S, self._on_timeout, connection)
        self._check_files()
        return True

    def finish(self, connection: TlsTransport) -> None:
        """Stop tracking a handshake that completed or was closed. Do nothing if it was not tracked."""
        timer = self._pending.pop(connection, None)
        if timer is not None:
            timer.cancel()
            self._listener.release_slot(connection)

    def _on_timeout(self, connection: TlsTransport) -> None:
        self.warn(connection, f"the handshake timed out after {HANDSHAKE_S:g} s")
        connection.abort()

    def run_handshake_step(self, step: Callable[[], T], done: Callable[[asyncio.Future[T]], None]) -> None:
        """Run part of a TLS handshake in the listener's handshake thread, which runs one call at a time."""
        self._thread.do(step).add_done_callback(done)

    def is_tls(self, connection: TlsTransport, first: memoryview) -> bool:
        """Return whether a connection's first bytes are a TLS handshake, and log a warning if not."""
        if first[0] == HANDSHAKE:
            return True
        self.warn(connection, plaintext_client_failure(bytes(first[:8])))
        return False

    def log_handshake_failure(self, connection: TlsTransport, error: BaseException) -> None:
        """Log the cause of a failed handshake."""
        self.warn(connection, client_failure(error))

    def warn(self, connection: TlsTransport, reason: str) -> None:
        """Log a rate-limited warning that explains why a connection is closed."""
        host = connection.get_extra_info("peername", ("?",))[0]
        self._listener.warnings.add(_KIND, "Closing connection from %s to listener %s: %s", host, self._name, reason)

    def principal_of(self, connection: TlsTransport, tls: ssl.SSLObject) -> Principal | None:
        """Return a client's principal after the TLS handshake.

        If the principal mapping fails, log a warning and return None.
        """
        mapper = self.credentials.principal_mapper
        if mapper is None:
            return ANONYMOUS
        try:
            return mapper.from_certificate(tls.getpeercert(binary_form=True))
        except (NoMatchingRuleError, ValueError) as error:
            self.warn(connection, str(error))
            return None
