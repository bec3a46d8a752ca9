"""Group consumers in a simulated cluster: assignment, offset commits and broker failures."""

from __future__ import annotations

import asyncio
from collections.abc import Collection

import pytest

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.assignors import COOPERATIVE_STICKY, RANGE, Assignor
from blumfeld.client.consumer.classic_membership import ClassicMembership
from blumfeld.client.consumer.consumer import EARLIEST, Consumed
from blumfeld.client.consumer.group_consumer import GroupConsumer
from blumfeld.client.consumer.membership import Member, Partition
from blumfeld.client.errors import ClientError, RequestFailed
from blumfeld.client.groups import Groups
from blumfeld.client.producer.transactional import TransactionalProducer
from blumfeld.client.producing import Message
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.leave_group import LeaveGroupRequest
from blumfeld.testing.simulation import World, simulated
from tests.client.consumer.group_harness import Harness, Worker
from tests.helpers.waiting import until

pytestmark = pytest.mark.slow

TIMEOUT_S = 60.0


async def start(world: World) -> Harness:
    env = world.universe.host("client").env()
    cluster = ClusterClient(env, world.bootstrap_servers, timeout_s=TIMEOUT_S, request_timeout_ms=5000)
    harness = Harness(cluster, "orders", session_timeout_ms=6000)
    await harness.create_topic()
    return harness


def shared(*members: Worker) -> bool:
    """Return whether each partition has exactly one owner and each member owns a partition."""
    return sorted(p for member in members for p in member.partitions) == list(range(6)) and all(
        member.partitions for member in members
    )


async def until_commits_complete(*members: Worker) -> None:
    """Wait until no commit is in flight, because a rebalance would reject it."""
    await until(lambda: not any(member.is_committing for member in members), "the commits have completed")


@pytest.mark.parametrize("assignor", [RANGE, COOPERATIVE_STICKY], ids=lambda assignor: assignor.name)
@simulated(config={"min.insync.replicas": "2"})
async def test_every_record_is_consumed_once_as_members_join_and_leave(world: World, assignor: Assignor) -> None:
    harness = await start(world)
    await harness.produce(600)
    first = harness.member([assignor])
    await until(lambda: len(first.seen) == 600, "one member reads everything")
    await until_commits_complete(first)
    second = harness.member([assignor])
    await until(lambda: shared(first, second), "both members have partitions")
    await harness.produce(600)
    await until(lambda: len(first.seen) + len(second.seen) == 1200, "the members have consumed all records")
    await until_commits_complete(first, second)
    await first.stop()
    await until(lambda: len(second.partitions) == 6, "the second member owns all partitions")
    await harness.produce(600)
    await until(
        lambda: len(first.seen) + len(second.seen) == 1800, "the second member has consumed the remaining records"
    )
    assert len({(r.partition, r.offset) for r in first.seen + second.seen}) == 1800
    revoked = [len(partitions) for what, partitions in first.events if what == "revoked"]
    assert revoked == ([3, 3] if assignor.is_cooperative else [6, 3])
    assert [what for what, _ in first.events + second.events if what == "lost"] == []


@simulated(config={"min.insync.replicas": "2"})
async def test_group_survives_a_killed_coordinator(world: World) -> None:
    harness = await start(world)
    members = [harness.member(), harness.member()]
    await until(lambda: shared(*members), "both have partitions")
    await harness.produce(500)
    coordinator = world.brokers[await harness.cluster.coordinator(harness.group)]
    coordinator.kill()
    await harness.produce(500)
    await until(lambda: len({r.value for m in members for r in m.seen}) == 500, "every value has been consumed")
    await until(
        lambda: len({(r.partition, r.offset) for m in members for r in m.seen}) == 1000,
        "every value has been consumed twice",
    )
    assert shared(*members)
    await coordinator.start()
    await until_commits_complete(*members)
    await members[0].stop()
    await until(lambda: len(members[1].partitions) == 6, "the remaining member owns all partitions")
    committed = await Groups(harness.cluster).committed(harness.group)
    assert sum(committed.values()) == 1000


@simulated(brokers=1)
async def test_removed_member_loses_its_partitions_and_rejoins(world: World) -> None:
    harness = await start(world)
    first = harness.member()
    await until(lambda: len(first.partitions) == 6, "the member owns all partitions")
    before = first.consumer.member
    leaving = LeaveGroupRequest.Member(member_id=before.member_id, reason="an administrator removes it")
    request = LeaveGroupRequest(group_id=harness.group, members=[leaving])
    await harness.cluster.broker(await harness.cluster.coordinator(harness.group), request)
    await until(
        lambda: ("lost", frozenset((harness.topic, p) for p in range(6))) in first.events,
        "the member reports its partitions as lost",
    )
    await until(lambda: len(first.partitions) == 6, "the member has rejoined")
    assert first.consumer.member.member_id != before.member_id


@simulated(brokers=1)
async def test_member_leaves_after_max_poll_interval_and_rejoins_on_poll(world: World) -> None:
    harness = await start(world)
    lost: list[Partition] = []

    async def note(partitions: Collection[Partition]) -> None:
        lost.extend(partitions)

    async with GroupConsumer(
        harness.cluster, harness.group, [harness.topic], reset=EARLIEST, on_lost=note, max_poll_interval_s=0.5
    ) as idle:
        while len(idle.owned) < 6:
            await idle.poll()
        before = idle.member
        other = harness.member()
        await until(lambda: len(other.partitions) == 6, "the other member owns all partitions")
        assert not lost  # on_lost is called from the next poll
        while idle.member == before or not idle.owned:
            await idle.poll()
        assert len(lost) == 6
        assert idle.member.member_id != before.member_id


@pytest.mark.parametrize(
    ("is_polling", "max_poll_interval_s", "expected"),
    [(True, None, [False]), (False, None, [True, "timeout"]), (True, 60, [False]), (False, 60, [True])],
)
@simulated(brokers=1, config={"offsets.topic.num.partitions": "1"})
async def test_only_a_rebalance_between_polls_asks_for_a_poll_and_keeps_a_given_interval(
    world: World,
    monkeypatch: pytest.MonkeyPatch,
    is_polling: bool,
    max_poll_interval_s: int | None,
    expected: list[bool | str],
) -> None:
    harness = await start(world)
    calls: list[bool | str] = []
    async with GroupConsumer(
        harness.cluster,
        harness.group,
        [harness.topic],
        max_poll_interval_s=max_poll_interval_s,
        on_poll_needed=calls.append,
        on_poll_timeout=lambda: calls.append("timeout"),
    ) as member:
        while not member.owned:
            await member.poll()
        monkeypatch.setattr("blumfeld.client.consumer.group_consumer.MAX_POLL_INTERVAL_S", 1)
        calls.clear()
        await asyncio.sleep(2)
        assert calls == []
        other = harness.member()
        await (member.poll(15) if is_polling else asyncio.sleep(15))
        assert calls == expected
        assert (len(other.partitions) == 6) == ("timeout" in expected)
        await other.stop()


@simulated(brokers=1)
async def test_static_member_rejoins_without_rebalance_and_fences_a_duplicate(world: World) -> None:
    harness = await start(world)
    first, static = harness.member(), harness.member(instance_id="static")
    await until(lambda: shared(first, static), "both have partitions")
    generation, partitions = first.consumer.member.generation, static.partitions
    await static.stop()
    again = harness.member(instance_id="static")
    await until(lambda: again.partitions, "the static member has rejoined")
    assert again.partitions == partitions
    assert first.consumer.member.generation == generation
    double = harness.member(instance_id="static")
    with pytest.raises(RequestFailed) as fenced:
        await asyncio.wait_for(asyncio.shield(again._task), TIMEOUT_S)
    assert fenced.value.code == ErrorCode.FENCED_INSTANCE_ID
    assert again.partitions == set()
    await until(lambda: double.partitions == partitions, "the newer instance owns the partitions")


@simulated(brokers=1)
async def test_former_member_cannot_commit_and_committed_offsets_are_read_back(world: World) -> None:
    harness = await start(world)
    await harness.produce(60)
    async with GroupConsumer(harness.cluster, harness.group, [harness.topic], reset=EARLIEST) as consumer:
        records = []
        while len(records) < 60:
            found = await consumer.poll(max_records=7)
            assert len(found) <= 7
            records += found
        topic_partition = harness.topic, records[-1].partition
        await consumer.commit({topic_partition: 1})
    membership = ClassicMembership(harness.cluster, harness.group, [harness.topic])
    membership.member = Member("gone", 1)
    with pytest.raises(RequestFailed, match="UNKNOWN_MEMBER_ID"):
        await GroupConsumer(harness.cluster, harness.group, [harness.topic], membership=membership).commit(
            {topic_partition: 5}
        )
    assert await Groups(harness.cluster).committed(harness.group) == {topic_partition: 1}
    async with GroupConsumer(harness.cluster, harness.group, [harness.topic], reset=None) as consumer:
        with pytest.raises(ClientError, match="has no committed offset"):
            await consumer.poll(TIMEOUT_S, max_records=0)


@simulated(config={"min.insync.replicas": "2"})
async def test_offsets_commit_in_a_transaction_and_aborted_records_are_skipped(world: World) -> None:
    harness = await start(world)
    producer = TransactionalProducer(harness.cluster, "transaction")
    async with GroupConsumer(
        harness.cluster, harness.group, [harness.topic], reset=EARLIEST, read_committed=True
    ) as consumer:
        for value, committed in ((b"never", False), (b"counts", True)):
            await producer.send(harness.topic, [Message(value, partition=3)], now_ms=1)
            await producer.end(committed=committed)
        records: list[Consumed] = []
        while not records:
            records = await consumer.poll()
        assert [record.value for record in records] == [b"counts"]
        await producer.send(harness.topic, [Message(b"answer", partition=4)], now_ms=1)
        await producer.commit_offsets(harness.group, {(harness.topic, 3): records[0].offset + 1}, consumer.member)
        await producer.end(committed=True)
        while not (records := await consumer.poll()):
            pass
        assert [record.value for record in records] == [b"answer"]
        former = consumer.member
    with pytest.raises(RequestFailed, match="UNKNOWN_MEMBER_ID"):
        await producer.commit_offsets(harness.group, {(harness.topic, 3): 0}, former)
    await producer.end(committed=False)
    assert (await Groups(harness.cluster).committed(harness.group))[harness.topic, 3] == 3
