"""Checks the replication invariants after every simulation step.

The checker keeps a reference copy of each partition's committed batches, taken from the first leader that commits them.

Invariants:
- Each leader epoch of a partition has at most one leader.
- All replicas have the same bytes at the same offsets below their high watermarks.
- The leader, every ISR member and every eligible leader replica (KIP-966) has all committed records. A replica that
  lost its page cache in a crash is exempt until the controller learns of the crash.
- The controller falls back to the last known leader only after min.insync.replicas such replicas shut down uncleanly.
- After healing, every partition has a leader and a full ISR, and its replicas are identical.

A partition is exempt from these guarantees after an election under unclean.leader.election.enable, or after too many
replicas lose their page cache. With eligible leader replicas, `DurabilityGuarantee` defines that limit; otherwise it is
half of the ISR.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import TYPE_CHECKING

from blumfeld.cluster.metadata.topics import RECOVERING
from blumfeld.protocol.batch import iterate_batches
from tests.sim.cluster.durability import DurabilityGuarantee

if TYPE_CHECKING:
    from collections.abc import Iterator

    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.metadata.topics import PartitionRegistration
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.protocol.primitives import Buffer
    from blumfeld.storage.log.unified_log import Log
    from tests.sim.cluster.broker import SimBroker
    from tests.sim.cluster.world import World

Key = tuple[bytes, int]


class Violation(AssertionError):
    """A violated invariant."""


def require(holds: bool, what: str) -> None:
    if not holds:
        raise Violation(what)


def contents(log: Log, start: int, end: int) -> Iterator[Buffer]:
    """Yield the bytes of the log's batches from offset `start` up to `end`."""
    while start < end:
        result = log.read(start, 1 << 20, upper=end)
        if result.blocking_read is not None:
            result = result.blocking_read()
        require(len(result.records) > 0, f"{log} has nothing at {start}, but {end} is committed")
        yield result.records
        start = result.next_offset


class CommittedLog:
    """The reference copy of one partition's committed batches, by base offset."""

    def __init__(self) -> None:
        self.bases: list[int] = []
        self.batches: list[bytes] = []
        self.end = 0

    def add(self, base: int, next_offset: int, data: bytes) -> None:
        self.bases.append(base)
        self.batches.append(data)
        self.end = next_offset

    def at(self, base: int) -> bytes | None:
        """Return the batch with base offset `base`, if any."""
        index = bisect_right(self.bases, base) - 1
        return self.batches[index] if index >= 0 and self.bases[index] == base else None


class Checks:
    """The invariant checker of one simulation."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.committed_logs: dict[Key, CommittedLog] = {}
        self.leaders: dict[tuple[Key, int], int] = {}
        self.lost: dict[int, set[Key]] = {}
        """For each broker, the partitions whose ISR still lists it although it lost its page cache."""
        self.exempt: set[Key] = set()
        self.promises: dict[Key, DurabilityGuarantee] = {}
        """The durability guarantee of each partition, if eligible leader replicas are enabled."""
        self._registrations: dict[Key, PartitionRegistration] = {}
        self._crashes: dict[int, tuple[int, bool]] = {}
        """For each broker, the broker epoch of its last crash and whether that was a power loss."""
        self._verified: dict[Partition, int] = {}
        self._leader_epochs: dict[Key, int] = {}

    def truth(self, key: Key) -> CommittedLog:
        found = self.committed_logs.get(key)
        if found is None:
            found = self.committed_logs[key] = CommittedLog()
        return found

    # Events

    def crashed(self, broker: SimBroker, *, power_lost: bool) -> None:
        """Record an unclean shutdown. After a power loss the broker may have lost unsynced writes."""
        if not self.world.has_eligible_replicas:
            if power_lost:
                self._cache_lost(broker)
            return
        image = self.world.controller.image
        known = image.cluster.brokers.get(broker.node_id)
        if known is None:
            return
        self._crashes[broker.node_id] = known.epoch, power_lost
        for key, promise in self.promises.items():
            partition = image.topics.partition(*key)
            if partition is not None and broker.node_id in partition.replicas:
                had_all = broker.node_id in (*partition.isr, *partition.elr)
                promise.died(broker.node_id, known.epoch, had_all=had_all, lost_cache=power_lost)
                if promise.is_void:
                    self.exempt.add(key)

    def may_crash(self, broker: SimBroker, *, power_lost: bool) -> bool:
        """Return whether this crash keeps the durability guarantee of every partition with a minimum ISR above 1."""
        topics = self.world.controller.image.topics
        for key, promise in self.promises.items():
            partition = topics.partition(*key)
            if key in self.exempt or partition is None or promise.least == 1:
                continue
            counts = broker.node_id in (*partition.isr, *partition.elr)
            is_at_stake = power_lost or promise.lost_caches
            if counts and is_at_stake and promise.deaths(also=broker.node_id) >= promise.least:
                return False
        return True

    def _cache_lost(self, broker: SimBroker) -> None:
        lost = self.lost.setdefault(broker.node_id, set())
        for topic in self.world.controller.image.topics.by_id.values():
            for index, partition in topic.partitions.items():
                if broker.node_id in partition.isr:
                    lost.add((topic.id, index))
        self._update_exemptions(self.world.controller.image)

    def metadata_appended(self, image: MetadataImage) -> None:
        """Update the exemptions and guarantees after the controller appends metadata."""
        for broker_id, keys in self.lost.items():
            for key in list(keys):
                partition = image.topics.partition(*key)
                if partition is None or broker_id not in partition.isr:
                    keys.discard(key)
        self._update_exemptions(image)
        for topic in image.topics.by_id.values():
            for index, partition in topic.partitions.items():
                key = (topic.id, index)
                if self.world.has_eligible_replicas:
                    self._update_guarantee(key, topic.name, partition, image)
                elif partition.leader_recovery_state == RECOVERING:
                    self.exempt.add(key)
                if self._leader_epochs.get(key, 0) != partition.leader_epoch:
                    self._leader_epochs[key] = partition.leader_epoch
                    self.world.counts["election" if partition.leader >= 0 else "leaderless"] += 1

    def _update_guarantee(self, key: Key, topic: str, partition: PartitionRegistration, image: MetadataImage) -> None:
        rules = self.world.controller.settings.configs.for_elections(image, topic)
        min_in_sync = min(rules.min_in_sync, len(partition.replicas))
        promise = self.promises.get(key)
        if promise is None:
            promise = self.promises[key] = DurabilityGuarantee(min(min_in_sync, len(partition.isr)))
            for broker_id in partition.isr:  # The controller may not know of a crash yet.
                epoch, power_lost = self._crashes.get(broker_id, (-1, False))
                if epoch == image.cluster.brokers[broker_id].epoch:
                    promise.died(broker_id, epoch, had_all=True, lost_cache=power_lost)
        before = self._registrations.get(key, partition)
        self._registrations[key] = partition
        if (
            partition.leader_recovery_state == RECOVERING
            and partition.isr == (partition.leader,)
            and partition.leader not in (*before.isr, *before.elr)
        ):
            self.world.counts["unclean election"] += 1
            if rules.unclean:
                self.exempt.add(key)
            require(
                key in self.exempt or promise.deaths() >= promise.least,
                f"{topic}-{key[1]} elected its last known leader after only {promise.deaths()} crashes: "
                f"{before} → {partition}",
            )
        promise.changed(partition, image.cluster, min_in_sync)
        if promise.is_void:
            self.exempt.add(key)

    def _update_exemptions(self, image: MetadataImage) -> None:
        for key in {key for keys in self.lost.values() for key in keys}:
            partition = image.topics.partition(*key)
            if partition is not None:
                lost = sum(key in self.lost.get(member, ()) for member in partition.isr)
                if 2 * lost >= len(partition.isr):
                    self.exempt.add(key)

    # Checks after every step

    def after_step(self) -> None:
        for broker in self.world.brokers.values():
            if broker.is_up:
                for partition in broker.replicas.all():
                    self._check_replica(broker, partition)
        self._check_in_sync()

    def _check_replica(self, broker: SimBroker, partition: Partition) -> None:
        key = (partition.topic_id, partition.index)
        if partition.is_leader:
            known = self.leaders.setdefault((key, partition.leader_epoch), broker.node_id)
            if known != broker.node_id:
                raise Violation(f"brokers {known} and {broker.node_id} both lead {partition!r}")
        log = partition.log
        if not log.log_start_offset <= log.high_watermark <= log.log_end_offset:
            offsets = f"{log.log_start_offset} <= {log.high_watermark} <= {log.log_end_offset}"
            raise Violation(f"expected {offsets} in {partition!r}")
        if key not in self.exempt and (partition.is_leader or partition.confirmed_epoch == partition.leader_epoch):
            verified = self._verified.get(partition, 0)
            if log.high_watermark != verified:
                self._verify(broker, partition, key, max(min(verified, log.high_watermark), log.log_start_offset))

    def _verify(self, broker: SimBroker, partition: Partition, key: Key, start: int) -> None:
        """Compare newly committed batches with the reference copy, or add them to it."""
        truth, log = self.truth(key), partition.log
        end = log.high_watermark
        for records in contents(log, start, end):
            for batch in iterate_batches(records):
                data = bytes(batch.view)
                if batch.base_offset >= truth.end:
                    require(
                        partition.is_leader,
                        f"follower {broker.node_id} committed {partition!r} further than any leader",
                    )
                    truth.add(batch.base_offset, batch.next_offset, data)
                    self.world.counts["committed"] += batch.next_offset - batch.base_offset
                elif batch.base_offset >= start:
                    require(
                        truth.at(batch.base_offset) == data,
                        f"broker {broker.node_id} has a different batch at offset {batch.base_offset} of {partition!r}",
                    )
        self._verified[partition] = end

    def _check_in_sync(self) -> None:
        """Check that every ISR member and eligible leader replica has all committed records."""
        world = self.world
        for topic in world.controller.image.topics.by_id.values():
            for index, registration in topic.partitions.items():
                key = (topic.id, index)
                truth = self.committed_logs.get(key)
                if truth is None or not truth.end or key in self.exempt:
                    continue
                for member in (*registration.isr, *registration.elr):
                    broker = world.brokers[member]
                    if not broker.is_up or self._may_lack_anything(member, key):
                        continue
                    partition = broker.replicas.find(topic.id, index)
                    if partition is None:
                        continue  # The broker has not applied its metadata yet.
                    if partition.log_end_offset < truth.end:
                        raise Violation(
                            f"broker {member} is electable for {partition!r} but lacks committed records "
                            f"below offset {truth.end}"
                        )

    def _may_lack_anything(self, member: int, key: Key) -> bool:
        """Return whether the replica crashed and the controller does not know it yet."""
        promise = self.promises.get(key)
        unheard = promise is not None and promise.has_unreported_crash(member, self.world.controller.image.cluster)
        return unheard or key in self.lost.get(member, ())

    # Final checks

    def converged(self) -> str | None:
        """Return None if every partition has fully recovered, otherwise a description of the first problem."""
        world = self.world
        for topic in world.controller.committed_image.topics.by_id.values():
            for index, registration in topic.partitions.items():
                name = f"{topic.name}-{index}"
                if registration.leader < 0 or set(registration.isr) != set(registration.replicas):
                    return f"{name}: leader {registration.leader}, isr {registration.isr}"
                if registration.is_reassigning:
                    return f"{name} is still being reassigned"
                replicas = [world.brokers[member].replicas.find(topic.id, index) for member in registration.replicas]
                if any(replica is None for replica in replicas):
                    return f"{name} is missing on one of its replicas"
                ends = {(r.log_end_offset, r.high_watermark) for r in replicas if r is not None}
                if len(ends) > 1 or any(end != high for end, high in ends):
                    return f"{name}: (end, high watermark) {ends}"
        return None

    def replicas_are_equal(self) -> None:
        """Check that the replicas are byte-for-byte identical from the highest log start offset."""
        world = self.world
        for topic in world.controller.committed_image.topics.by_id.values():
            for index, registration in topic.partitions.items():
                replicas = []
                for member in registration.replicas:
                    replica = world.brokers[member].replicas.find(topic.id, index)
                    assert replica is not None
                    replicas.append(replica)
                start = max(replica.log_start_offset for replica in replicas)
                logs = {b"".join(contents(replica.log, start, replica.log_end_offset)) for replica in replicas}
                require(len(logs) == 1, f"the replicas of {topic.name}-{index} differ after healing")
