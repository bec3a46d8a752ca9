"""Which replica a consumer shall read from: one in its own rack (KIP-392, `replica.selector.class`).

Owns the choice, which the partition's leader makes anew for each of a consumer's fetches. Pure; imported only where a
selector is configured.

Invariant: whoever is named can serve that very offset: it is in sync, unfenced, listens where the consumer came in, and
has been seen at or beyond the offset. A consumer that its leader sends on is never sent back for the same reason.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from blumfeld.cluster.replica.partition import Partition

THE_LEADER: Final = -1
"""Nobody is nearer: the leader answers itself."""


def nearest_in_rack(partition: Partition, offset: int, rack: str, listener: str) -> int:
    """The broker to read `partition` from at `offset`, for a client in `rack`; `THE_LEADER` where that does not matter.

    Of several followers in the rack it is the one that is furthest, as by Apache Kafka's RackAwareReplicaSelector.
    """
    brokers = partition.membership.cluster.brokers
    own = brokers.get(partition.membership.node_id)
    if not rack or not partition.is_leader or (own is not None and own.rack == rack and not own.fenced):
        return THE_LEADER
    in_sync, best, furthest = partition.isr.committed, THE_LEADER, (-1, 0.0, -1)
    for follower in partition.followers.values():
        broker = brokers.get(follower.broker_id)
        if broker is None or broker.fenced or broker.rack != rack or listener not in broker.listeners:
            continue
        if follower.broker_id in in_sync and 0 <= follower.log_start_offset <= offset <= follower.log_end_offset:
            how_far = (follower.log_end_offset, follower.last_caught_up, follower.broker_id)
            if how_far > furthest:
                best, furthest = follower.broker_id, how_far
    return best
