"""Places the replicas of new partitions, striping them across racks and then across the brokers of each rack.

Racks are used in random order, and the starting rack advances by one with each partition. Within a rack, brokers are
used in random order, unfenced before fenced, and the starting broker also advances by one with each partition. This
spreads leaders and replicas evenly, and puts consecutive replicas in different racks while there are enough racks. The
orders are reshuffled after as many partitions as there are unfenced brokers, so that each leader's followers are spread
too. Existing replicas are not considered.

Invariants:
- A broker holds at most one replica of a partition.
- The first replica, which is the preferred leader, is never on a fenced broker.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.cluster.controller.decision import ApiError
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.cluster import ClusterImage
    from blumfeld.env.entropy import Entropy


class UsableBroker(NamedTuple):
    """A broker that can receive new replicas."""

    id: int
    rack: str | None
    fenced: bool


def usable_brokers(cluster: ClusterImage) -> list[UsableBroker]:
    """Return the brokers that can receive new replicas, including fenced brokers.

    A broker is excluded while it is in controlled shutdown, or if all of its log directories are cordoned.
    """
    return [
        UsableBroker(broker.id, broker.rack, broker.fenced)
        for broker in cluster.brokers.values()
        if (broker.fenced or not broker.in_controlled_shutdown) and broker.accepts_replicas
    ]


class _Ring:
    """A round-robin list of either the fenced or the unfenced brokers of a rack.

    The starting position in the list advances by one broker with each new partition.
    """

    __slots__ = ("_offset", "_partition", "_used", "ids")

    def __init__(self, ids: list[int]) -> None:
        self.ids = ids
        self._partition = -1
        self._offset = -1
        self._used = 0

    def next(self, partition: int) -> int | None:
        """Return the broker for the partition's next replica, in round-robin order.

        Return None if every broker in this list has already been chosen for the partition.
        """
        if self._partition != partition:
            self._partition = partition
            self._offset += 1
            self._used = 0
        if self._used == len(self.ids):
            return None
        broker = self.ids[(self._offset + self._used) % len(self.ids)]
        self._used += 1
        return broker


class _Rack:
    __slots__ = ("fenced", "unfenced")

    def __init__(self) -> None:
        self.unfenced = _Ring([])
        self.fenced = _Ring([])

    def next(self, partition: int) -> int | None:
        unfenced = self.unfenced.next(partition)
        return self.fenced.next(partition) if unfenced is None else unfenced


class ReplicaPlacer:
    """Assigns replicas to new partitions (Kafka's `StripedReplicaPlacer`)."""

    def __init__(self, brokers: Iterable[UsableBroker], entropy: Entropy) -> None:
        self._entropy = entropy
        by_rack: dict[str | None, _Rack] = {}
        for broker in sorted(brokers, key=lambda b: (b.rack is not None, b.rack or "", b.id)):
            rack = by_rack.setdefault(broker.rack, _Rack())
            (rack.fenced if broker.fenced else rack.unfenced).ids.append(broker.id)
        self._racks = list(by_rack.values())
        self._unfenced = sum(len(rack.unfenced.ids) for rack in self._racks)
        self._total = self._unfenced + sum(len(rack.fenced.ids) for rack in self._racks)
        self._partition = 0
        self._since_shuffle = 0

    def place(self, count: int, replication_factor: int) -> list[list[int]] | ApiError:
        """Return the replica lists of `count` new partitions, or an error if there are not enough brokers."""
        error = self._validate(replication_factor)
        if error is not None:
            return error
        self._shuffle()
        return [self._next(replication_factor) for _ in range(count)]

    def _validate(self, replication_factor: int) -> ApiError | None:
        code = ErrorCode.INVALID_REPLICATION_FACTOR
        if replication_factor <= 0:
            return ApiError(
                code, f"Invalid replication factor {replication_factor}: the replication factor must be positive."
            )
        if self._unfenced == 0:
            return ApiError(code, "All brokers are currently fenced, or have all their log directories cordoned.")
        if replication_factor > self._total:
            return ApiError(
                code,
                f"The target replication factor of {replication_factor} cannot be reached because only"
                f" {self._total} broker(s) are registered or some brokers have all their log directories cordoned.",
            )
        return None

    def _next(self, replication_factor: int) -> list[int]:
        if self._since_shuffle == self._unfenced:
            self._shuffle()
        racks, partition = self._racks, self._partition
        start = partition % len(racks)
        replicas: list[int] = []
        leader_rack = start
        while not replicas:
            leader = racks[leader_rack].unfenced.next(partition)
            if leader is not None:
                replicas.append(leader)
            else:
                leader_rack = (leader_rack + 1) % len(racks)
        rack, skip = start, leader_rack  # Skip the leader's rack once, because it already has a replica.
        while len(replicas) < replication_factor:
            if rack == skip:
                skip = -1
                rack = (rack + 1) % len(racks)
            broker = racks[rack].next(partition)
            rack = (rack + 1) % len(racks)
            if broker is not None:
                replicas.append(broker)
        self._partition += 1
        self._since_shuffle += 1
        return replicas

    def _shuffle(self) -> None:
        self._since_shuffle = 0
        self._entropy.shuffle(self._racks)
        for rack in self._racks:
            for ring in (rack.unfenced, rack.fenced):
                self._entropy.shuffle(ring.ids)
