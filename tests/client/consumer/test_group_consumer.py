"""Group consumers against real brokers: assignment, offset commits and broker failures."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Iterator, Sequence

import confluent_kafka
import pytest

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.assignors import ASSIGNORS, COOPERATIVE_STICKY, Assignor
from blumfeld.client.consumer.classic_membership import ClassicMembership
from blumfeld.client.consumer.consumer import EARLIEST, Consumed
from blumfeld.client.consumer.group_consumer import GroupConsumer
from blumfeld.client.consumer.membership import Member, Partition
from blumfeld.client.errors import ClientError, Rebalanced, RequestFailed
from blumfeld.client.groups import Groups
from blumfeld.client.producer.transactional import TransactionalProducer
from blumfeld.client.producing import IdempotentProducer, Message
from blumfeld.env.environment import Env
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.leave_group import LeaveGroupRequest
from blumfeld.testing import Cluster, unique_name
from tests.cluster_e2e.helpers import wait_for_isr
from tests.waiting import until

TIMEOUT_S = 60.0


@pytest.fixture(scope="module")
def brokers() -> Iterator[Cluster]:
    with Cluster(brokers=3, config={"min.insync.replicas": "2"}, timeout_s=60) as cluster:
        yield cluster


class Harness:
    """A topic, a group that reads it, and its members."""

    def __init__(self, servers: str) -> None:
        self.cluster = ClusterClient(Env.real(), servers, timeout_s=60)
        self.topic, self.group = unique_name("topic"), unique_name("group")
        self.members: list[Worker] = []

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
            session_timeout_ms=30_000,
            heartbeat_interval_ms=100,
        )
        member = Worker(self, membership)
        self.members.append(member)
        return member


class Worker:
    """A member that polls and commits until it is stopped."""

    def __init__(self, world: Harness, membership: ClassicMembership) -> None:
        self.seen: list[Consumed] = []
        self.events: list[tuple[str, frozenset[Partition]]] = []
        self.consumer = GroupConsumer(
            world.cluster,
            world.group,
            [world.topic],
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


class LibrdkafkaMember:
    """A group member that uses librdkafka."""

    def __init__(self, world: Harness, assignor: str) -> None:
        self._consumer = confluent_kafka.Consumer(
            {
                "bootstrap.servers": world.cluster.bootstrap_servers,
                "group.id": world.group,
                "partition.assignment.strategy": assignor,
                "auto.offset.reset": "earliest",
                "heartbeat.interval.ms": 100,
                "log_level": 0,
            }
        )
        self._consumer.subscribe([world.topic])
        self.count = 0
        self.partitions: set[int] = set()
        self.is_over = False

    async def work(self) -> None:
        while not self.is_over:
            messages = await asyncio.to_thread(self._consumer.consume, 500, 0.1)
            self.count += sum(message.error() is None for message in messages)
            self.partitions = {topic_partition.partition for topic_partition in self._consumer.assignment()}
        await asyncio.to_thread(self._consumer.close)


@pytest.fixture
async def world(brokers: Cluster) -> AsyncIterator[Harness]:
    world = Harness(brokers.bootstrap_servers)
    await world.cluster.create_topic(world.topic, 6, 3, {"retention.ms": "-1"})  # some records have old timestamps
    yield world
    for member in world.members:
        await member.stop()
    await world.cluster.close()
    for broker in brokers.brokers.values():
        if not broker.is_running:
            await asyncio.to_thread(broker.restart)


def shared(*members: Worker) -> bool:
    """Return whether each partition has exactly one owner and each member owns a partition."""
    return sorted(p for member in members for p in member.partitions) == list(range(6)) and all(
        member.partitions for member in members
    )


async def until_commits_complete(*members: Worker) -> None:
    """Wait until no commit is in flight, because a rebalance would reject it."""
    await until(lambda: not any(member.is_committing for member in members), "the commits have completed")


@pytest.mark.parametrize("assignor", ASSIGNORS.values(), ids=ASSIGNORS)
async def test_every_record_is_consumed_once_as_members_join_and_leave(world: Harness, assignor: Assignor) -> None:
    await world.produce(600)
    first = world.member([assignor])
    await until(lambda: len(first.seen) == 600, "one member reads everything")
    await until_commits_complete(first)
    second = world.member([assignor])
    await until(lambda: shared(first, second), "both members have partitions")
    await world.produce(600)
    await until(lambda: len(first.seen) + len(second.seen) == 1200, "the members have consumed all records")
    await until_commits_complete(first, second)
    await first.stop()
    await until(lambda: len(second.partitions) == 6, "the second member owns all partitions")
    await world.produce(600)
    await until(
        lambda: len(first.seen) + len(second.seen) == 1800, "the second member has consumed the remaining records"
    )
    assert len({(r.partition, r.offset) for r in first.seen + second.seen}) == 1800
    revoked = [len(partitions) for what, partitions in first.events if what == "revoked"]
    assert revoked == ([3, 3] if assignor.is_cooperative else [6, 3])
    assert [what for what, _ in first.events + second.events if what == "lost"] == []


@pytest.mark.parametrize("is_first", [True, False], ids=["leads", "follows"])
@pytest.mark.parametrize("assignor", ASSIGNORS.values(), ids=ASSIGNORS)
async def test_group_can_include_librdkafka_members(world: Harness, assignor: Assignor, is_first: bool) -> None:
    if is_first:
        ours = world.member([assignor])
        await until(lambda: len(ours.partitions) == 6, "the Blumfeld member owns all partitions")
    other = LibrdkafkaMember(world, assignor.name)  # joins in the background
    task = asyncio.create_task(other.work())
    try:
        await until(lambda: other.partitions, "the librdkafka member has partitions")
        ours = ours if is_first else world.member([assignor])
        await until(lambda: len(ours.partitions) == len(other.partitions) == 3, "each member owns three partitions")
        assert not ours.partitions & other.partitions
        await world.produce(600)
        await until(lambda: len(ours.seen) + other.count == 600, "the members have consumed all records")
    finally:
        other.is_over = True
        await task
    await until(lambda: len(ours.partitions) == 6, "the Blumfeld member owns all partitions")


async def test_group_survives_a_killed_coordinator(world: Harness, brokers: Cluster) -> None:
    members = [world.member(), world.member()]
    await until(lambda: shared(*members), "both have partitions")
    await world.produce(500)
    coordinator = brokers.brokers[await world.cluster.coordinator(world.group)]
    coordinator.kill()
    await world.produce(500)
    await until(lambda: len({r.value for m in members for r in m.seen}) == 500, "every value has been consumed")
    await until(
        lambda: len({(r.partition, r.offset) for m in members for r in m.seen}) == 1000,
        "every value has been consumed twice",
    )
    await until(lambda: shared(*members), "both have partitions after the failover")
    await asyncio.to_thread(coordinator.restart)
    await asyncio.to_thread(wait_for_isr, brokers, world.topic)
    await until_commits_complete(*members)
    await members[0].stop()
    await until(lambda: len(members[1].partitions) == 6, "the remaining member owns all partitions")
    committed = await Groups(world.cluster).committed(world.group)
    assert sum(committed.values()) == 1000


async def test_removed_member_loses_its_partitions_and_rejoins(world: Harness) -> None:
    first = world.member()
    await until(lambda: len(first.partitions) == 6, "the member owns all partitions")
    before = first.consumer.member
    leaving = LeaveGroupRequest.Member(member_id=before.member_id, reason="an administrator removes it")
    request = LeaveGroupRequest(group_id=world.group, members=[leaving])
    await world.cluster.broker(await world.cluster.coordinator(world.group), request)
    await until(
        lambda: ("lost", frozenset((world.topic, p) for p in range(6))) in first.events,
        "the member reports its partitions as lost",
    )
    await until(lambda: len(first.partitions) == 6, "the member has rejoined")
    assert first.consumer.member.member_id != before.member_id


async def test_member_leaves_after_max_poll_interval_and_rejoins_on_poll(world: Harness) -> None:
    lost: list[Partition] = []

    async def note(partitions: Collection[Partition]) -> None:
        lost.extend(partitions)

    async with GroupConsumer(
        world.cluster, world.group, [world.topic], reset=EARLIEST, on_lost=note, max_poll_interval_s=0.5
    ) as idle:
        while len(idle.owned) < 6:
            await idle.poll()
        before = idle.member
        other = world.member()
        await until(lambda: len(other.partitions) == 6, "the other member owns all partitions")
        assert not lost  # on_lost is called from the next poll
        while idle.member == before or not idle.owned:
            await idle.poll()
        assert len(lost) == 6
        assert idle.member.member_id != before.member_id


async def test_static_member_rejoins_without_rebalance_and_fences_a_duplicate(world: Harness) -> None:
    first, static = world.member(), world.member(instance_id="static")
    await until(lambda: shared(first, static), "both have partitions")
    generation, partitions = first.consumer.member.generation, static.partitions
    await static.stop()
    again = world.member(instance_id="static")
    await until(lambda: again.partitions, "the static member has rejoined")
    assert again.partitions == partitions
    assert first.consumer.member.generation == generation
    double = world.member(instance_id="static")
    with pytest.raises(RequestFailed) as fenced:
        await asyncio.wait_for(asyncio.shield(again._task), TIMEOUT_S)
    assert fenced.value.code == ErrorCode.FENCED_INSTANCE_ID
    assert again.partitions == set()
    await until(lambda: double.partitions == partitions, "the newer instance owns the partitions")


async def test_former_member_cannot_commit_and_committed_offsets_are_read_back(world: Harness) -> None:
    await world.produce(60)
    async with GroupConsumer(world.cluster, world.group, [world.topic], reset=EARLIEST) as consumer:
        records = []
        while len(records) < 60:
            found = await consumer.poll(max_records=7)
            assert len(found) <= 7
            records += found
        topic_partition = world.topic, records[-1].partition
        await consumer.commit({topic_partition: 1})
    membership = ClassicMembership(world.cluster, world.group, [world.topic])
    membership.member = Member("gone", 1)
    with pytest.raises(RequestFailed, match="UNKNOWN_MEMBER_ID"):
        await GroupConsumer(world.cluster, world.group, [world.topic], membership=membership).commit(
            {topic_partition: 5}
        )
    assert await Groups(world.cluster).committed(world.group) == {topic_partition: 1}
    async with GroupConsumer(world.cluster, world.group, [world.topic], reset=None) as consumer:
        with pytest.raises(ClientError, match="has no committed offset"):
            await consumer.poll(TIMEOUT_S, max_records=0)


async def test_offsets_commit_in_a_transaction_and_aborted_records_are_skipped(world: Harness) -> None:
    producer = TransactionalProducer(world.cluster, unique_name("transaction"))
    async with GroupConsumer(
        world.cluster, world.group, [world.topic], reset=EARLIEST, read_committed=True
    ) as consumer:
        for value, committed in ((b"never", False), (b"counts", True)):
            await producer.send(world.topic, [Message(value, partition=3)], now_ms=1)
            await producer.end(committed=committed)
        records: list[Consumed] = []
        while not records:
            records = await consumer.poll()
        assert [record.value for record in records] == [b"counts"]
        await producer.send(world.topic, [Message(b"answer", partition=4)], now_ms=1)
        await producer.commit_offsets(world.group, {(world.topic, 3): records[0].offset + 1}, consumer.member)
        await producer.end(committed=True)
        while not (records := await consumer.poll()):
            pass
        assert [record.value for record in records] == [b"answer"]
        former = consumer.member
    with pytest.raises(RequestFailed, match="UNKNOWN_MEMBER_ID"):
        await producer.commit_offsets(world.group, {(world.topic, 3): 0}, former)
    await producer.end(committed=False)
    assert (await Groups(world.cluster).committed(world.group))[world.topic, 3] == 3
