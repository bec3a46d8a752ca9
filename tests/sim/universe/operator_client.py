"""Simulates an operator who reassigns partitions and elects preferred leaders under load.

Internal topics are included. A failed operation is not retried.
"""

from __future__ import annotations

import asyncio

from blumfeld.client.admin.leaders import PREFERRED, Leaders
from tests.sim.universe.clients import EVENTS, PAYMENTS, Client


class Operator(Client):
    """A client that reassigns random partitions and elects their preferred leaders."""

    async def live(self) -> None:
        leaders = Leaders(self.cluster)
        while not self.world.is_ending:
            await asyncio.sleep(min(self.world.random.uniform(1.0, 8.0) * self.world.slowness, self.world.left_s + 1.0))
            if not self.world.is_ending:
                await self.attempt_once(lambda: self._move(leaders))

    async def _move(self, leaders: Leaders) -> None:
        random = self.world.random
        topics = sorted((await self.cluster.metadata(None)).topics, key=lambda topic: topic.name or "")
        topic = random.choice([topic for topic in topics if topic.partitions])
        partition = random.choice(sorted(topic.partitions, key=lambda partition: partition.partition_index))
        is_resized = topic.name in (EVENTS, PAYMENTS) and random.random() < 0.6
        replicas = random.sample(self.world.brokers, self.world.replicas - is_resized)
        assert topic.name is not None
        self.world.tell(f"{topic.name}-{partition.partition_index}: {partition.replica_nodes} → {replicas}")
        await leaders.reorder_replicas(topic.name, partition.partition_index, replicas)
        self.world.count("a partition reassigned")
        await leaders.elect(topic.name, partition.partition_index, PREFERRED)
        self.world.count("a preferred leader elected")
