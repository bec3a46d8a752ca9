"""The `isr/hold` endpoint, which keeps a partition's ISR shrunk for a test.

The excluded replicas stop fetching the partition, and the leader removes them from the ISR immediately. Call the
endpoint on every broker that has a replica, and on the leader last.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, cast

from blumfeld.cluster.replica.follower_state import NEVER
from blumfeld.control.endpoints.cluster_faults import ClusterFaults, FaultDescription
from blumfeld.control.node import BadRequest

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.replica_manager import FetcherControl, ReplicaManager
    from blumfeld.control.node import Node

SHRINK_TIMEOUT_S = 10.0
_POLL_S = 0.01


class FetcherGate:
    """A wrapper around a broker's replica fetchers that stops selected partitions from being fetched."""

    def __init__(self, node: Node) -> None:
        self._replicas = _replicas(node)
        self._holds: Counter[tuple[str, int]] = Counter()
        self._fetchers: FetcherControl
        self._replicas.wrap_fetchers(self._wrap)

    def _wrap(self, fetchers: FetcherControl) -> FetcherControl:
        self._fetchers = fetchers
        return self

    def hold(self, partition: Partition) -> None:
        """Stop replicating a partition from its leader until `release` is called."""
        self._holds[partition.topic, partition.index] += 1
        self._fetchers.unfollow(partition)

    def release(self, topic: str, index: int) -> None:
        """Undo one call to `hold` for a partition.

        Replication resumes if no holds remain and this broker is still a follower of the partition.
        """
        self._holds[topic, index] -= 1
        partition = self._replicas.find_by_name(topic, index)
        if self._holds[topic, index] or partition is None or partition.is_leader or partition.leader_id < 0:
            return
        if partition.log.log_dir.error is None:
            self._fetchers.follow(partition)

    # --- The replica fetcher interface ---

    def follow(self, partition: Partition) -> None:
        if not self._holds[partition.topic, partition.index]:
            self._fetchers.follow(partition)

    def unfollow(self, partition: Partition) -> None:
        self._fetchers.unfollow(partition)

    def brokers_changed(self, broker_ids: Iterable[int]) -> None:
        self._fetchers.brokers_changed(broker_ids)

    def drop_idle(self) -> None:
        self._fetchers.drop_idle()


async def hold(node: Node, *, topic: str, isr: list[Any], partition: int = 0) -> FaultDescription:
    """Restrict a partition's ISR to the given brokers. Call this on every follower first, then on the leader."""
    replicas, node_id = _replicas(node), node.member.node_id
    found = replicas.find_by_name(topic, partition)
    if found is None:
        raise BadRequest(f"broker {node_id} has no replica of {topic}-{partition}")
    if found.is_leader and node_id not in isr:
        raise BadRequest(f"broker {node_id} leads {topic}-{partition} and cannot leave the ISR: move the leader first")
    if node_id in isr:
        description = node.component(ClusterFaults).add(_describe(topic, partition, isr), lambda: None)
    else:
        gate = node.component(FetcherGate)
        gate.hold(found)
        description = node.component(ClusterFaults).add(
            _describe(topic, partition, isr), lambda: gate.release(topic, partition)
        )
    try:
        await _shrink_isr(node, found, set(isr))
    except BaseException:
        node.component(ClusterFaults).remove(description["id"])
        raise
    return description


async def _shrink_isr(node: Node, partition: Partition, isr: set[int]) -> None:
    """Shrink a partition's ISR to `isr`, and wait until the controller has committed the change.

    Do nothing if this broker is not the partition's leader.
    """
    clock, leadership = node.member.env.clock, partition.leader_state
    deadline = clock.monotonic() + SHRINK_TIMEOUT_S
    was_leader = partition.is_leader
    while partition.is_leader and not leadership.isr.committed <= isr:
        if clock.monotonic() > deadline:
            raise BadRequest(f"timed out waiting for the controller to shrink the ISR of {partition.topic}")
        if leadership.isr.proposal is None:
            for follower in leadership.followers.values():
                if follower.broker_id not in isr:
                    follower.reset(NEVER)
            if leadership.shrink(clock.monotonic()):
                _replicas(node).notify_waiters(partition)
        await asyncio.sleep(_POLL_S)
    if was_leader and not leadership.isr.committed <= isr:
        raise BadRequest(
            f"the ISR of {partition.topic}-{partition.index} was not shrunk, because the leader changed during the "
            "call: retry with an ISR that includes the new leader"
        )


def _describe(topic: str, partition: int, isr: list[Any]) -> FaultDescription:
    return {"trouble": "isr", "topic": topic, "partition": partition, "isr": isr}


def _replicas(node: Node) -> ReplicaManager:
    if not node.listeners:
        raise BadRequest(f"node {node.member.node_id} is a controller-only node and has no replicas")
    return cast("Broker", node.member).replicas
