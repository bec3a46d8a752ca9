"""Connection creation rate limits per broker, listener and IP address (KIP-612).

A connection over the broker or listener rate is accepted but muted: its requests are delayed, as if the connection were
still in the accept queue. A connection over its IP address's `connection_creation_rate` quota is closed.

Invariants:
- A listener unmutes delayed connections in order. A connection that would wait longer than `MAX_DELAY_MS` is closed.
- The inter-broker listener is exempt from the broker-wide rate if there are other listeners.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.security.principal import canonical_address
from blumfeld.security.quotas.limits import IP, Entity
from blumfeld.security.quotas.meters import Meters
from blumfeld.security.quotas.rates import MS, Rate, Window

if TYPE_CHECKING:
    from blumfeld.config.kafka_config import Config

BROKER_RATE: Final = "max.connection.creation.rate"
IP_RATE: Final = "connection_creation_rate"
MAX_DELAY_MS: Final = 10_000
_MIN_RATE: Final = 1e-3
"""The connection rate that replaces a configured limit of 0, to avoid a division by zero."""


class ConnectionRates:
    """The rate limiter for new connections to one broker or controller.

    Args:
        config: The configuration with the quota window settings.
        protected: The name of the inter-broker listener, if there are also other listeners.
    """

    def __init__(self, config: Config, protected: str | None) -> None:
        self._window = Window(config.int("quota.window.num"), config.int("quota.window.size.seconds") * MS)
        self._protected = protected
        self._all = Rate(self._window)
        self._by_listener: Meters[str, Rate] = Meters(lambda: Rate(self._window))
        self._by_address: Meters[str, Rate] = Meters(lambda: Rate(self._window))
        self._free_at_ms: dict[str, int] = {}
        self._limits: Mapping[str, float] = {}
        self._limit: float | None = None
        self._quotas: dict[str | None, float] = {}

    @property
    def has_ip_quotas(self) -> bool:
        return bool(self._quotas)

    def configure(self, limit: int | None, by_listener: Mapping[str, int]) -> None:
        """Set the broker-wide limit (None for unlimited) and the per-listener limits."""
        self._limit, self._limits = limit, by_listener

    def update_quotas(self, quotas: Mapping[Entity, Mapping[str, float]]) -> None:
        """Replace the per-IP quotas."""
        found: dict[str | None, float] = {}
        for entity, rates in quotas.items():
            names = dict(entity)
            if IP in names and IP_RATE in rates:
                name = names[IP]
                found[None if name is None else canonical_address(name) or name] = rates[IP_RATE]
        self._quotas = found

    def exceeded_limit(self, listener: str, host: str, now: float) -> str | None:
        """Check whether a new connection must be rejected because of a connection rate limit.

        Return the name of the exceeded limit, or None if the connection may be accepted.
        """
        now_ms = int(now * MS)
        if self._quotas and self._exceeds_ip_quota(canonical_address(host) or host, now_ms):
            return IP_RATE
        return BROKER_RATE if self._free_at_ms.get(listener, 0) - now_ms > MAX_DELAY_MS else None

    def wait_s(self, listener: str, now: float) -> float:
        """Count a new connection against the rate limits, and return the seconds to delay its requests."""
        now_ms = int(now * MS)
        start_ms = max(now_ms, self._free_at_ms.get(listener, 0))
        wait_ms = 0
        if self._limit is not None and listener != self._protected:
            wait_ms = self._wait_ms(self._all, self._limit, start_ms)
        limit = self._limits.get(listener.lower())
        if limit is not None:
            wait_ms = max(wait_ms, self._wait_ms(self._by_listener.get_or_create(listener, now_ms), limit, start_ms))
        self._free_at_ms[listener] = start_ms + wait_ms
        return (start_ms + wait_ms - now_ms) / MS

    def _wait_ms(self, used: Rate, limit: float, now_ms: int) -> int:
        used.record(1, now_ms)
        return min(used.throttle_ms(max(limit, _MIN_RATE), now_ms), self._window.sample_ms)

    def _exceeds_ip_quota(self, host: str, now_ms: int) -> bool:
        limit = self._quotas.get(host, self._quotas.get(None))
        if limit is None:
            return False
        used = self._by_address.get_or_create(host, now_ms)
        if not self._wait_ms(used, limit, now_ms):
            return False
        used.record(-1, now_ms)
        return True
