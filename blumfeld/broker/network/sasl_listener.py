"""The SASL state that a listener's connections share: mechanisms, limits and failure logging.

Invariants:
- An authentication is aborted after `AUTHENTICATION_TIMEOUT_S`. The oldest is also aborted if more than `MAX_PENDING`
  are in progress or more than `MAX_LARGE_PENDING` buffer large messages, so unauthenticated clients cannot exhaust
  memory.
- Log messages never contain secrets and are rate-limited.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.broker.network.rate_limited_log import Complaints
from blumfeld.security.sasl.mechanisms import serve_mechanisms

if TYPE_CHECKING:
    from blumfeld.broker.network.connection import Connection
    from blumfeld.config.listeners import Endpoint
    from blumfeld.config.sources import Config
    from blumfeld.env.environment import Env
    from blumfeld.security.sasl.exchange import Known, ServerExchange

LONGEST_LOGIN_S: Final = 30.0
"""The authentication timeout, equal to the clients' default `socket.connection.setup.timeout.max.ms`."""
MOST_UNFINISHED: Final = 2_000
LARGE_BYTES: Final = 16 << 10
"""The size above which a SASL message counts as large. The hard limit is `sasl.server.max.receive.size`."""
MOST_LARGE: Final = 32
SILENCE_S: Final = 300.0
MOST_SAID: Final = 1_000


class Logins:
    """The SASL mechanisms and pending authentications of one listener.

    The constructor raises ConfigError if a mechanism is misconfigured.
    """

    def __init__(self, endpoint: Endpoint, config: Config, env: Env, known: Callable[[], Known]) -> None:
        self.listener = endpoint.name
        self.security_protocol = endpoint.security_protocol
        self.clock = env.clock
        self.mechanisms: Mapping[str, Callable[[], ServerExchange]] = serve_mechanisms(
            endpoint.name, config, env, known
        )
        own = config.for_listener(endpoint.name)
        self.max_bytes = own.int("sasl.server.max.receive.size")
        self.failure_delay_s = own.int("connection.failed.authentication.delay.ms") / 1000
        self._lifetimes_ms = {
            mechanism: config.for_listener(endpoint.name, mechanism).int("connections.max.reauth.ms")
            for mechanism in self.mechanisms
        }
        self._complaints = Complaints(env.clock)
        self._said: dict[tuple[str, ...], float] = {}  # logged failure -> time until which repeats are suppressed
        self._unfinished: dict[Connection, float] = {}  # start times, oldest first
        self._large: dict[Connection, None] = {}
        self._timer: asyncio.TimerHandle | None = None

    def lifetime_ms(self, mechanism: str, ends_at_ms: int | None) -> int | None:
        """Return the session lifetime for a credential that expires at `expires_at_ms`, or None if it is unlimited."""
        most = self._lifetimes_ms[mechanism]
        if ends_at_ms is None:
            return most if most > 0 else None
        left = max(ends_at_ms - self.clock.time_ms(), 0)
        return min(left, most) if most > 0 else left

    def failed(self, host: str, client: str, mechanism: str, why: str) -> None:
        """Log a failed authentication. An identical failure is logged at most once per `REPEAT_INTERVAL_S`."""
        by, client = f" with {mechanism}" if mechanism else "", client[:100]  # the client controls the length
        now = self.clock.monotonic()
        same = (host, client, by, why)
        if now < self._said.get(same, now):
            return
        if len(self._said) >= MOST_SAID:
            self._said.clear()
        self._said[same] = now + SILENCE_S
        self._complaints.add(
            f"failed authentication{by}",
            "Client %s (client ID %r) failed to authenticate%s on listener %s: %s",
            host,
            client,
            by,
            self.listener,
            why,
        )

    # Pending authentications.

    def begun(self, connection: Connection) -> None:
        """Start tracking a connection that must authenticate."""
        self._unfinished[connection] = self.clock.monotonic()
        if len(self._unfinished) > MOST_UNFINISHED:
            self._give_up(
                next(iter(self._unfinished)), f"more than {MOST_UNFINISHED} connections are waiting to authenticate"
            )
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(LONGEST_LOGIN_S, self._look)

    def says_much(self, connection: Connection) -> None:
        """Record that a connection buffers more than `LARGE_BYTES` before authenticating."""
        self._large[connection] = None
        if len(self._large) > MOST_LARGE:
            self._give_up(
                next(iter(self._large)), f"more than {MOST_LARGE} connections are sending large SASL messages"
            )

    def ended(self, connection: Connection) -> None:
        """Stop tracking a connection that has authenticated or closed."""
        self._unfinished.pop(connection, None)
        self._large.pop(connection, None)
        if not self._unfinished and self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _look(self) -> None:
        self._timer = None
        now = self.clock.monotonic()
        for connection, since in list(self._unfinished.items()):
            if now - since < LONGEST_LOGIN_S:
                self._timer = asyncio.get_running_loop().call_later(since + LONGEST_LOGIN_S - now, self._look)
                break
            self._give_up(connection, f"authentication timed out after {LONGEST_LOGIN_S:g} s")

    def _give_up(self, connection: Connection, why: str) -> None:
        peer = connection.peer
        self.ended(connection)
        self._complaints.add(
            "incomplete authentication",
            "Closing unauthenticated connection from %s to listener %s: %s",
            "" if peer is None else peer.host,
            self.listener,
            why,
        )
        connection.abort()
