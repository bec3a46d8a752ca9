"""How much may be lost of a partition with eligible leader replicas (KIP-966): one count of unclean deaths each.

Invariant, which `checks.py` looks after: as long as fewer of those that had all that was committed died uncleanly than
min.insync.replicas, nothing of it is lost, and nobody leads who lacks it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.cluster import ClusterImage
    from blumfeld.cluster.metadata.topics import PartitionRegistration


class _Death(NamedTuple):
    """A broker that died uncleanly and has not been in sync since."""

    epoch: int
    """Under which the controller knew it."""
    had_all: bool
    """It was in sync, or eligible."""
    lost_cache: bool


class Promise:
    """One partition's."""

    __slots__ = ("_deaths", "least")

    def __init__(self, min_in_sync: int) -> None:
        self._deaths: dict[int, _Death] = {}
        self.least = min_in_sync
        """How many have anything that was committed."""

    def died(self, broker_id: int, epoch: int, *, had_all: bool, lost_cache: bool) -> None:
        before = self._deaths.get(broker_id, _Death(-1, False, False))
        self._deaths[broker_id] = _Death(epoch, had_all or before.had_all, lost_cache or before.lost_cache)

    def changed(self, partition: PartitionRegistration, cluster: ClusterImage, min_in_sync: int) -> None:
        """Metadata moved."""
        in_sync, counted_on = partition.isr, (*partition.isr, *partition.elr)
        self.least = min_in_sync if len(in_sync) >= min_in_sync else min(self.least, min_in_sync)
        for broker_id, death in list(self._deaths.items()):
            if self.is_unheard(broker_id, cluster):
                if broker_id in counted_on:
                    self._deaths[broker_id] = death._replace(had_all=True)
            elif broker_id in in_sync:
                del self._deaths[broker_id]

    def is_unheard(self, broker_id: int, cluster: ClusterImage) -> bool:
        """Whether it died, and the controller knows no later incarnation: then what it has may be anything."""
        death, broker = self._deaths.get(broker_id), cluster.brokers.get(broker_id)
        return death is not None and broker is not None and broker.epoch == death.epoch

    def deaths(self, also: int = -1) -> int:
        """How many that had everything died, `also` among them."""
        return len({also} | {broker_id for broker_id, death in self._deaths.items() if death.had_all}) - (also < 0)

    @property
    def lost_caches(self) -> bool:
        """Whether one of them may have lost something."""
        return any(death.lost_cache and death.had_all for death in self._deaths.values())

    @property
    def is_void(self) -> bool:
        return self.lost_caches and self.deaths() >= self.least
