"""Selects a replica in the consumer's rack for follower fetching (KIP-392, `replica.selector.class`).

The partition leader makes the choice for each consumer fetch.

Invariant: the selected follower can serve the requested offset. It is in sync, is unfenced, has the consumer's
listener, and its log covers the offset.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from blumfeld.cluster.replica.partition import Partition

NO_PREFERRED_REPLICA: Final = -1
"""The broker ID that means that the leader serves the fetch itself.

It is returned when no follower is preferred.
"""


def select_replica_in_rack(partition: Partition, offset: int, rack: str, listener: str) -> int:
    """Return the follower that a consumer in `rack` should read from, or `NO_PREFERRED_REPLICA` for the leader.

    Like Kafka's RackAwareReplicaSelector, this picks the most caught-up follower in the rack.
    """
    brokers = partition.membership.cluster.brokers
    own = brokers.get(partition.membership.node_id)
    if not rack or not partition.is_leader or (own is not None and own.rack == rack and not own.fenced):
        return NO_PREFERRED_REPLICA
    in_sync, best, best_progress = partition.isr.committed, NO_PREFERRED_REPLICA, (-1, 0.0, -1)
    for follower in partition.followers.values():
        broker = brokers.get(follower.broker_id)
        if broker is None or broker.fenced or broker.rack != rack or listener not in broker.listeners:
            continue
        if follower.broker_id in in_sync and 0 <= follower.log_start_offset <= offset <= follower.log_end_offset:
            progress = (follower.log_end_offset, follower.last_caught_up, follower.broker_id)
            if progress > best_progress:
                best, best_progress = follower.broker_id, progress
    return best
