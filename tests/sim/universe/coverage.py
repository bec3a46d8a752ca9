"""Records what a seed covered: its cluster layout, client types, node roles and epoch counts.

It samples once per simulated second and changes nothing. Shorter states appear only in some seeds.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.testing.simulation import SimulatedNode
    from tests.sim.universe.world import World


class Coverage:
    """A sampler that adds its observations to the world's `counts`."""

    def __init__(self, world: World, brokers: int, controllers: int) -> None:
        self._counts = world.counts
        self._epochs: Counter[tuple[str, int]] = Counter()
        apart = f", {controllers} more as controllers" if controllers else ""
        self._counts[f"cluster: nodes {brokers}{apart}"] = 1
        self._counts[f"cluster: {'static' if world.has_static_voters else 'dynamic'} voters"] = 1
        for client in world.clients:
            self._counts[f"client: {client.kind}"] += 1

    def look(self, nodes: dict[int, SimulatedNode]) -> None:
        """Sample the current state of all nodes."""
        for node in nodes.values():
            running = node.node
            if running is None:
                continue
            raft = getattr(running, "_raft", None)  # Set during startup.
            if raft is not None:
                self._counts[f"node: {raft.state} of the metadata quorum"] += 1
                self._reach("the metadata quorum", 0, raft.leader_and_epoch.epoch)
            if running.broker is None:
                continue
            broker = running.broker.broker
            for topic in broker.image.topics.by_id.values():
                for index, partition in broker.replicas.partitions_of(topic.name).items():
                    self._counts[f"node: {partition.role.name.lower()} of {topic.name}"] += 1
                    self._reach(topic.name, index, partition.leader_epoch)
                for registration in topic.partitions.values():
                    if registration.elr:
                        self._counts["partition: has eligible leader replicas"] += 1
                    if registration.leader < 0:
                        self._counts["partition: has no leader"] += 1

    def _reach(self, what: str, index: int, epoch: int) -> None:
        """Count the increase of a partition's highest epoch."""
        if epoch > self._epochs[what, index]:
            self._counts[f"epoch: of {what}"] += epoch - self._epochs[what, index]
            self._epochs[what, index] = epoch
