"""Usage meters for quotas. Clients that share a quota share one meter.

Creating a meter also evicts some idle meters, so the meters of short-lived client IDs do not accumulate. A meter can be
evicted as soon as it has been unused for one quota window, whereas Apache Kafka waits an hour.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from typing import Final, Generic, Protocol, TypeVar

EVICTION_CHECKS: Final = 2
"""The number of quota meters that are checked for eviction whenever a new meter is created.

It is greater than 1 so that idle meters are removed faster than new ones are added.
"""


class Meter(Protocol):
    """The interface of a quota usage meter, which is either a rate or a token bucket."""

    def is_idle(self, now_ms: int) -> bool:
        """Return whether the meter is equivalent to a new one and can be evicted."""
        ...


M = TypeVar("M", bound=Meter)
K = TypeVar("K")


class Meters(Generic[K, M]):
    """A mapping from quota keys to usage meters, which creates missing meters with `factory`."""

    __slots__ = ("_factory", "_meters")

    def __init__(self, factory: Callable[[], M]) -> None:
        self._factory = factory
        self._meters: OrderedDict[K, M] = OrderedDict()  # least recently used first

    def __len__(self) -> int:
        return len(self._meters)

    def get_or_create(self, key: K, now_ms: int) -> M:
        """Return the meter for `key`, creating it if necessary."""
        meter = self._meters.get(key)
        if meter is None:
            self._evict_idle(now_ms)
            meter = self._meters[key] = self._factory()
        else:
            self._meters.move_to_end(key)
        return meter

    def _evict_idle(self, now_ms: int) -> None:
        for _ in range(min(EVICTION_CHECKS, len(self._meters))):
            key, meter = self._meters.popitem(last=False)
            if not meter.is_idle(now_ms):
                self._meters[key] = meter  # not idle yet, so check it again after the others
