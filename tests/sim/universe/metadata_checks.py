"""Replay the committed metadata log and check every decision of the controller.

Invariants checked
- Every node publishes exactly the image that the committed log gives at that offset, also after loading a snapshot.
- A leader is in the ISR, the ISR and the ELR are disjoint subsets of the replicas, and epochs rise with each change.
- A broker that is fenced or shutting down neither becomes a leader nor joins an ISR, and a fenced broker leads nothing.
- A new incarnation of a broker starts fenced, with a higher epoch and outside every ISR.
- Producer ID blocks never overlap.

`replica_checks.py` checks that the members of the ISR and the ELR have the committed records.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.cluster.metadata.delta import MetadataDelta
from blumfeld.cluster.metadata.image import EMPTY_IMAGE, MetadataImage
from blumfeld.protocol.messages import metadata_log
from tests.sim.universe.history import Partition, Violation

if TYPE_CHECKING:
    from collections.abc import Iterator

    from blumfeld.cluster.metadata.topics import PartitionRegistration
    from blumfeld.protocol.schema import Record
    from blumfeld.testing.simulation import SimulatedNode
    from tests.sim.universe.stored import Batch

_TRANSACTION_RECORDS = (
    metadata_log.BeginTransactionRecord,
    metadata_log.EndTransactionRecord,
    metadata_log.AbortTransactionRecord,
)


class MetadataChecks:
    """`image` is the latest committed metadata, whether or not any broker has seen it."""

    def __init__(self) -> None:
        self.image = EMPTY_IMAGE
        self.leaders: dict[tuple[bytes, int, int], int] = {}
        """The leader by topic ID, partition and leader epoch."""
        self._images: dict[int, MetadataImage] = {-1: EMPTY_IMAGE}
        self._published: dict[int, MetadataImage] = {}

    def registration(self, topic_partition: Partition) -> PartitionRegistration | None:
        topic = self.image.topics.get(topic_partition[0])
        return None if topic is None else topic.partitions.get(topic_partition[1])

    def registrations(self) -> Iterator[tuple[Partition, PartitionRegistration]]:
        for topic in self.image.topics.by_id.values():
            for index, registration in topic.partitions.items():
                yield (topic.name, index), registration

    def apply(self, batch: Batch) -> None:
        """Replay and check the next committed batch."""
        for stored in () if batch.is_control else batch.records:
            assert stored.value is not None
            record = metadata_log.decode_metadata_record(stored.value)
            if not isinstance(record, _TRANSACTION_RECORDS):
                before = self.image
                self.image = MetadataDelta(before).replay_all([record]).apply(stored.offset, batch.leader_epoch)
                reason = self._why_invalid(record, before, stored.offset)
                if reason is not None:
                    raise Violation(f"metadata record {stored.offset} is invalid because {reason}: {record}")
        self._images[batch.end - 1] = self.image
        brokers = self.image.cluster.brokers
        for topic_partition, registration in self.registrations():
            if registration.leader in brokers and brokers[registration.leader].fenced:
                raise Violation(f"fenced broker {registration.leader} leads {topic_partition} after metadata {batch}")

    def check_node(self, node: SimulatedNode) -> None:
        """Check the image that a node has published."""
        loader = getattr(node.node, "_loader", None)
        if loader is None or loader.image is self._published.get(node.id):
            return
        image = loader.image
        expected = self._images.get(image.offset)
        if expected is None:
            raise Violation(f"{node.host.name} published metadata offset {image.offset}, which is not committed")
        self._published[node.id] = image
        self._compare(node, image, expected)
        controller = getattr(node.node, "_controller", None)
        if controller is not None and controller.is_active and controller.image[:2] == image[:2]:
            self._compare(node, controller.image, expected)

    @staticmethod
    def _compare(node: SimulatedNode, image: MetadataImage, expected: MetadataImage) -> None:
        for name in image._fields[2:]:
            found, wanted = getattr(image, name), getattr(expected, name)
            if found != wanted:
                raise Violation(f"{node.host.name} has {found} at metadata offset {image.offset}, expected {wanted}")

    def _why_invalid(self, record: Record, before: MetadataImage, offset: int) -> str | None:
        if isinstance(record, metadata_log.PartitionRecord | metadata_log.PartitionChangeRecord):
            topic, earlier = self.image.topics.by_id[record.topic_id], before.topics.by_id[record.topic_id]
            new = topic.partitions[record.partition_id]
            if self.leaders.setdefault((topic.id, record.partition_id, new.leader_epoch), new.leader) != new.leader:
                return f"it changes the leader within leader epoch {new.leader_epoch}"
            return _why_inconsistent(new) or self._why_invalid_change(earlier.partitions.get(record.partition_id), new)
        if isinstance(record, metadata_log.RegisterBrokerRecord):
            return self._why_invalid_registration(record, before, offset)
        if isinstance(record, metadata_log.ProducerIdsRecord) and record.next_producer_id <= before.next_producer_id:
            return f"producer IDs below {before.next_producer_id} were already allocated"
        return None

    def _why_invalid_change(self, old: PartitionRegistration | None, new: PartitionRegistration) -> str | None:
        joining = set(new.isr) if old is None else set(new.isr) - set(old.isr)
        if new.leader >= 0 and (old is None or new.leader != old.leader):
            joining.add(new.leader)
        brokers = self.image.cluster.brokers
        for broker_id in sorted(joining):
            if broker_id not in brokers or not brokers[broker_id].active:
                return f"broker {broker_id} is fenced or shutting down"
        if old is None:
            return None
        if new.partition_epoch <= old.partition_epoch or new.leader_epoch < old.leader_epoch:
            return f"the epochs do not rise after {old}"
        if new.leader_epoch == old.leader_epoch and not set(old.replicas) <= set(new.replicas):
            return "it removes a replica without a new leader epoch"
        return None

    def _why_invalid_registration(
        self, record: metadata_log.RegisterBrokerRecord, before: MetadataImage, offset: int
    ) -> str | None:
        old = before.cluster.brokers.get(record.broker_id)
        if old is None or old.incarnation_id == record.incarnation_id:
            return None
        if not old.epoch < record.broker_epoch <= offset or not record.fenced:
            return f"a new incarnation must be fenced and have an epoch above {old.epoch}"
        for topic_partition, registration in self.registrations():
            if record.broker_id in registration.isr and len(registration.isr) > 1:
                return f"the previous incarnation is still in the ISR of {topic_partition}"
        return None


def _why_inconsistent(partition: PartitionRegistration) -> str | None:
    members = [*partition.isr, *partition.elr]
    if len(set(members)) < len(members) or not set(members) <= set(partition.replicas):
        return f"the ISR and the ELR are not disjoint subsets of the replicas in {partition}"
    if partition.leader >= 0 and partition.leader not in partition.isr:
        return f"the leader is not in the ISR in {partition}"
    return None
