"""Compute replica assignments for a reassignment. This module does no I/O.

The goals, in order of priority:
1. Every partition has the requested number of replicas, all on brokers that the caller allows.
2. The replicas of each partition are spread evenly across racks.
3. Every broker holds the same number of replicas.
4. As few replicas as possible move.
5. Every broker is the preferred leader of the same number of partitions.

All brokers that have no rack are treated as one rack, as in Apache Kafka.

Invariants:
- The same input always gives the same assignment.
- After a computed assignment has been applied, computing it again changes nothing.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping
from itertools import product
from typing import TYPE_CHECKING, TypeAlias

if TYPE_CHECKING:
    from blumfeld.client.admin.topology import PartitionState, TopicPartition

Assignment: TypeAlias = "dict[TopicPartition, tuple[int, ...]]"


class NotEnoughBrokers(ValueError):
    """A partition needs more replicas than there are brokers to hold them."""

    def __init__(self, partition: TopicPartition, needed: int, brokers: Collection[int]) -> None:
        self.available = len(brokers)
        listed = f" ({', '.join(map(str, sorted(brokers)))})" if brokers else ""
        super().__init__(
            f"{partition} needs {needed} replica(s), but only {len(brokers)} broker(s) can hold one{listed}"
        )


def rebalance(
    partitions: Mapping[TopicPartition, PartitionState],
    racks: Mapping[int, str | None],
    destinations: Collection[int],
    replication_factor: int | None = None,
) -> Assignment:
    """Plan an even spread of replicas across brokers, and return the replica lists that change.

    Args:
        partitions: The partitions to spread. Replicas of other partitions are not counted.
        racks: The rack of each broker that may hold replicas. Replicas are moved off brokers that are not listed.
        destinations: The brokers in `racks` that may receive replicas. The others, such as a broker that is down, keep
            their replicas unless the replication factor is lowered.
        replication_factor: The new number of replicas. With None, each partition keeps its current number of replicas.

    Raises:
        NotEnoughBrokers: There are too few brokers for a partition's replication factor.
    """
    planner = _Planner(partitions, racks, destinations)
    for partition, state in partitions.items():
        planner.resize(partition, replication_factor or len(state.replicas))
        planner.spread_across_racks(partition)
    planner.balance_replicas(move_existing=True)
    planner.balance_leaders(partitions)
    return planner.changes()


def drain(
    partitions: Mapping[TopicPartition, PartitionState],
    racks: Mapping[int, str | None],
    destinations: Collection[int],
    broker: int,
    max_replication_factor: int | None = None,
) -> Assignment:
    """Plan moving all replicas off `broker`, and return the replica lists that change.

    `racks` and `destinations` have the same meaning as in `rebalance`. `partitions` must hold all partitions of the
    cluster. If `max_replication_factor` is given, each partition that has a replica on `broker` is reduced to at most
    that many replicas.

    Raises:
        NotEnoughBrokers: There are too few brokers for a partition's replication factor.
    """
    remaining = {broker_id: rack for broker_id, rack in racks.items() if broker_id != broker}
    planner = _Planner(partitions, remaining, [broker_id for broker_id in destinations if broker_id != broker])
    affected = [partition for partition, state in partitions.items() if broker in state.replicas]
    for partition in affected:
        count = len(partitions[partition].replicas)
        planner.resize(partition, min(count, max_replication_factor or count))
    planner.balance_replicas(move_existing=False)
    planner.balance_leaders([partition for partition in affected if partitions[partition].replicas[0] == broker])
    return planner.changes()


class _Planner:
    """A replica assignment under construction. It counts each broker's replicas, both in total and by topic."""

    def __init__(
        self,
        partitions: Mapping[TopicPartition, PartitionState],
        racks: Mapping[int, str | None],
        destinations: Collection[int],
    ) -> None:
        self._before = partitions
        self._racks = racks
        self._destinations = sorted(destinations)
        self._replicas = {partition: list(state.replicas) for partition, state in partitions.items()}
        self._load = Counter[int]()
        self._topic_load: defaultdict[str, Counter[int]] = defaultdict(Counter)
        for partition, replicas in self._replicas.items():
            self._load.update(replicas)
            self._topic_load[partition.topic].update(replicas)

    def changes(self) -> Assignment:
        return {
            partition: tuple(replicas)
            for partition, replicas in self._replicas.items()
            if tuple(replicas) != self._before[partition].replicas
        }

    def resize(self, partition: TopicPartition, count: int) -> None:
        """Add or remove replicas until a partition has `count` of them.

        Replicas on brokers that are not in `racks` are always removed.
        """
        replicas, state = self._replicas[partition], self._before[partition]
        for broker in [broker_id for broker_id in replicas if broker_id not in self._racks]:
            self._remove(partition, broker)
        while len(replicas) > count:
            in_rack = self._rack_counts(replicas)
            ranks = (
                (
                    broker_id not in self._destinations,
                    in_rack[self._racks[broker_id]],
                    broker_id not in state.isr,
                    self._load[broker_id],
                    broker_id != state.leader,
                    broker_id,
                )
                for broker_id in replicas
            )
            self._remove(partition, max(ranks)[-1])
        while len(replicas) < count:
            broker_to_add = self._best_destination(partition)
            if broker_to_add is None:
                raise NotEnoughBrokers(partition, count, replicas)
            replicas.append(broker_to_add)
            self._count(partition, broker_to_add, 1)

    def spread_across_racks(self, partition: TopicPartition) -> None:
        """Spread a partition's replicas as evenly as possible across racks."""
        replicas = self._replicas[partition]
        while len(in_rack := self._rack_counts(replicas)) < len(replicas):
            movable = [broker_id for broker_id in replicas if broker_id in self._destinations]
            source = max(
                movable, key=lambda broker_id: (in_rack[self._racks[broker_id]], self._load[broker_id]), default=None
            )
            target = self._best_destination(partition)
            if source is None or target is None or in_rack[self._racks[source]] < in_rack[self._racks[target]] + 2:
                return
            self._move(partition, source, target)

    def balance_replicas(self, *, move_existing: bool) -> None:
        """Move replicas until the brokers hold nearly equal numbers of them.

        Replicas that the plan already copies to a new broker are moved first, because changing their destination copies
        no extra data. Other replicas move only if `move_existing` is true. In both cases, a move is preferred if it
        also spreads the replicas of the same topic more evenly across the brokers.
        """
        passes = list(product((False, True) if move_existing else (False,), (True, False)))
        quotas = self._quotas()
        for existing, within_topic in passes:
            self._sweep(quotas, existing=existing, within_topic=within_topic)
        # Racks can make the quotas unreachable. Each further move lowers the sum of squared counts, so the loop ends.
        while any(self._sweep(None, existing=existing, within_topic=within) for existing, within in passes):
            pass

    def balance_leaders(self, partitions: Collection[TopicPartition]) -> None:
        """Even out the preferred leaders by reordering the replicas of `partitions`, which copies no data."""
        leads = Counter(replicas[0] for replicas in self._replicas.values())
        topic_leads = Counter((partition.topic, replicas[0]) for partition, replicas in self._replicas.items())

        def sweep(within_topic: bool) -> bool:
            has_changed = False
            for partition in partitions:
                replicas, topic = self._replicas[partition], partition.topic
                old = replicas[0]
                candidates = [
                    (topic_leads[topic, broker_id], leads[broker_id], broker_id)
                    for broker_id in replicas[1:]
                    if broker_id in self._destinations
                    and leads[old] >= leads[broker_id] + 2
                    and (not within_topic or topic_leads[topic, old] >= topic_leads[topic, broker_id] + 2)
                ]
                if candidates:
                    new = min(candidates)[-1]
                    replicas.remove(new)
                    replicas.insert(0, new)
                    for broker, change in ((old, -1), (new, 1)):
                        leads[broker] += change
                        topic_leads[topic, broker] += change
                    has_changed = True
            return has_changed

        while sweep(within_topic=True) or sweep(within_topic=False):
            pass

    def _quotas(self) -> dict[int, int]:
        """Return the target replica count of each destination broker.

        If the replicas do not divide evenly, some brokers must hold one extra replica. The brokers that currently hold
        the most replicas are chosen for that, so that fewer replicas move.
        """
        if not self._destinations:
            return {}
        share, remainder = divmod(
            sum(self._load[broker_id] for broker_id in self._destinations), len(self._destinations)
        )
        fullest_first = sorted(self._destinations, key=lambda broker_id: -self._load[broker_id])
        return {broker: share + (rank < remainder) for rank, broker in enumerate(fullest_first)}

    def _sweep(self, quotas: Mapping[int, int] | None, *, existing: bool, within_topic: bool) -> bool:
        """Visit each replica once, and move it to a broker that holds at least two fewer replicas if possible.

        Return whether any replica moved.
        """
        load, racks, destinations = self._load, self._racks, set(self._destinations)
        has_moved = False
        lowest = min((load[broker_id] for broker_id in destinations), default=0)
        for partition, replicas in self._replicas.items():
            before, topic_load = self._before[partition].replicas, self._topic_load[partition.topic]
            for source in reversed(replicas):
                if source not in destinations or load[source] < lowest + 2:
                    continue
                if quotas is not None and load[source] <= quotas[source]:
                    continue
                if not existing and source in before and set(before) <= set(replicas):
                    continue
                in_rack = self._rack_counts(replicas)
                candidates = [
                    (target not in before, topic_load[target], load[target], target)
                    for target in self._destinations
                    if load[source] >= load[target] + 2
                    and (quotas is None or load[target] < quotas[target])
                    and target not in replicas
                    and (existing or source not in before or target in before)
                    and (not within_topic or topic_load[source] >= topic_load[target] + 2)
                    and (racks[target] == racks[source] or in_rack[racks[target]] < in_rack[racks[source]])
                ]
                if candidates:
                    self._move(partition, source, min(candidates)[-1])
                    lowest = min(load[broker_id] for broker_id in destinations)
                    has_moved = True
        return has_moved

    def _best_destination(self, partition: TopicPartition) -> int | None:
        replicas, topic_load = self._replicas[partition], self._topic_load[partition.topic]
        in_rack = self._rack_counts(replicas)
        return min(
            (broker_id for broker_id in self._destinations if broker_id not in replicas),
            key=lambda broker_id: (in_rack[self._racks[broker_id]], self._load[broker_id], topic_load[broker_id]),
            default=None,
        )

    def _rack_counts(self, replicas: list[int]) -> Counter[str | None]:
        return Counter(self._racks.get(broker_id) for broker_id in replicas)

    def _move(self, partition: TopicPartition, source: int, target: int) -> None:
        replicas = self._replicas[partition]
        replicas[replicas.index(source)] = target
        self._count(partition, source, -1)
        self._count(partition, target, 1)

    def _remove(self, partition: TopicPartition, broker: int) -> None:
        self._replicas[partition].remove(broker)
        self._count(partition, broker, -1)

    def _count(self, partition: TopicPartition, broker: int, change: int) -> None:
        self._load[broker] += change
        self._topic_load[partition.topic][broker] += change
