"""Sending ISR changes to the controller: batching, one in-flight request, and retries."""

from __future__ import annotations

import asyncio
from typing import Any, cast

import pytest

from blumfeld.cluster.membership.controller_channel import ControllerUnavailable
from blumfeld.cluster.replica.alter_partition_manager import AlterPartitionManager
from blumfeld.concurrency import budgets
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_partition import AlterPartitionResponse
from blumfeld.testing.simulation.universe import Universe
from tests.cluster.fake_cluster import FakeCluster
from tests.helpers.waiting import until


class Channel:
    """A fake controller channel that responds while `open` is set."""

    def __init__(self, world: FakeCluster) -> None:
        self.world = world
        self.requests: list[Any] = []
        self.failures: list[Any] = []
        self.open = asyncio.Event()
        self.open.set()

    async def send(self, request: Any, *, timeout_ms: float) -> Any:
        self.requests.append(request)
        await self.open.wait()
        if self.failures:
            failure = self.failures.pop(0)
            if isinstance(failure, Exception):
                raise failure
            return failure
        return self.world.handle_alter_partition(request)


def _world_with_changes() -> tuple[FakeCluster, Channel, AlterPartitionManager]:
    world = FakeCluster(3)
    channel = Channel(world)
    changes = AlterPartitionManager(
        cast(Any, channel), world[1].membership, world.clock, world[1].replicas.notify_waiters
    )
    world[1].replicas._propose = changes.submit
    return world, channel, changes


async def settled(changes: AlterPartitionManager) -> None:
    await until(lambda: changes._sender is None)


async def test_simultaneous_isr_changes_share_one_request() -> None:
    world, channel, changes = _world_with_changes()
    world.create_topic([1, 2], partitions=5)
    for index in range(5):
        world.elect(1, [1], index)
    world.metadata_blocked = {1}
    world[2].fetch(world[1], times=2)
    await settled(changes)
    assert len(channel.requests) == 1
    assert len(channel.requests[0].topics[0].partitions) == 5
    assert channel.requests[0].broker_epoch == world[1].membership.broker_epoch
    assert all(world[1].partition(index).isr.committed == {1, 2} for index in range(5))


async def test_many_isr_changes_are_split_across_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(budgets, "ALTER_PARTITION_CHANGES", 2)
    world, channel, changes = _world_with_changes()
    world.create_topic([1, 2], partitions=5)
    for index in range(5):
        world.elect(1, [1], index)
    world.metadata_blocked = {1}
    world[2].fetch(world[1], times=2)
    await settled(changes)
    assert [len(request.topics[0].partitions) for request in channel.requests] == [2, 2, 1]
    assert all(world[1].partition(index).isr.committed == {1, 2} for index in range(5))


async def test_change_during_an_in_flight_request_goes_in_the_next_one() -> None:
    world, channel, changes = _world_with_changes()
    world.create_topic([1, 2], partitions=2)
    world.elect(1, [1], 0)
    world.elect(1, [1], 1)
    world.metadata_blocked = {1}
    channel.open.clear()
    world[1].produce("a", index=1)
    world[2].fetch(world[1])
    await asyncio.sleep(0)
    world[2].fetch(world[1])
    channel.open.set()
    await settled(changes)
    assert [len(request.topics[0].partitions) for request in channel.requests] == [1, 1]


async def test_request_is_retried_while_the_controller_is_unavailable() -> None:
    world, channel, changes = _world_with_changes()
    world.create_topic([1, 2])
    world.elect(1, [1])
    world.metadata_blocked = {1}
    channel.failures = [
        ControllerUnavailable("away"),
        AlterPartitionResponse(error_code=ErrorCode.STALE_BROKER_EPOCH, topics=[]),
    ]
    world[2].fetch(world[1], times=2)
    await settled(changes)
    assert len(channel.requests) == 3
    assert world[1].partition().isr.committed == {1, 2}


async def test_unexpected_exception_does_not_stop_isr_changes(caplog: pytest.LogCaptureFixture) -> None:
    world, channel, changes = _world_with_changes()
    world.create_topic([1, 2])
    world.elect(1, [1])
    world.metadata_blocked = {1}
    channel.failures = [LookupError("unheard of")]
    world[2].fetch(world[1], times=2)
    await settled(changes)
    assert world[1].partition().isr.committed == {1, 2}
    assert "unheard of" in caplog.text


def test_retriable_error_is_retried_with_backoff() -> None:
    world, channel, changes = _world_with_changes()
    topic_id = world.create_topic([1, 2])
    world.elect(1, [1])
    world.metadata_blocked = {1}
    error_response = AlterPartitionResponse.Topic.Partition(
        partition_index=0, error_code=ErrorCode.NOT_CONTROLLER, leader_id=0, leader_epoch=0, isr=[], partition_epoch=0
    )
    topic = AlterPartitionResponse.Topic(topic_id=topic_id, partitions=[error_response])
    channel.failures = [AlterPartitionResponse(error_code=0, topics=[topic]) for _ in range(1000)]

    async def count_requests() -> list[int]:
        world[2].fetch(world[1], times=2)
        counts = []
        for delay_s in (0.049, 0.002, 0.048, 0.002):  # in virtual time, just before and after each retry
            await asyncio.sleep(delay_s)
            counts.append(len(channel.requests))
        await changes.stop()
        return counts

    assert Universe(0).run(count_requests()) == [1, 2, 2, 3]


async def test_change_superseded_by_metadata_is_not_sent() -> None:
    world, channel, changes = _world_with_changes()
    world.create_topic([1, 2])
    world.elect(1, [1])
    world[2].fetch(world[1], times=2)
    world.elect(2, [2])
    await settled(changes)
    assert channel.requests == []


async def test_partition_missing_from_the_response_is_retried() -> None:
    world, channel, changes = _world_with_changes()
    world.create_topic([1, 2])
    world.elect(1, [1])
    world.metadata_blocked = {1}
    channel.failures = [AlterPartitionResponse(error_code=0, topics=[])]
    world[2].fetch(world[1], times=2)
    await settled(changes)
    assert len(channel.requests) == 2


async def test_stopping_sends_nothing_more() -> None:
    world, channel, changes = _world_with_changes()
    world.create_topic([1, 2])
    world.elect(1, [1])
    channel.open.clear()
    world[2].fetch(world[1], times=2)
    await asyncio.sleep(0)
    await changes.stop()
    assert asyncio.all_tasks() == {asyncio.current_task()}


@pytest.mark.parametrize(
    "failure",
    [AlterPartitionResponse(error_code=0, topics=[]), ControllerUnavailable("away")],
    ids=["missing from the response", "no response"],
)
async def test_every_change_without_a_result_is_retried(failure: Any) -> None:
    world, channel, changes = _world_with_changes()
    for topic in ("t", "u"):
        world.create_topic([1, 2], name=topic)
        world.change(topic=topic, leader=1, isr=[1])
    world.metadata_blocked = {1}
    channel.failures = [failure]
    world[2].fetch(world[1], times=2)
    signals = {partition.committed for partition in world[1].replicas.all()}
    world[1].woken.clear()
    await settled(changes)
    assert [len(request.topics) for request in channel.requests] == [2, 2]
    assert [partition.isr.committed for partition in world[1].replicas.all()] == [{1, 2}] * 2
    assert set(world[1].woken) == signals


def test_superseded_changes_do_not_hold_up_the_next_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(budgets, "ALTER_PARTITION_CHANGES", 1)
    world = FakeCluster(2)
    world.create_topic([1, 2], partitions=2)
    for index in range(2):
        world.elect(1, [1], index)
    world[2].fetch(world[1], times=2)
    world.elect(2, [2], 0)
    (topic,) = world[1].isr_queue.next_request().topics
    assert [partition.partition_index for partition in topic.partitions] == [1]
