"""Tests for DeleteRecords."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import Any

import pytest

from blumfeld.broker.api.delete_records import delete_records
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.delete_records import DeleteRecordsRequest, DeleteRecordsResponse
from blumfeld.storage.log.log_config import LogConfig
from tests.cluster.fake_cluster import FakeCluster, batch, context


@pytest.fixture
def world() -> FakeCluster:
    return FakeCluster(2)


def delete(world: FakeCluster, offset: int, *, topic: str = "t", index: int = 0, timeout_ms: int = 1000) -> Any:
    asked = DeleteRecordsRequest.Topic.Partition(partition_index=index, offset=offset)
    request = DeleteRecordsRequest(
        topics=[DeleteRecordsRequest.Topic(name=topic, partitions=[asked])], timeout_ms=timeout_ms
    )
    return delete_records(world[1].broker, context(ApiKey.DELETE_RECORDS, 2), request)


def outcome(response: Any) -> tuple[int, int]:
    assert isinstance(response, DeleteRecordsResponse)
    data = response.topics[0].partitions[0]
    return data.error_code, data.low_watermark


def test_leader_without_followers_deletes_immediately(world: FakeCluster) -> None:
    world.create_topic([1])
    for _ in range(3):
        world[1].produce("a")
    assert outcome(delete(world, 2)) == (0, 2)
    assert outcome(delete(world, -1)) == (0, 3)
    assert outcome(delete(world, 4)) == (ErrorCode.OFFSET_OUT_OF_RANGE, -1)
    assert outcome(delete(world, 0, index=9)) == (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, -1)
    assert outcome(delete(world, 0, topic="__consumer_offsets")) == (ErrorCode.INVALID_TOPIC_EXCEPTION, -1)


def test_compacted_topic_returns_policy_violation(world: FakeCluster) -> None:
    world.create_topic([1])
    world[1].produce("a")
    world[1].partition().log.update_config(LogConfig(cleanup_policy=("compact",)))
    assert outcome(delete(world, 1)) == (ErrorCode.POLICY_VIOLATION, -1)
    assert world[1].values() == ["a"]


@pytest.mark.parametrize("policy", [(), ("delete",), ("compact", "delete")])
def test_every_other_cleanup_policy_allows_the_request(world: FakeCluster, policy: tuple[str, ...]) -> None:
    world.create_topic([1])
    world[1].produce("a")
    world[1].partition().log.update_config(LogConfig(cleanup_policy=policy))
    assert outcome(delete(world, 1)) == (ErrorCode.NONE, 1)
    assert world[1].values() == []


async def test_response_waits_for_followers(world: FakeCluster) -> None:
    world[1].with_purgatory()
    world.create_topic([1, 2])
    for _ in range(3):
        world[1].produce("a")
    world.replicate()
    response = delete(world, 2)
    assert isinstance(response, Awaitable)
    world.replicate()
    assert outcome(await asyncio.wait_for(asyncio.ensure_future(response), 60)) == (0, 2)


async def test_request_times_out_if_followers_do_not_catch_up(world: FakeCluster) -> None:
    purgatory = world[1].with_purgatory()
    world.create_topic([1, 2])
    world[1].produce("a")
    world.replicate()
    response = delete(world, 1, timeout_ms=500)
    world.clock.advance(1)
    purgatory.expire()
    assert outcome(await asyncio.wait_for(response, 60)) == (ErrorCode.REQUEST_TIMED_OUT, 0)


async def test_leader_change_fails_a_waiting_request(world: FakeCluster) -> None:
    world[1].with_purgatory()
    world.create_topic([1, 2])
    world[1].produce("a")
    world.replicate()
    response = delete(world, 1)
    world.elect(2, [1, 2])
    assert outcome(await asyncio.wait_for(response, 60)) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, -1)


async def test_each_partition_waits_for_its_own_followers() -> None:
    world = FakeCluster(3)
    purgatory = world[1].with_purgatory()
    followers = {"slow": 3, "quick": 2, "also-slow": 3}
    for name, follower in followers.items():
        world.create_topic([1, follower], name=name)
        world[1].partition(0, name).append_as_leader(batch("a"), acks=1, now=0.0, now_ms=world.clock.time_ms())
    world.replicate()
    partitions = [DeleteRecordsRequest.Topic.Partition(partition_index=0, offset=1)]
    topics = [DeleteRecordsRequest.Topic(name=name, partitions=partitions) for name in (*followers, "slow")]
    request = DeleteRecordsRequest(topics=topics, timeout_ms=500)
    waiting = delete_records(world[1].broker, context(ApiKey.DELETE_RECORDS, 2), request)
    world[2].fetch(world[1], times=3)
    world.clock.advance(1)
    purgatory.expire()
    assert waiting.done()
    assert {topic.name: topic.partitions[0].error_code for topic in waiting.result().topics} == {
        "slow": ErrorCode.REQUEST_TIMED_OUT,
        "quick": ErrorCode.NONE,
        "also-slow": ErrorCode.REQUEST_TIMED_OUT,
    }
