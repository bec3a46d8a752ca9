"""The `isr/hold` endpoint, which keeps a partition's ISR shrunk for a test.

The excluded replicas stop fetching the partition, and its leader removes them from the ISR immediately. Call the
endpoint on every broker that has a replica, and on the leader last.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, cast

from blumfeld.cluster.replica.follower_state import NEVER
from blumfeld.control.node import Refused
from blumfeld.control.troubles import Described, Troubles

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.replica_manager import Followed, ReplicaManager
    from blumfeld.control.node import Node

PATIENCE_S = 10.0
_LOOK_S = 0.01


class Held:
    """A wrapper around a broker's replica fetchers that stops selected partitions from being fetched."""

    def __init__(self, node: Node) -> None:
        self._replicas = _replicas(node)
        self._held: Counter[tuple[str, int]] = Counter()
        self._fetchers: Followed
        self._replicas.stand_before_fetchers(self._before)

    def _before(self, fetchers: Followed) -> Followed:
        self._fetchers = fetchers
        return self

    def hold(self, partition: Partition) -> None:
        """Stop fetching a partition."""
        self._held[partition.topic, partition.index] += 1
        self._fetchers.unfollow(partition)

    def release(self, topic: str, index: int) -> None:
        """Release one hold on a partition, and resume fetching if no hold remains and this broker still follows it."""
        self._held[topic, index] -= 1
        partition = self._replicas.find_by_name(topic, index)
        if self._held[topic, index] or partition is None or partition.is_leader or partition.leader_id < 0:
            return
        if partition.log.home.error is None:
            self._fetchers.follow(partition)

    # --- The replica fetcher interface ---

    def follow(self, partition: Partition) -> None:
        if not self._held[partition.topic, partition.index]:
            self._fetchers.follow(partition)

    def unfollow(self, partition: Partition) -> None:
        self._fetchers.unfollow(partition)

    def brokers_changed(self, broker_ids: Iterable[int]) -> None:
        self._fetchers.brokers_changed(broker_ids)

    def drop_idle(self) -> None:
        self._fetchers.drop_idle()


async def hold(node: Node, *, topic: str, isr: list[Any], partition: int = 0) -> Described:
    """Restrict a partition's ISR to the given brokers. Call this on every replica, and on the leader last."""
    replicas, own = _replicas(node), node.member.node_id
    found = replicas.find_by_name(topic, partition)
    if found is None:
        raise Refused(f"broker {own} has no replica of {topic}-{partition}")
    if found.is_leader and own not in isr:
        raise Refused(f"broker {own} leads {topic}-{partition} and cannot leave the ISR: move the leader first")
    if own in isr:
        described = node.part(Troubles).begin(_described(topic, partition, isr), lambda: None)
    else:
        held = node.part(Held)
        held.hold(found)
        described = node.part(Troubles).begin(_described(topic, partition, isr), lambda: held.release(topic, partition))
    try:
        await _leave_out(node, found, set(isr))
    except BaseException:
        node.part(Troubles).end(described["id"])
        raise
    return described


async def _leave_out(node: Node, partition: Partition, isr: set[int]) -> None:
    """If this broker leads the partition, shrink the ISR to `isr` and wait until the controller has committed it."""
    clock, leadership = node.member.env.clock, partition.leadership
    until = clock.monotonic() + PATIENCE_S
    while partition.is_leader and not leadership.isr.committed <= isr:
        if clock.monotonic() > until:
            raise Refused(f"timed out waiting for the controller to shrink the ISR of {partition.topic}")
        if leadership.isr.proposal is None:
            for follower in leadership.followers.values():
                if follower.broker_id not in isr:
                    follower.forget(NEVER)
            if leadership.shrink(clock.monotonic()):
                _replicas(node).settle(partition)
        await asyncio.sleep(_LOOK_S)


def _described(topic: str, partition: int, isr: list[Any]) -> Described:
    return {"trouble": "isr", "topic": topic, "partition": partition, "isr": isr}


def _replicas(node: Node) -> ReplicaManager:
    if not node.listeners:
        raise Refused(f"node {node.member.node_id} is a controller-only node and has no replicas")
    return cast("Broker", node.member).replicas
