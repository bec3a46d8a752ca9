"""Creates, inspects and writes to thousands of replicated partitions with Blumfeld's own client."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from typing import NamedTuple, TypeVar

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import ClientError
from blumfeld.env.environment import Env
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.protocol.messages.elect_leaders import ElectLeadersRequest
from blumfeld.protocol.messages.list_offsets import ListOffsetsRequest
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.primitives import NO_LEADER
from blumfeld.rpc.node_client import NodeConnectionError

T = TypeVar("T")
TopicPartition = tuple[str, int]
"""A topic name and partition index."""

REPLICAS = 3
PREFIX = "scale-"
TIMEOUT_S = 120.0
POLL_INTERVAL_S = 0.02
LEADER_LASTS_S = 1.0
LATEST = -1
PREFERRED = 0
REQUEST_BYTES = 1_000_000
"""The maximum size of a Produce request, unless a single batch is larger."""
MAX_IN_FLIGHT = 4
"""The maximum number of in-flight requests per broker."""


class PartitionState(NamedTuple):
    """The state of one partition in a Metadata response."""

    leader: int
    preferred: int
    topic_id: bytes
    in_sync: int

    @property
    def is_healthy(self) -> bool:
        """Whether the partition has a leader and all replicas are in sync."""
        return self.leader >= 0 and self.in_sync == REPLICAS


class Partitions:
    """Operations on the partitions of all topics whose names start with `PREFIX`."""

    def __init__(self, client: ClusterClient) -> None:
        self.client = client

    async def create(self, name: str, topics: int, width: int) -> None:
        """Create `topics` topics of `width` partitions each in one request."""
        wanted = [
            CreateTopicsRequest.Topic(
                name=f"{PREFIX}{name}-{number:05}",
                num_partitions=width,
                replication_factor=REPLICAS,
                assignments=[],
                configs=[],
            )
            for number in range(topics)
        ]
        request = CreateTopicsRequest(topics=wanted, timeout_ms=int(TIMEOUT_S * 1000))
        response = await self.client.any_broker(request)
        assert not any(topic.error_code for topic in response.topics), response.topics[0]

    async def describe(self, topics: Collection[str] | None = None) -> dict[TopicPartition, PartitionState]:
        """Return the state of the partitions of `topics` or of all topics, or an empty dict if no broker responds."""
        try:
            metadata = await self.client.metadata(topics)
        except (NodeConnectionError, ClientError):
            return {}
        return {
            (topic.name, partition.partition_index): PartitionState(
                partition.leader_id, partition.replica_nodes[0], topic.topic_id, len(partition.isr_nodes)
            )
            for topic in metadata.topics
            if topic.name.startswith(PREFIX)
            for partition in topic.partitions
        }

    async def until_in_sync(self, count: int) -> dict[TopicPartition, PartitionState]:
        """Wait until `count` partitions have a leader and a full ISR, and return their state.

        Full Metadata requests load the brokers, so only one lagging partition is polled while any lag.
        """
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            asked = time.monotonic()
            seen = await self.describe()
            late = [topic_partition for topic_partition, each in seen.items() if not each.is_healthy]
            if len(seen) == count and not late:
                return seen
            assert time.monotonic() < deadline, (
                f"{len(seen)} of {count} partitions exist, and {len(late)} are not in sync"
            )
            if late:
                await self._until_healthy(late[-1], deadline)
            else:
                await asyncio.sleep(max(time.monotonic() - asked, POLL_INTERVAL_S))

    async def balance(self) -> dict[TopicPartition, PartitionState]:
        """Run a preferred leader election and wait for it to complete."""
        await self.client.any_broker(
            ElectLeadersRequest(election_type=PREFERRED, topic_partitions=None, timeout_ms=int(TIMEOUT_S * 1000))
        )
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            seen = await self.describe()
            if seen and all(partition.leader == partition.preferred for partition in seen.values()):
                return seen
            assert time.monotonic() < deadline, "some partitions are not led by their preferred replica"
            await asyncio.sleep(POLL_INTERVAL_S)

    async def _until_healthy(self, topic_partition: TopicPartition, deadline: float) -> None:
        while time.monotonic() < deadline:
            await asyncio.sleep(POLL_INTERVAL_S)
            seen = (await self.describe({topic_partition[0]})).get(topic_partition)
            if seen is not None and seen.is_healthy:
                return

    async def until_served(self, seen: Mapping[TopicPartition, PartitionState]) -> None:
        """Wait until each leader serves its partitions. Metadata may name a leader that has not created its log yet."""
        deadline = time.monotonic() + TIMEOUT_S
        pending = set(seen)
        while pending:
            asking = [
                self._served_by(
                    leader, [topic_partition for topic_partition in pending if seen[topic_partition].leader == leader]
                )
                for leader in {seen[topic_partition].leader for topic_partition in pending}
            ]
            for served in await asyncio.gather(*asking):
                pending -= served
            assert time.monotonic() < deadline, f"{len(pending)} partitions are not served"
            await asyncio.sleep(POLL_INTERVAL_S if pending else 0)

    async def _served_by(self, leader: int, topic_partitions: Iterable[TopicPartition]) -> set[TopicPartition]:
        asked = ListOffsetsRequest.Topic.Partition
        topics: dict[str, list[ListOffsetsRequest.Topic.Partition]] = {}
        for name, index in topic_partitions:
            topics.setdefault(name, []).append(asked(partition_index=index, timestamp=LATEST))
        wanted = [ListOffsetsRequest.Topic(name=name, partitions=partitions) for name, partitions in topics.items()]
        try:
            response = await self.client.broker(leader, ListOffsetsRequest(replica_id=-1, topics=wanted))
        except (NodeConnectionError, ClientError):
            return set()
        return {
            (topic.name, response.partition_index)
            for topic in response.topics
            for response in topic.partitions
            if response.error_code == ErrorCode.NONE
        }

    async def write(self, topic_partitions: Iterable[TopicPartition], batch: bytes) -> None:
        """Write `batch` to each partition with acks=all, retrying across leader changes.

        While a leader accepts no writes, only one of its partitions is polled.
        """
        deadline = time.monotonic() + TIMEOUT_S
        pending = set(topic_partitions)
        while pending:
            seen = await self.describe({topic for topic, _ in pending})
            by_leader: dict[int, list[TopicPartition]] = {}
            for topic_partition in sorted(pending & seen.keys()):
                by_leader.setdefault(seen[topic_partition].leader, []).append(topic_partition)
            writing = [self._write_to(leader, led, seen, batch) for leader, led in by_leader.items() if leader >= 0]
            for written in await asyncio.gather(*writing):
                pending -= written
            assert time.monotonic() < deadline, f"{len(pending)} partitions did not accept a record"
            stuck = [led[-1] for led in by_leader.values() if pending.issuperset(led)]
            if stuck:
                await self._until_led_by_another(stuck[0], seen[stuck[0]].leader)
            else:
                await asyncio.sleep(POLL_INTERVAL_S if pending else 0)

    async def _until_led_by_another(self, topic_partition: TopicPartition, leader: int) -> None:
        """Wait for a new leader, but only briefly, because the old one may recover."""
        deadline = time.monotonic() + LEADER_LASTS_S
        while time.monotonic() < deadline:
            await asyncio.sleep(POLL_INTERVAL_S)
            seen = (await self.describe({topic_partition[0]})).get(topic_partition)
            if seen is not None and seen.leader not in {leader, NO_LEADER}:
                return

    async def _write_to(
        self,
        leader: int,
        topic_partitions: list[TopicPartition],
        seen: dict[TopicPartition, PartitionState],
        batch: bytes,
    ) -> set[TopicPartition]:
        """Write `batch` to one leader's partitions, and return those that acknowledged it."""
        at_once = max(REQUEST_BYTES // len(batch), 1)
        requests = iter(
            [topic_partitions[first : first + at_once] for first in range(0, len(topic_partitions), at_once)]
        )
        written: set[TopicPartition] = set()

        async def send_requests() -> None:
            for some in requests:
                written.update(await self._write_once(leader, some, seen, batch))

        await asyncio.gather(*(send_requests() for _ in range(MAX_IN_FLIGHT)))
        return written

    async def _write_once(
        self,
        leader: int,
        topic_partitions: Collection[TopicPartition],
        seen: dict[TopicPartition, PartitionState],
        batch: bytes,
    ) -> set[TopicPartition]:
        topics: dict[str, ProduceRequest.Topic] = {}
        for name, index in topic_partitions:
            if name not in topics:
                topics[name] = ProduceRequest.Topic(name=name, topic_id=seen[name, index].topic_id, partition_data=[])
            topics[name].partition_data.append(ProduceRequest.Topic.Partition(index=index, records=batch))
        request = ProduceRequest(
            transactional_id=None, acks=-1, timeout_ms=int(TIMEOUT_S * 1000), topic_data=list(topics.values())
        )
        try:
            response = await self.client.broker(leader, request)
        except (NodeConnectionError, ClientError):
            return set()
        names = {topic.topic_id: topic.name for topic in topics.values()}
        return {
            (topic.name or names[topic.topic_id], response.index)
            for topic in response.responses
            for response in topic.partition_responses
            if response.error_code == ErrorCode.NONE
        }


def ask(servers: str, operation: Callable[[Partitions], Awaitable[T]]) -> T:
    """Run `operation` with a new client and return its result."""

    async def with_client() -> T:
        client = ClusterClient(Env.real(), servers, client_id="bench", request_timeout_ms=int(TIMEOUT_S * 1000))
        try:
            return await operation(Partitions(client))
        finally:
            await client.close()

    return asyncio.run(with_client())
