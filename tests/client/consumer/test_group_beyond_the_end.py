"""A position that a member has reached itself, and that is then beyond the end, is a truncation and no bad commit."""

from __future__ import annotations

import pytest

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, Consumer, FetchResult
from blumfeld.client.consumer.group_consumer import GroupConsumer
from blumfeld.client.consumer.position import LogChanged, refuse_jump
from blumfeld.client.producing import Message, Producer
from blumfeld.protocol.errors import ErrorCode
from blumfeld.testing.simulation import World, simulated


@pytest.mark.slow
@pytest.mark.parametrize("is_reassigned", [False, True])
@simulated(brokers=1, limit_s=60, config={"offsets.topic.num.partitions": "1"})
async def test_a_log_that_shrinks_in_one_epoch_was_truncated(world: World, monkeypatch, is_reassigned: bool) -> None:
    cluster = ClusterClient(world.universe.host("reader").env(), world.bootstrap_servers)
    await cluster.create_topic("days", 1, 1, {"retention.ms": "-1"})
    await Producer(cluster).send("days", [Message(b"tea")], now_ms=1)

    async def reject(consumer, leader, positions, connection):
        return [FetchResult("days", 0, ErrorCode.OFFSET_OUT_OF_RANGE, [], 1)]

    async with GroupConsumer(cluster, "kitchen", ["days"], reset=EARLIEST, on_jump=refuse_jump) as member:
        assert await member.poll(timeout_s=20)
        monkeypatch.setattr(Consumer, "fetch_at", reject)
        if is_reassigned:
            await member._lose([("days", 0)])
            await member._assign([("days", 0)])
        with pytest.raises(LogChanged, match="days-0 was truncated"):
            await member.poll(timeout_s=20)
