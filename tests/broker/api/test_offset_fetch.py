"""Tests for OffsetFetch."""

from __future__ import annotations

import asyncio

import pytest

from blumfeld.concurrency import budgets
from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.coordinator.group.member import Client
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest
from blumfeld.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from tests.broker.api.offset_commits import commit
from tests.coordinator.brokers import Brokers

Group = OffsetFetchRequest.Group


async def filled(brokers: Brokers) -> bytes:
    """Create the two-partition topic orders, commit offset 10 for partition 0, and return the topic ID."""
    topic_id = brokers.world.create_topic([1], partitions=2, name="orders")
    await brokers.call(1, commit(("orders", [0])), 9)
    return topic_id


@pytest.mark.parametrize("version", range(1, 8))
async def test_single_group_returns_the_requested_partitions(version: int) -> None:
    async with Brokers() as brokers:
        await filled(brokers)
        wanted = [OffsetFetchRequest.Topic(name="orders", partition_indexes=[0, 1])]
        response = await brokers.call(1, OffsetFetchRequest(group_id="g", topics=wanted), version)
        assert response.error_code == ErrorCode.NONE
        (topic,) = response.topics
        assert [(p.partition_index, p.committed_offset, p.metadata) for p in topic.partitions] == [
            (0, 10, "m"),
            (1, -1, ""),
        ]


@pytest.mark.parametrize("version", range(2, 8))
async def test_null_topics_return_all_committed_offsets(version: int) -> None:
    async with Brokers() as brokers:
        await filled(brokers)
        response = await brokers.call(1, OffsetFetchRequest(group_id="g", topics=None), version)
        assert [(t.name, [p.partition_index for p in t.partitions]) for t in response.topics] == [("orders", [0])]


@pytest.mark.parametrize("version", [8, 9])
async def test_several_groups_are_fetched_in_one_request(version: int) -> None:
    async with Brokers() as brokers:
        await filled(brokers)
        some = [Group.Topic(name="orders", partition_indexes=[1])]
        request = OffsetFetchRequest(
            groups=[Group(group_id="g", topics=None), Group(group_id="h", topics=some)], require_stable=True
        )
        response = await brokers.call(1, request, version)
        assert [
            (g.group_id, g.error_code, [p.committed_offset for t in g.topics for p in t.partitions])
            for g in response.groups
        ] == [("g", ErrorCode.NONE, [10]), ("h", ErrorCode.NONE, [-1])]


async def test_offsets_are_fetched_by_topic_id() -> None:
    async with Brokers() as brokers:
        topic_id = await filled(brokers)
        wanted = [Group.Topic(topic_id=i, partition_indexes=[0]) for i in (topic_id, b"g" * 16)]
        response = await brokers.call(1, OffsetFetchRequest(groups=[Group(group_id="g", topics=wanted)]), 10)
        assert [
            (t.topic_id, t.partitions[0].committed_offset, t.partitions[0].error_code)
            for t in response.groups[0].topics
        ] == [(topic_id, 10, ErrorCode.NONE), (b"g" * 16, -1, ErrorCode.UNKNOWN_TOPIC_ID)]


async def test_version_10_omits_topics_without_an_id() -> None:
    async with Brokers() as brokers:
        topic_id = await filled(brokers)
        request = OffsetFetchRequest(groups=[Group(group_id="g", topics=None)])
        assert [t.topic_id for t in (await brokers.call(1, request, 10)).groups[0].topics] == [topic_id]
        brokers.world.change(
            0, "orders", leader=1
        )  # Offsets outlive their topic only in logs written by other brokers.
        machine = next(m for m, _ in brokers.groups[1].runtime.machines() if "g" in m.groups)
        offset = machine.offsets.get("g", "orders", 0)
        assert offset is not None
        machine.offsets.put("g", "gone", 0, offset, -1)
        assert [t.topic_id for t in (await brokers.call(1, request, 10)).groups[0].topics] == [topic_id]
        assert len((await brokers.call(1, request, 9)).groups[0].topics) == 2


@pytest.mark.parametrize("version", range(1, 11))
async def test_wrong_broker_returns_not_coordinator(version: int) -> None:
    async with Brokers(2) as brokers:
        topic_id = await filled(brokers)
        if version < 8:
            wanted = [OffsetFetchRequest.Topic(name="orders", partition_indexes=[0])]
            response = await brokers.call(2, OffsetFetchRequest(group_id="g", topics=wanted), version)
            error = response.error_code if version >= 2 else response.topics[0].partitions[0].error_code
        else:
            named = {"topic_id": topic_id} if version >= 10 else {"name": "orders"}
            groups = [Group(group_id="g", topics=[Group.Topic(**named, partition_indexes=[0])])]
            response = await brokers.call(2, OffsetFetchRequest(groups=groups), version)
            error = response.groups[0].error_code
        assert error == ErrorCode.NOT_COORDINATOR


@pytest.mark.parametrize("version", [7, 8])
async def test_fetch_waits_for_a_pending_commit(version: int) -> None:
    async with Brokers(2, replicas=(1, 2)) as brokers:
        brokers.world.create_topic([1], name="orders")
        committing = brokers.start(1, commit(("orders", [0])), 9)
        request = (
            OffsetFetchRequest(group_id="g", topics=None)
            if version == 7
            else OffsetFetchRequest(groups=[Group(group_id="g", topics=None)])
        )
        fetching = brokers.start(1, request, version)
        await asyncio.sleep(0)
        assert not fetching.done()
        brokers.replicate()
        await committing
        response = await fetching
        topics = response.topics if version == 7 else response.groups[0].topics
        assert topics[0].partitions[0].committed_offset == 10


async def test_pending_commit_timeout_returns_an_error_that_old_consumers_know() -> None:
    async with Brokers(2, replicas=(1, 2)) as brokers:
        brokers.world.create_topic([1], name="orders")
        committing = brokers.start(1, commit(("orders", [0])), 9)
        fetching = brokers.start(1, OffsetFetchRequest(group_id="g", topics=None), 7)
        await asyncio.sleep(0)
        brokers.world.clock.advance(ms=5_000)
        brokers.groups[1].runtime.expire()
        assert (await fetching).error_code == ErrorCode.NOT_COORDINATOR
        assert (await committing).topics[0].partitions[0].error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE


@pytest.mark.parametrize(
    ("version", "names_topics"), [(1, True), *((version, named) for version in range(2, 11) for named in (True, False))]
)
async def test_a_share_group_has_no_offsets_and_no_error(version: int, *, names_topics: bool) -> None:
    async with Brokers() as brokers:
        topic_id = brokers.world.create_topic([1], name="orders")
        join = ShareGroupHeartbeatRequest(
            group_id="g", member_id="a", member_epoch=0, subscribed_topic_names=["orders"]
        )
        brokers.groups[1].submit(
            "g", lambda machine, ticket, now_ms: machine.share.heartbeat(join, Client("c", "/h"), ticket, now_ms), str
        )
        assert brokers.groups[1].share_groups_of(["g"]) == ["g"]

        if version < 8:
            topic = OffsetFetchRequest.Topic(name="orders", partition_indexes=[0])
            request = OffsetFetchRequest(group_id="g", topics=[topic] if names_topics else None)
            result = await brokers.call(1, request, version)
        else:
            wanted = Group.Topic(name="orders", topic_id=topic_id, partition_indexes=[0])
            group = Group(group_id="g", topics=[wanted] if names_topics else None)
            if version >= 9:
                group.member_id, group.member_epoch = "stranger", 77  # Apache Kafka does not check these either.
            (result,) = (await brokers.call(1, OffsetFetchRequest(groups=[group]), version)).groups

        assert result.error_code == ErrorCode.NONE
        found = [[(p.committed_offset, p.metadata, p.error_code) for p in each.partitions] for each in result.topics]
        assert found == ([[(-1, "", ErrorCode.NONE)]] if names_topics else [])


async def test_version_1_reports_a_group_error_for_every_partition() -> None:
    async with Brokers(2) as brokers:
        wanted = [OffsetFetchRequest.Topic(name=name, partition_indexes=[0, 1]) for name in "ab"]
        response = await brokers.call(2, OffsetFetchRequest(group_id="g", topics=wanted), 1)
        errors = {(t.name, p.partition_index): p.error_code for t in response.topics for p in t.partitions}
        assert errors == dict.fromkeys([("a", 0), ("a", 1), ("b", 0), ("b", 1)], ErrorCode.NOT_COORDINATOR)


@pytest.mark.parametrize("step", [1, -1])
@pytest.mark.parametrize("partitions_per_part", [1, 2, 4, 100])
async def test_large_group_is_fetched_beside_a_group_with_a_pending_commit(monkeypatch, partitions_per_part, step):
    monkeypatch.setattr(budgets, "REQUEST_PARTITIONS", partitions_per_part)
    async with Brokers(2, replicas=(1, 2)) as brokers:
        assert brokers.groups[1].partition_for("g") != brokers.groups[1].partition_for("h")
        topics = [("a", [0, 1, 2]), ("b", [0, 1]), ("c", [0])]
        for name, indexes in topics:
            brokers.world.create_topic([1], partitions=len(indexes), name=name)
        committing = brokers.start(1, commit(*topics), 9)
        brokers.replicate()
        assert [(t.name, [p.partition_index for p in t.partitions]) for t in (await committing).topics] == topics

        committing = brokers.start(1, commit(("b", [1]), group_id="h"), 9)
        request = OffsetFetchRequest(groups=[Group(group_id=name, topics=None) for name in "gh"[::step]])
        fetching = brokers.start(1, request, 9)
        brokers.replicate()
        await committing
        groups = (await maybe_await(fetching)).groups[::step]
        assert [group.group_id for group in groups] == ["g", "h"]
        large, pending = ([(t.name, [p.committed_offset for p in t.partitions]) for t in g.topics] for g in groups)
        assert large == [("a", [10, 11, 12]), ("b", [10, 11]), ("c", [10])]
        assert pending == [("b", [11])]
