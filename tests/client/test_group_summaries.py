"""Tests of a group's summary, which combines a listing with a later description."""

from __future__ import annotations

import asyncio

import pytest

from blumfeld.client.admin.gaps import Gaps
from blumfeld.client.admin.group_offsets import GroupOffsets, OffsetReset
from blumfeld.client.admin.group_report import GroupReport
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.group_consumer import GroupConsumer
from blumfeld.client.groups import Groups
from blumfeld.protocol.messages.join_group import JoinGroupRequest
from blumfeld.testing.simulation import World, simulated


@pytest.mark.slow
@simulated(brokers=1, limit_s=60, config={"offsets.topic.num.partitions": "1"})
async def test_a_member_that_joins_after_the_listing_sets_the_protocol_type(world: World, monkeypatch) -> None:
    cluster = ClusterClient(world.universe.host("admin").env(), world.bootstrap_servers)
    await cluster.create_topic("days", 1, 1)
    member, describe = GroupConsumer(cluster, "kitchen", ["days"]), Groups._describe
    coordinator = member._membership._coordinator
    send = coordinator.send

    async def only_first_join(request, **options):
        if isinstance(request, JoinGroupRequest) and request.member_id:
            await may_join.wait()
        return await send(request, **options)

    async def describe_after_the_join(*arguments):
        may_join.set()
        await member.poll(timeout_s=10)
        return await describe(*arguments)

    may_join = asyncio.Event()
    monkeypatch.setattr(coordinator, "send", only_first_join)
    monkeypatch.setattr(Groups, "_describe", describe_after_the_join)
    async with member:
        await member.poll(timeout_s=5)  # the first JoinGroup creates the group, and only assigns a member ID
        (summary,) = await Groups(cluster).summaries()
    assert (summary.members, summary.protocol) == (1, "consumer")


@simulated(brokers=1, config={"offsets.topic.num.partitions": "1", "share.coordinator.state.topic.num.partitions": "1"})
async def test_the_kit_and_the_reports_find_the_same_lag_for_each_type_of_group(world: World) -> None:
    for topic, count in (("days", 5), ("nights", 9)):
        await world.topic(topic, partitions=1)
        await world.produce(topic, *[b"x"] * count)
    for name, kind, offset in (("kitchen", "", 1), ("workers", "share", 2), ("waiters", "share", 5)):
        resets = [OffsetReset(topic, 0, -1, offset, 0) for topic in ("days", "nights")]
        await GroupOffsets(world._client, name, kind).reset(resets)
    for source in (Groups(world._client), GroupReport(Gaps(world._client))):
        assert {each.group_id: (each.kind, each.lag, each.lags) for each in await source.summaries()} == {
            "kitchen": ("classic", 12, {"days": 4, "nights": 8}),
            "workers": ("share", 10, {"days": 3, "nights": 7}),
            "waiters": ("share", 4, {"days": 0, "nights": 4}),
        }
