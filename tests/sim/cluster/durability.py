"""Tracks unclean shutdowns to determine whether a partition's durability guarantee (KIP-966) still applies.

Invariant, checked by `checks.py`: while fewer than min.insync.replicas replicas with all committed records have shut
down uncleanly, no committed record is lost and every leader has all of them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.cluster import ClusterImage
    from blumfeld.cluster.metadata.topics import PartitionRegistration


class _Crash(NamedTuple):
    """An unclean shutdown of a broker that has not rejoined the ISR since."""

    epoch: int
    """The broker epoch at the time of the crash."""
    had_all: bool
    """Whether the broker was in the ISR or an eligible leader replica."""
    lost_cache: bool


class DurabilityGuarantee:
    """The durability guarantee of one partition."""

    __slots__ = ("_deaths", "least")

    def __init__(self, min_in_sync: int) -> None:
        self._deaths: dict[int, _Crash] = {}
        self.least = min_in_sync
        """The minimum number of replicas that have each committed record."""

    def died(self, broker_id: int, epoch: int, *, had_all: bool, lost_cache: bool) -> None:
        before = self._deaths.get(broker_id, _Crash(-1, False, False))
        self._deaths[broker_id] = _Crash(epoch, had_all or before.had_all, lost_cache or before.lost_cache)

    def changed(self, partition: PartitionRegistration, cluster: ClusterImage, min_in_sync: int) -> None:
        """Update the guarantee after a metadata change."""
        in_sync, counted_on = partition.isr, (*partition.isr, *partition.elr)
        self.least = min_in_sync if len(in_sync) >= min_in_sync else min(self.least, min_in_sync)
        for broker_id, death in list(self._deaths.items()):
            if self.has_unreported_crash(broker_id, cluster):
                if broker_id in counted_on:
                    self._deaths[broker_id] = death._replace(had_all=True)
            elif broker_id in in_sync:
                del self._deaths[broker_id]

    def has_unreported_crash(self, broker_id: int, cluster: ClusterImage) -> bool:
        """Return whether the broker crashed and has not registered again, so that it may lack any record."""
        death, broker = self._deaths.get(broker_id), cluster.brokers.get(broker_id)
        return death is not None and broker is not None and broker.epoch == death.epoch

    def deaths(self, also: int = -1) -> int:
        """Return the number of crashed replicas that had all committed records, counting `also` as crashed."""
        return len({also} | {broker_id for broker_id, death in self._deaths.items() if death.had_all}) - (also < 0)

    @property
    def lost_caches(self) -> bool:
        """Whether any crashed replica that had all committed records lost its page cache."""
        return any(death.lost_cache and death.had_all for death in self._deaths.values())

    @property
    def is_void(self) -> bool:
        return self.lost_caches and self.deaths() >= self.least
