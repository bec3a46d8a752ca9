"""Check the replication protocol across all replicas of all partitions.

Invariants checked
- Every member of the ISR and the ELR has every committed batch. A broker that lost data is exempt until it has
  registered again, because the controller cannot know about the loss earlier.
- A batch is committed only while at least min.insync.replicas replicas are in sync.
- A leader proposes a follower for the ISR only if it has reached the high watermark and the leader's epoch.
- Only the broker that the metadata names leads an epoch, and it has every committed batch.
- A leader's high watermark never decreases, and a follower's covers only committed batches.
- A restart changes no log, except that a power cut may remove data above the recovery point.
- The log start offset moves only as far as a client has asked or retention.bytes allows.
- A topic that is deleted and created again starts empty.
"""

from __future__ import annotations

import math
from collections import defaultdict
from random import Random
from typing import TYPE_CHECKING

from blumfeld.cluster.replica.partition import Role
from tests.sim.universe.history import History, Partition, Violation
from tests.sim.universe.ledger import Ledger
from tests.sim.universe.log_checks import CheckedLog
from tests.sim.universe.rehearsal import rehearse_recovery

if TYPE_CHECKING:
    from blumfeld.cluster.replica.partition import Partition as LivePartition
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.testing.simulation import SimulatedNode
    from tests.sim.universe.metadata_checks import MetadataChecks
    from tests.sim.universe.producer_model import EndedTransaction
    from tests.sim.universe.stored import Batch

    Commit = tuple[Partition, Batch, EndedTransaction | None]

REHEARSAL_CHANCE = 0.005
"""The probability of a recovery rehearsal after a log changes, which gives about ten per seed."""


class _Replica:
    """The last observed state of one replica. It outlives the process, as the files do."""

    def __init__(self, node: SimulatedNode, stored: CheckedLog, losses: tuple[int, int]) -> None:
        self.process = node.node
        self.stored = stored
        self.state: tuple[object, ...] = ()
        self.compared = 0
        """The log agrees with the ledger below this offset."""
        self.led_epoch = -1
        self.high_watermark = 0
        self.in_sync = 0
        self.proposal: object = None
        self.losses = losses
        """How often its node had lost its page cache, and how often any of its files, at the time of opening."""

    def compare(self, ledger: Ledger, end: int, reason: str) -> None:
        if end > self.compared:
            ledger.check_replica(self.stored, self.compared, end, reason)
            self.compared = end


class ReplicaChecks:
    """Observes every replica and builds the ledger of each partition."""

    def __init__(self, random: Random, metadata: MetadataChecks, history: History, min_in_sync: int) -> None:
        self.ledgers: defaultdict[Partition, Ledger] = defaultdict(Ledger)
        self._random = random
        self._metadata = metadata
        self._history = history
        self._min_in_sync = min_in_sync
        self._replicas: dict[tuple[int, Partition], _Replica] = {}
        self._deleted: set[Batch] = set()
        self._deposed_at_s: dict[Partition, float] = {}
        self._losses: defaultdict[int, tuple[int, int]] = defaultdict(lambda: (0, 0))
        self._exempt: dict[int, object] = {}
        """Brokers that may have lost data and have not registered again, each with the process that ran before."""

    def stored(self, node_id: int, topic_partition: Partition) -> CheckedLog:
        """Return a replica's log as last observed."""
        return self._replicas[node_id, topic_partition].stored

    def deposed_at_s(self, topic_partition: Partition) -> float:
        """Return the last time at which a broker acted as the leader of an epoch that the ledger has left behind."""
        return self._deposed_at_s.get(topic_partition, -math.inf)

    def expect_loss(self, node: SimulatedNode, *, of_flushed_data: bool) -> None:
        """Note that a node is about to lose its page cache or, if `of_flushed_data`, any of its files."""
        self._exempt[node.id] = node.node
        caches, files = self._losses[node.id]
        self._losses[node.id] = caches + 1, files + of_flushed_data

    def check(self, node: SimulatedNode) -> list[Commit]:
        """Check a node after a turn of its event loop. Return the batches that it newly committed."""
        if node.node is None or node.node.broker is None:
            return []
        broker = node.node.broker.broker
        commits: list[Commit] = []
        for topic in broker.image.topics.by_id.values():
            if topic.id not in self._metadata.image.topics.by_id:
                continue  # The topic is deleted, and this broker has not seen that yet.
            for index, partition in broker.replicas.partitions_of(topic.name).items():
                if partition.topic_id == topic.id:
                    commits += self._check_partition(node, (topic.name, index), partition)
        if node.id in self._exempt and self._exempt[node.id] is not node.node and node.is_up:
            del self._exempt[node.id]
            self.check_all_in_sync()
        return commits

    def forget_topic(self, name: str) -> None:
        """Drop the state of a deleted topic, except for the batches that must not come back."""
        for topic_partition in [topic_partition for topic_partition in self.ledgers if topic_partition[0] == name]:
            self._deleted.update(self.ledgers.pop(topic_partition).batches)
        self._replicas = {key: replica for key, replica in self._replicas.items() if key[1][0] != name}

    def check_all_in_sync(self) -> None:
        """Check the ISR and the ELR of all partitions, after the metadata has changed."""
        for topic_partition in self.ledgers:
            self._check_in_sync(topic_partition)

    def _check_partition(
        self, node: SimulatedNode, topic_partition: Partition, partition: LivePartition
    ) -> list[Commit]:
        log = partition.log
        replica = self._replicas.get((node.id, topic_partition))
        led_epoch = partition.leader_epoch if partition.role is Role.LEADER else -1
        if (
            0
            <= (led_epoch if replica is None else max(led_epoch, replica.led_epoch))
            < self.ledgers[topic_partition].leader_epoch
        ):
            self._deposed_at_s[topic_partition] = node.host.universe.elapsed_s
        state = (
            *(log, log.log_start_offset, log.high_watermark, log.log_end_offset, log.recovery_point, log.generation),
            *(partition.partition_epoch, partition.confirmed_epoch, partition.isr.proposal, *log.segments),
        )
        if (replica is not None and replica.state == state) or log.offline or log.deleted:
            return []
        earlier = None
        if replica is None or replica.stored.log is not log:
            caches, files = self._losses[node.id]
            is_loss_ahead = self._exempt.get(node.id) is node.node
            stored = CheckedLog.of_node(node, log, self._random, lambda: self._deleted_below(topic_partition, log))
            earlier, replica = replica, _Replica(node, stored, (caches - is_loss_ahead, files))
            self._replicas[node.id, topic_partition] = replica
        replica.state = state
        start = replica.stored.start
        if replica.stored.check():
            replica.compared = 0
            if self._deleted.intersection(replica.stored.batches):
                replica.stored.fail("it has batches of a deleted topic with the same name")
        if earlier is not None and earlier.process is not replica.process:
            self._check_restart(topic_partition, earlier, replica.stored, self._losses[node.id])
        if log.config.retention_bytes >= 0:
            has_deleted = log.log_start_offset > start and replica.led_epoch == partition.leader_epoch
            if has_deleted and log.size < log.config.retention_bytes:
                replica.stored.fail(f"retention left {log.size} of {log.config.retention_bytes} bytes")
        elif log.log_start_offset > self._history.deleted_below.get(topic_partition, 0):
            replica.stored.fail(f"the log starts at {log.log_start_offset}, but no client deleted the records before")
        ledger, commits = self.ledgers[topic_partition], []
        if partition.role is Role.LEADER:
            commits = self._check_leader(node, topic_partition, partition, replica)
        elif replica.led_epoch >= 0:  # It may have committed batches in the turn in which it stopped leading.
            commits = [
                (topic_partition, *added)
                for added in ledger.extend(replica.stored, log.high_watermark, replica.led_epoch)
            ]
            replica.led_epoch = -1
        if partition.role is Role.FOLLOWER and partition.confirmed_epoch == partition.leader_epoch:
            replica.compare(ledger, log.high_watermark, f"the follower's high watermark is {log.high_watermark}")
        self._check_in_sync(topic_partition)
        if replica.stored.is_whole and replica.stored.batches and self._random.random() < REHEARSAL_CHANCE:
            rehearse_recovery(replica.stored, self._random)
        return commits

    def _deleted_below(self, topic_partition: Partition, log: Log) -> int:
        """Return the offset below which a replica may have deleted records."""
        return (
            self.ledgers[topic_partition].end
            if log.config.retention_bytes >= 0
            else self._history.deleted_below.get(topic_partition, 0)
        )

    def _check_restart(
        self, topic_partition: Partition, earlier: _Replica, recovered: CheckedLog, losses: tuple[int, int]
    ) -> None:
        """Compare a log after a restart with the log before it."""
        before = earlier.stored
        if before.log.deleted or before.log.offline or recovered.end == 0:
            return  # The replica may have been removed by a reassignment. The ISR check covers this case.
        if losses[1] > earlier.losses[1]:
            return
        has_lost_cache = losses[0] > earlier.losses[0]
        kept = before.recovery_point if has_lost_cache else before.end
        if recovered.end < kept or (not has_lost_cache and recovered.end > before.end):
            recovered.fail(f"it ended at {before.end} (durable: {kept}) and ends at {recovered.end} after a restart")
        self.ledgers[topic_partition].check_replica(
            recovered, 0, min(kept, earlier.compared), "it had them before the restart"
        )

    def _check_leader(
        self, node: SimulatedNode, topic_partition: Partition, partition: LivePartition, replica: _Replica
    ) -> list[Commit]:
        stored, ledger, epoch = replica.stored, self.ledgers[topic_partition], partition.leader_epoch
        high_watermark = partition.log.high_watermark
        if (leader := self._metadata.leaders.get((partition.topic_id, topic_partition[1], epoch))) != node.id:
            stored.fail(f"it leads epoch {epoch}, but the metadata names {leader}")
        if replica.led_epoch == epoch and high_watermark < replica.high_watermark:
            stored.fail(f"the leader's high watermark fell from {replica.high_watermark} to {high_watermark}")
        in_sync = max(len(partition.isr.committed), replica.in_sync if replica.led_epoch == epoch else 0)
        replica.led_epoch, replica.high_watermark = epoch, high_watermark
        replica.in_sync = len(partition.isr.committed)
        if epoch >= ledger.leader_epoch:
            replica.compare(ledger, ledger.end, f"it leads epoch {epoch}")
        added = ledger.extend(stored, high_watermark, epoch)
        replica.compare(ledger, high_watermark, f"the leader's high watermark is {high_watermark}")
        if added and in_sync < min(self._min_in_sync, len(partition.followers) + 1):
            stored.fail(f"it committed {added[0][0]} with only {partition.isr}")
        self._check_isr_change(topic_partition, partition, replica, has_committed=bool(added))
        return [(topic_partition, batch, ended) for batch, ended in added]

    def _check_isr_change(
        self, topic_partition: Partition, partition: LivePartition, replica: _Replica, *, has_committed: bool
    ) -> None:
        """The controller may accept a proposed ISR at any moment, so its new members count from the proposal on."""
        stored, proposal, registration = (
            replica.stored,
            partition.isr.proposal,
            self._metadata.registration(topic_partition),
        )
        assert registration is not None
        if partition.partition_epoch > registration.partition_epoch:
            stored.fail(f"it uses partition epoch {partition.partition_epoch}, which is not committed")
        is_new, replica.proposal = proposal is not replica.proposal, proposal
        if proposal is None or not (is_new or has_committed) or partition.leader_epoch != registration.leader_epoch:
            return
        earlier_epochs = [batch.end for batch in stored.batches if batch.leader_epoch < partition.leader_epoch]
        needed = max([partition.log.high_watermark, *earlier_epochs[-1:]])
        for broker_id, broker_epoch in proposal.isr:
            follower = self._replicas.get((broker_id, topic_partition))
            is_current = self._metadata.image.cluster.brokers[broker_id].epoch == broker_epoch
            if broker_id in partition.isr.committed or follower is None or broker_id in self._exempt or not is_current:
                continue
            log = follower.stored.log  # A log is not observed in the turn in which its directory fails.
            if (log.log_end_offset if log.offline else follower.stored.end) < needed:
                stored.fail(f"it proposes broker {broker_id} for the ISR, which has {follower.stored.end} of {needed}")

    def _check_in_sync(self, topic_partition: Partition) -> None:
        registration, ledger = self._metadata.registration(topic_partition), self.ledgers[topic_partition]
        if registration is None or not ledger.end:
            return
        for broker_id in (*registration.isr, *registration.elr):
            replica = self._replicas.get((broker_id, topic_partition))
            if broker_id in self._exempt or (replica is not None and replica.compared >= ledger.end):
                continue
            reason = f"broker {broker_id} is in the ISR {registration.isr} or the ELR {registration.elr}"
            if replica is None:
                raise Violation(f"{topic_partition}: {reason}, but has no log")
            replica.compare(ledger, ledger.end, reason)
