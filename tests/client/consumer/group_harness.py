"""Group members that poll and commit in the background, in a real or a simulated cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.assignors import COOPERATIVE_STICKY, Assignor
from blumfeld.client.consumer.classic_membership import ClassicMembership
from blumfeld.client.consumer.consumer import EARLIEST, Consumed
from blumfeld.client.consumer.group_consumer import GroupConsumer
from blumfeld.client.consumer.membership import Partition
from blumfeld.client.errors import Rebalanced
from blumfeld.client.producing import IdempotentProducer, Message


class Harness:
    """A topic with six partitions, a group that reads it, and its members."""

    def __init__(self, cluster: ClusterClient, name: str, session_timeout_ms: int) -> None:
        self.cluster = cluster
        self.topic = self.group = name
        self.members: list[Worker] = []
        self._session_timeout_ms = session_timeout_ms

    async def create_topic(self) -> None:
        await self.cluster.create_topic(self.topic, 6, configs={"retention.ms": "-1"})  # some timestamps are old

    async def close(self) -> None:
        for member in self.members:
            await member.stop()
        await self.cluster.close()

    async def produce(self, count: int) -> None:
        producer = IdempotentProducer(self.cluster)
        for number in range(count):
            await producer.post(self.topic, Message(str(number).encode(), key=str(number).encode()))
        await producer.flush()
        await producer.close()

    def member(self, assignors: Sequence[Assignor] = (COOPERATIVE_STICKY,), instance_id: str | None = None) -> Worker:
        membership = ClassicMembership(
            self.cluster,
            self.group,
            [self.topic],
            assignors=assignors,
            instance_id=instance_id,
            session_timeout_ms=self._session_timeout_ms,
            heartbeat_interval_ms=100,
        )
        member = Worker(self, membership)
        self.members.append(member)
        return member


class Worker:
    """A member that polls and commits until it is stopped."""

    def __init__(self, harness: Harness, membership: ClassicMembership) -> None:
        self.seen: list[Consumed] = []
        self.events: list[tuple[str, frozenset[Partition]]] = []
        self.consumer = GroupConsumer(
            harness.cluster,
            harness.group,
            [harness.topic],
            membership=membership,
            reset=EARLIEST,
            on_assigned=self._note("assigned"),
            on_revoked=self._note("revoked"),
            on_lost=self._note("lost"),
        )
        self.is_committing = self._is_stopping = False
        self._task = asyncio.create_task(self._work())

    def _note(self, what: str) -> Callable[[Collection[Partition]], object]:
        async def note(partitions: Collection[Partition]) -> None:
            assert what != "revoked" or frozenset(partitions) <= self.consumer.owned  # offsets can still be committed
            self.events.append((what, frozenset(partitions)))

        return note

    async def _work(self) -> None:
        while not self._is_stopping:
            records = await self.consumer.poll(0.5)
            self.seen += records
            if records:
                self.is_committing = True
                try:
                    await self.consumer.commit()
                except Rebalanced:
                    continue  # the next poll returns the new assignment
                finally:
                    self.is_committing = False

    @property
    def partitions(self) -> set[int]:
        return {partition for _, partition in self.consumer.owned}

    async def stop(self) -> None:
        """Let a commit in flight complete, then leave the group."""
        self._is_stopping = True
        if not self.is_committing:
            self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)
        await self.consumer.close()
