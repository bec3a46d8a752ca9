"""Connection creation rate limits per broker, listener and IP address (KIP-612).

A connection over the broker or listener rate is accepted but muted, as if it were still in the accept queue. A
connection over its IP address's `connection_creation_rate` quota is closed.

Invariants:
- A listener unmutes delayed connections in order. A connection that would wait longer than `MAX_DELAY_MS` is closed.
- The inter-broker listener is exempt from the broker-wide rate if there are other listeners.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.security.principal import address
from blumfeld.security.quotas.limits import IP, Entity
from blumfeld.security.quotas.meters import Meters
from blumfeld.security.quotas.rates import MS, Rate, Window

if TYPE_CHECKING:
    from blumfeld.config.sources import Config

OF_BROKER: Final = "max.connection.creation.rate"
OF_ADDRESS: Final = "connection_creation_rate"
LONGEST_WAIT_MS: Final = 10_000
_LEAST: Final = 1e-3
"""The rate used in place of 0, to avoid a division by zero."""


class ConnectionRates:
    """The connection creation rates of one broker or controller.

    Args:
        config: The configuration with the quota window settings.
        protected: The name of the inter-broker listener, if there are also other listeners.
    """

    def __init__(self, config: Config, protected: str | None) -> None:
        self._window = Window(config.int("quota.window.num"), config.int("quota.window.size.seconds") * MS)
        self._protected = protected
        self._all = Rate(self._window)
        self._of_listener: Meters[str, Rate] = Meters(lambda: Rate(self._window))
        self._of_address: Meters[str, Rate] = Meters(lambda: Rate(self._window))
        self._free_at_ms: dict[str, int] = {}
        self._limits: Mapping[str, float] = {}
        self._limit: float | None = None
        self._quotas: dict[str | None, float] = {}

    def configure(self, limit: int | None, of_listeners: Mapping[str, int]) -> None:
        """Set the broker-wide limit (None for unlimited) and the per-listener limits."""
        self._limit, self._limits = limit, of_listeners

    def follow(self, quotas: Mapping[Entity, Mapping[str, float]]) -> None:
        """Replace the per-IP quotas."""
        found: dict[str | None, float] = {}
        for entity, rates in quotas.items():
            names = dict(entity)
            if IP in names and OF_ADDRESS in rates:
                name = names[IP]
                found[None if name is None else address(name) or name] = rates[OF_ADDRESS]
        self._quotas = found

    def broken_by(self, listener: str, host: str, now: float) -> str | None:
        """Return the name of the rate limit that rejects a new connection, or None."""
        now_ms = int(now * MS)
        if self._quotas and self._is_too_much(address(host) or host, now_ms):
            return OF_ADDRESS
        return OF_BROKER if self._free_at_ms.get(listener, 0) - now_ms > LONGEST_WAIT_MS else None

    def wait_s(self, listener: str, now: float) -> float:
        """Record an admitted connection and return the seconds for which it must be muted."""
        now_ms = int(now * MS)
        comes_at_ms = max(now_ms, self._free_at_ms.get(listener, 0))
        wait_ms = 0
        if self._limit is not None and listener != self._protected:
            wait_ms = self._wait_ms(self._all, self._limit, comes_at_ms)
        limit = self._limits.get(listener.lower())
        if limit is not None:
            wait_ms = max(wait_ms, self._wait_ms(self._of_listener.of(listener, now_ms), limit, comes_at_ms))
        self._free_at_ms[listener] = comes_at_ms + wait_ms
        return (comes_at_ms + wait_ms - now_ms) / MS

    def _wait_ms(self, used: Rate, limit: float, now_ms: int) -> int:
        used.record(1, now_ms)
        return min(used.throttle_ms(max(limit, _LEAST), now_ms), self._window.sample_ms)

    def _is_too_much(self, host: str, now_ms: int) -> bool:
        limit = self._quotas.get(host, self._quotas.get(None))
        if limit is None:
            return False
        used = self._of_address.of(host, now_ms)
        if not self._wait_ms(used, limit, now_ms):
            return False
        used.record(-1, now_ms)
        return True
