"""How often clients may connect (KIP-612): as a whole, by one listener, and from one address.

Over the rate of the broker or of a listener a connection is taken, and waits until the listener comes to it, as if it
were not accepted yet. Over that of its address (the quota `connection_creation_rate`) it is closed.

Invariants
- A listener comes to one connection after the other; who would wait for more than `LONGEST_WAIT_MS` is closed.
- The listener between brokers does not count to the broker's rate, where there are others beside it.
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
"""In place of a rate of 0."""


class ConnectionRates:
    """The rates of one broker (or one controller).

    Args:
        config: says over which window they are taken.
        protected: the inter-broker listener, where there are others.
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
        """Go by these rates from now on; None: any."""
        self._limit, self._limits = limit, of_listeners

    def follow(self, quotas: Mapping[Entity, Mapping[str, float]]) -> None:
        """Go by the quotas of addresses from now on."""
        found: dict[str | None, float] = {}
        for entity, rates in quotas.items():
            names = dict(entity)
            if IP in names and OF_ADDRESS in rates:
                name = names[IP]
                found[None if name is None else address(name) or name] = rates[OF_ADDRESS]
        self._quotas = found

    def broken_by(self, listener: str, host: str, now: float) -> str | None:
        """Somebody connects: the rate that it breaks, if any."""
        now_ms = int(now * MS)
        if self._quotas and self._is_too_much(address(host) or host, now_ms):
            return OF_ADDRESS
        return OF_BROKER if self._free_at_ms.get(listener, 0) - now_ms > LONGEST_WAIT_MS else None

    def wait_s(self, listener: str, now: float) -> float:
        """Somebody was let in: the time until the listener comes to it."""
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
