"""The SASL state that a listener's connections share: mechanisms, limits and failure logging.

Invariants:
- An authentication is aborted after `AUTHENTICATION_TIMEOUT_S`. If more than `MAX_PENDING` authentications are in
  progress, the oldest is aborted. If more than `MAX_LARGE_PENDING` are buffering large messages, the first that began
  to do so is aborted. Unauthenticated clients therefore cannot exhaust memory.
- Log messages never contain secrets and are rate-limited.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.broker.network.rate_limited_log import RateLimitedLog
from blumfeld.security.sasl.mechanisms import serve_mechanisms

if TYPE_CHECKING:
    from blumfeld.broker.network.connection import Connection
    from blumfeld.config.kafka_config import Config
    from blumfeld.config.listeners import Endpoint
    from blumfeld.env.environment import Env
    from blumfeld.security.sasl.exchange import CredentialStore, ServerExchange

AUTHENTICATION_TIMEOUT_S: Final = 30.0
"""The authentication timeout, equal to the clients' default `socket.connection.setup.timeout.max.ms`."""
MAX_PENDING: Final = 2_000
LARGE_BYTES: Final = 16 << 10
"""The size above which a SASL message counts as large. The hard limit is `sasl.server.max.receive.size`."""
MAX_LARGE_PENDING: Final = 32
REPEAT_INTERVAL_S: Final = 300.0
MAX_LOGGED_FAILURES: Final = 1_000


class SaslListener:
    """The SASL mechanisms and pending authentications of one listener.

    The constructor raises ConfigError if a mechanism is misconfigured.
    """

    def __init__(
        self, endpoint: Endpoint, config: Config, env: Env, credential_store: Callable[[], CredentialStore]
    ) -> None:
        self.listener = endpoint.name
        self.security_protocol = endpoint.security_protocol
        self.clock = env.clock
        self.mechanisms: Mapping[str, Callable[[], ServerExchange]] = serve_mechanisms(
            endpoint.name, config, env, credential_store
        )
        listener_config = config.for_listener(endpoint.name)
        self.max_bytes = listener_config.int("sasl.server.max.receive.size")
        self.failure_delay_s = listener_config.int("connection.failed.authentication.delay.ms") / 1000
        self._lifetimes_ms = {
            mechanism: config.for_listener(endpoint.name, mechanism).int("connections.max.reauth.ms")
            for mechanism in self.mechanisms
        }
        self._warnings = RateLimitedLog(env.clock)
        self._logged: dict[tuple[str, ...], float] = {}  # logged failure -> time until which repeats are suppressed
        self._pending: dict[Connection, float] = {}  # start times, oldest first
        self._large: dict[Connection, None] = {}
        self._timer: asyncio.TimerHandle | None = None

    def lifetime_ms(self, mechanism: str, expires_at_ms: int | None) -> int | None:
        """Return the lifetime of a SASL session in milliseconds, or None if it is unlimited.

        The lifetime is limited by `connections.max.reauth.ms` and by the credential's expiry time, `expires_at_ms`.
        """
        max_lifetime_ms = self._lifetimes_ms[mechanism]
        if expires_at_ms is None:
            return max_lifetime_ms if max_lifetime_ms > 0 else None
        left = max(expires_at_ms - self.clock.time_ms(), 0)
        return min(left, max_lifetime_ms) if max_lifetime_ms > 0 else left

    def log_failure(self, host: str, client: str, mechanism: str, reason: str) -> None:
        """Log a failed authentication. An identical failure is logged at most once per `REPEAT_INTERVAL_S`."""
        with_mechanism, client = (
            f" with {mechanism}" if mechanism else "",
            client[:100],
        )  # the client controls the length
        now = self.clock.monotonic()
        key = (host, client, with_mechanism, reason)
        if now < self._logged.get(key, now):
            return
        if len(self._logged) >= MAX_LOGGED_FAILURES:
            self._logged.clear()
        self._logged[key] = now + REPEAT_INTERVAL_S
        self._warnings.add(
            f"failed authentication{with_mechanism}",
            "Client %s (client ID %r) failed to authenticate%s on listener %s: %s",
            host,
            client,
            with_mechanism,
            self.listener,
            reason,
        )

    # Pending authentications.

    def add_pending(self, connection: Connection) -> None:
        """Start tracking an unauthenticated connection, and abort the oldest one if there are too many."""
        self._pending[connection] = self.clock.monotonic()
        if len(self._pending) > MAX_PENDING:
            self._abort(next(iter(self._pending)), f"more than {MAX_PENDING} connections are waiting to authenticate")
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(AUTHENTICATION_TIMEOUT_S, self._expire)

    def mark_large(self, connection: Connection) -> None:
        """Record that an unauthenticated connection is buffering a large message.

        If too many connections are doing so, abort the oldest of them.
        """
        self._large[connection] = None
        if len(self._large) > MAX_LARGE_PENDING:
            self._abort(
                next(iter(self._large)), f"more than {MAX_LARGE_PENDING} connections are sending large SASL messages"
            )

    def remove_pending(self, connection: Connection) -> None:
        """Stop tracking a connection that has authenticated or closed."""
        self._pending.pop(connection, None)
        self._large.pop(connection, None)
        if not self._pending and self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _expire(self) -> None:
        self._timer = None
        now = self.clock.monotonic()
        for connection, since in list(self._pending.items()):
            if now - since < AUTHENTICATION_TIMEOUT_S:
                self._timer = asyncio.get_running_loop().call_later(
                    since + AUTHENTICATION_TIMEOUT_S - now, self._expire
                )
                break
            self._abort(connection, f"authentication timed out after {AUTHENTICATION_TIMEOUT_S:g} s")

    def _abort(self, connection: Connection, reason: str) -> None:
        peer = connection.peer
        self.remove_pending(connection)
        self._warnings.add(
            "incomplete authentication",
            "Closing unauthenticated connection from %s to listener %s: %s",
            "" if peer is None else peer.host,
            self.listener,
            reason,
        )
        connection.abort()
