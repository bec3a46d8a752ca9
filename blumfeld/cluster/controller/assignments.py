"""Validates manual replica assignments and builds the initial state of new partitions.

Invariant: a new partition starts in leader epoch 0. Its ISR consists of the active replicas in assignment order, and
the first of them is the leader.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from blumfeld.cluster.controller.decision import ApiError
from blumfeld.cluster.metadata.topics import PartitionRegistration
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.cluster import ClusterImage


def new_partition(
    cluster: ClusterImage, replicas: tuple[int, ...], directories: tuple[bytes, ...]
) -> PartitionRegistration:
    """Return the initial state of a new partition.

    The active replicas form the ISR, and the first of them is the leader.
    """
    isr = tuple(replica for replica in replicas if cluster.is_active(replica))
    return PartitionRegistration(replicas, isr, isr[0], 0, 0, directories)


def validate_manual_assignment(
    cluster: ClusterImage, replicas: Sequence[int], replication_factor: int | None, current: Sequence[int] = ()
) -> ApiError | None:
    """Validate a manual replica assignment.

    Return an error if the replica list is empty, names an unregistered broker, or names a broker twice. If
    `replication_factor` is given, the list must also have exactly that many replicas. A broker whose log directories
    are all cordoned is allowed only if it is among the partition's `current` replicas.
    """
    code = ErrorCode.INVALID_REPLICA_ASSIGNMENT
    if not replicas:
        return ApiError(code, "The manual partition assignment includes an empty replica list.")
    previous: int | None = None
    for replica in sorted(replicas):
        if replica not in cluster.brokers:
            return ApiError(
                code,
                f"The manual partition assignment includes broker {replica}, but no such broker is registered.",
            )
        if replica not in current and not cluster.brokers[replica].accepts_replicas:
            return ApiError(
                code,
                f"Broker {replica} accepts no new replicas, because all its log directories are cordoned. Choose"
                " another broker, or change its cordoned.log.dirs.",
            )
        if replica == previous:
            return ApiError(code, f"The manual partition assignment includes the broker {replica} more than once.")
        previous = replica
    if replication_factor is not None and len(replicas) != replication_factor:
        return ApiError(
            code,
            f"The manual partition assignment includes a partition with {len(replicas)} replica(s), but this is not"
            f" consistent with previous partitions, which have {replication_factor} replica(s).",
        )
    return None


def check_has_active_replica(cluster: ClusterImage, replicas: Sequence[int], index: int) -> ApiError | None:
    if any(cluster.is_active(replica) for replica in replicas):
        return None
    return ApiError(
        ErrorCode.INVALID_REPLICA_ASSIGNMENT,
        f"All brokers specified in the manual partition assignment for partition {index} are fenced or in"
        " controlled shutdown.",
    )
