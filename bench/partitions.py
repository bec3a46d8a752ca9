"""Creates, inspects and writes to thousands of replicated partitions with Blumfeld's own client."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from typing import NamedTuple, TypeVar

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import ClientError
from blumfeld.cluster.metadata.topics import NO_LEADER
from blumfeld.env.environment import Env
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.protocol.messages.elect_leaders import ElectLeadersRequest
from blumfeld.protocol.messages.list_offsets import ListOffsetsRequest
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.rpc.node_client import LinkError

T = TypeVar("T")
Place = tuple[str, int]
"""A topic name and partition index."""

REPLICAS = 3
PREFIX = "scale-"
GIVE_UP_S = 120.0
LOOK_AGAIN_S = 0.02
LEADER_LASTS_S = 1.0
LATEST = -1
PREFERRED = 0
REQUEST_BYTES = 1_000_000
"""The maximum size of a Produce request, unless a single batch is larger."""
REQUESTS_AT_ONCE = 4
"""The maximum number of in-flight requests per broker."""


class Seen(NamedTuple):
    """The state of one partition in a Metadata response."""

    leader: int
    preferred: int
    topic_id: bytes
    in_sync: int

    @property
    def is_well(self) -> bool:
        """Whether the partition has a leader and all replicas are in sync."""
        return self.leader >= 0 and self.in_sync == REPLICAS


class Partitions:
    """Operations on the partitions of all topics whose names start with `PREFIX`."""

    def __init__(self, client: ClusterClient) -> None:
        self._client = client

    async def make(self, name: str, topics: int, width: int) -> None:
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
        request = CreateTopicsRequest(topics=wanted, timeout_ms=int(GIVE_UP_S * 1000))
        response = await self._client.any_broker(request)
        assert not any(topic.error_code for topic in response.topics), response.topics[0]

    async def look(self, topics: Collection[str] | None = None) -> dict[Place, Seen]:
        """Return the state of the partitions of `topics` or of all topics, or an empty dict if no broker responds."""
        try:
            metadata = await self._client.metadata(topics)
        except (LinkError, ClientError):
            return {}
        return {
            (topic.name, partition.partition_index): Seen(
                partition.leader_id, partition.replica_nodes[0], topic.topic_id, len(partition.isr_nodes)
            )
            for topic in metadata.topics
            if topic.name.startswith(PREFIX)
            for partition in topic.partitions
        }

    async def until_in_sync(self, count: int) -> dict[Place, Seen]:
        """Wait until `count` partitions have a leader and a full ISR, and return their state.

        Full Metadata requests load the brokers, so only one lagging partition is polled while any lag.
        """
        deadline = time.monotonic() + GIVE_UP_S
        while True:
            asked = time.monotonic()
            seen = await self.look()
            late = [place for place, each in seen.items() if not each.is_well]
            if len(seen) == count and not late:
                return seen
            assert time.monotonic() < deadline, (
                f"{len(seen)} of {count} partitions exist, and {len(late)} are not in sync"
            )
            if late:
                await self._until_well(late[-1], deadline)
            else:
                await asyncio.sleep(max(time.monotonic() - asked, LOOK_AGAIN_S))

    async def balance(self) -> dict[Place, Seen]:
        """Run a preferred leader election and wait for it to complete."""
        await self._client.any_broker(
            ElectLeadersRequest(election_type=PREFERRED, topic_partitions=None, timeout_ms=int(GIVE_UP_S * 1000))
        )
        deadline = time.monotonic() + GIVE_UP_S
        while True:
            seen = await self.look()
            if seen and all(partition.leader == partition.preferred for partition in seen.values()):
                return seen
            assert time.monotonic() < deadline, "some partitions are not led by their preferred replica"
            await asyncio.sleep(LOOK_AGAIN_S)

    async def _until_well(self, place: Place, deadline: float) -> None:
        while time.monotonic() < deadline:
            await asyncio.sleep(LOOK_AGAIN_S)
            seen = (await self.look({place[0]})).get(place)
            if seen is not None and seen.is_well:
                return

    async def until_served(self, seen: Mapping[Place, Seen]) -> None:
        """Wait until each leader serves its partitions. Metadata may name a leader that has not created its log yet."""
        deadline = time.monotonic() + GIVE_UP_S
        pending = set(seen)
        while pending:
            asking = [
                self._served_by(leader, [place for place in pending if seen[place].leader == leader])
                for leader in {seen[place].leader for place in pending}
            ]
            for served in await asyncio.gather(*asking):
                pending -= served
            assert time.monotonic() < deadline, f"{len(pending)} partitions are not served"
            await asyncio.sleep(LOOK_AGAIN_S if pending else 0)

    async def _served_by(self, leader: int, places: Iterable[Place]) -> set[Place]:
        asked = ListOffsetsRequest.Topic.Partition
        topics: dict[str, list[ListOffsetsRequest.Topic.Partition]] = {}
        for name, index in places:
            topics.setdefault(name, []).append(asked(partition_index=index, timestamp=LATEST))
        wanted = [ListOffsetsRequest.Topic(name=name, partitions=partitions) for name, partitions in topics.items()]
        try:
            response = await self._client.broker(leader, ListOffsetsRequest(replica_id=-1, topics=wanted))
        except (LinkError, ClientError):
            return set()
        return {
            (topic.name, answer.partition_index)
            for topic in response.topics
            for answer in topic.partitions
            if answer.error_code == ErrorCode.NONE
        }

    async def write(self, places: Iterable[Place], batch: bytes) -> None:
        """Write `batch` to each partition with acks=all, retrying across leader changes.

        While a leader accepts no writes, only one of its partitions is polled.
        """
        deadline = time.monotonic() + GIVE_UP_S
        pending = set(places)
        while pending:
            seen = await self.look({topic for topic, _ in pending})
            by_leader: dict[int, list[Place]] = {}
            for place in sorted(pending & seen.keys()):
                by_leader.setdefault(seen[place].leader, []).append(place)
            writing = [self._write_to(leader, led, seen, batch) for leader, led in by_leader.items() if leader >= 0]
            for written in await asyncio.gather(*writing):
                pending -= written
            assert time.monotonic() < deadline, f"{len(pending)} partitions did not accept a record"
            stuck = [led[-1] for led in by_leader.values() if pending.issuperset(led)]
            if stuck:
                await self._until_led_by_another(stuck[0], seen[stuck[0]].leader)
            else:
                await asyncio.sleep(LOOK_AGAIN_S if pending else 0)

    async def _until_led_by_another(self, place: Place, leader: int) -> None:
        """Wait for a new leader, but only briefly, because the old one may recover."""
        deadline = time.monotonic() + LEADER_LASTS_S
        while time.monotonic() < deadline:
            await asyncio.sleep(LOOK_AGAIN_S)
            seen = (await self.look({place[0]})).get(place)
            if seen is not None and seen.leader not in {leader, NO_LEADER}:
                return

    async def _write_to(self, leader: int, places: list[Place], seen: dict[Place, Seen], batch: bytes) -> set[Place]:
        """Write `batch` to one leader's partitions, and return those that acknowledged it."""
        at_once = max(REQUEST_BYTES // len(batch), 1)
        requests = iter([places[first : first + at_once] for first in range(0, len(places), at_once)])
        written: set[Place] = set()

        async def go_on() -> None:
            for some in requests:
                written.update(await self._write_once(leader, some, seen, batch))

        await asyncio.gather(*(go_on() for _ in range(REQUESTS_AT_ONCE)))
        return written

    async def _write_once(
        self, leader: int, places: Collection[Place], seen: dict[Place, Seen], batch: bytes
    ) -> set[Place]:
        topics: dict[str, ProduceRequest.Topic] = {}
        for name, index in places:
            if name not in topics:
                topics[name] = ProduceRequest.Topic(name=name, topic_id=seen[name, index].topic_id, partition_data=[])
            topics[name].partition_data.append(ProduceRequest.Topic.Partition(index=index, records=batch))
        request = ProduceRequest(
            transactional_id=None, acks=-1, timeout_ms=int(GIVE_UP_S * 1000), topic_data=list(topics.values())
        )
        try:
            response = await self._client.broker(leader, request)
        except (LinkError, ClientError):
            return set()
        names = {topic.topic_id: topic.name for topic in topics.values()}
        return {
            (topic.name or names[topic.topic_id], answer.index)
            for topic in response.responses
            for answer in topic.partition_responses
            if answer.error_code == ErrorCode.NONE
        }


def ask(servers: str, question: Callable[[Partitions], Awaitable[T]]) -> T:
    """Run `question` with a new client and return its result."""

    async def with_client() -> T:
        client = ClusterClient(Env.real(), servers, client_id="bench", request_timeout_ms=int(GIVE_UP_S * 1000))
        try:
            return await question(Partitions(client))
        finally:
            await client.close()

    return asyncio.run(with_client())
