"""Tests for the lifecycle of a broker's share partitions."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest

from blumfeld.broker.api.share_fetch import ShareFetchOperation, run_to_completion
from blumfeld.broker.share.share_partition import SharePartition
from blumfeld.broker.share.share_partition_manager import SharePartitionManager
from blumfeld.broker.share.share_session_cache import MemberKey, ShareSession
from blumfeld.cluster.metadata.configs import ConfigResourceType
from blumfeld.config.kafka_config import load
from blumfeld.coordinator.share.machine import ReadResult, WriteResult
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.metadata_log import ConfigRecord
from blumfeld.protocol.messages.share_fetch import ShareFetchRequest
from tests.cluster.fake_cluster import FakeCluster, context

ADA = MemberKey("g", "ada")


class FakeShareCoordinator:
    """A fake share coordinator that responds when the test calls `respond`."""

    def __init__(self) -> None:
        self.pending: list[tuple[Any, asyncio.Future[Any]]] = []

    def read(self, key: Any, leader_epoch: int) -> asyncio.Future[ReadResult]:
        return self._enqueue(
            ReadResult(partition=0, error_code=0, state_epoch=1, start_offset=0, state_batches=[]),
        )

    def write(self, key: Any, change: Any) -> asyncio.Future[WriteResult]:
        return self._enqueue(WriteResult(partition=0, error_code=0))

    def _enqueue(self, respond: Any) -> asyncio.Future[Any]:
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self.pending.append((respond, future))
        return future

    async def respond(self) -> None:
        respond, future = self.pending.pop(0)
        future.set_result(respond)
        await asyncio.sleep(0)


async def test_partition_loaded_after_its_last_session_ended_is_unloaded() -> None:
    world, states = FakeCluster(1), FakeShareCoordinator()
    topic_id = world.create_topic([1])
    sharing = SharePartitionManager(
        world.clock, load(profile="test"), world[1].replicas, cast(Any, states), cast(Any, None)
    )
    sharing.sessions.open(ADA, ("PLAINTEXT", 1))
    assert isinstance(sharing.open("g", topic_id, 0), SharePartition)
    sharing.end_session(ADA)
    await states.respond()
    assert sharing.of_group("g") == []
    await sharing.stop()


async def test_open_after_stop_returns_not_leader() -> None:
    """A partition opened after the stop would never be closed."""
    world, states = FakeCluster(1), FakeShareCoordinator()
    topic_id = world.create_topic([1])
    sharing = SharePartitionManager(
        world.clock, load(profile="test"), world[1].replicas, cast(Any, states), cast(Any, None)
    )
    sharing.open("g", topic_id, 0)
    await sharing.stop()
    assert sharing.open("g", topic_id, 0) is ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert len(states.pending) == 1


async def test_changed_group_config_applies_to_an_open_partition() -> None:
    world = FakeCluster(1)
    topic_id = world.create_topic([1])
    sharing = SharePartitionManager(
        world.clock, load(profile="test"), world[1].replicas, cast(Any, FakeShareCoordinator()), cast(Any, None)
    )
    sharing.open("g", topic_id, 0)
    limits = [sharing.limits("g").max_deliveries]
    for value in ("3", "7", None):
        world.commit(
            ConfigRecord(
                resource_type=ConfigResourceType.GROUP,
                resource_name="g",
                name="share.delivery.count.limit",
                value=value,
            )
        )
        limits.append(sharing.limits("g").max_deliveries)
    assert limits == [5, 3, 7, 5]
    await sharing.stop()


async def test_state_is_dropped_if_another_broker_led_in_between() -> None:
    world, states = FakeCluster(2), FakeShareCoordinator()
    topic_id = world.create_topic([1, 2])
    sharing = SharePartitionManager(
        world.clock, load(profile="test"), world[1].replicas, cast(Any, states), cast(Any, None)
    )
    sharing.sessions.open(ADA, ("PLAINTEXT", 1))
    shared = sharing.open("g", topic_id, 0)
    await states.respond()
    for _ in range(2):
        world.elect(1, [1, 2])
        assert sharing.of_group("g") == [shared], "leadership was uninterrupted"
    world.metadata_blocked.add(1)
    world.elect(2, [1, 2])
    world.elect(1, [1, 2])
    world.metadata_blocked.remove(1)
    world.publish(1)
    assert sharing.of_group("g") == []
    await sharing.stop()


async def test_waiting_member_acquires_records_released_by_another() -> None:
    world, states = FakeCluster(1), FakeShareCoordinator()
    topic_id = world.create_topic([1])
    config, purgatory = load(profile="test"), world[1].with_purgatory()
    sharing = SharePartitionManager(world.clock, config, world[1].replicas, cast(Any, states), cast(Any, None))
    broker = cast(
        Any, SimpleNamespace(share_partitions=sharing, static_config=config, image=world.image, purgatory=purgatory)
    )
    waiting = []
    for number, name in enumerate(("ada", "bob")):
        session = sharing.sessions.open(MemberKey("g", name), ("PLAINTEXT", number))
        assert isinstance(session, ShareSession)
        session.partitions[topic_id, 0] = None
        request = ShareFetchRequest(
            group_id="g",
            member_id=name,
            share_session_epoch=1,
            max_wait_ms=10_000,
            min_bytes=1,
            max_bytes=1 << 20,
            max_records=1,
            batch_size=1,
            topics=[],
            forgotten_topics_data=[],
        )
        fetching = ShareFetchOperation(broker, context(ApiKey.SHARE_FETCH, 2), request, session)
        assert run_to_completion(fetching.acquire_records()) is None
        waiting.append(purgatory.wait(fetching.keys(), 10_000, fetching.try_complete))
    await states.respond()
    ada, bob = waiting
    world[1].produce("a record")
    assert (ada.done(), bob.done()) == (True, False)
    sharing.end_session(ADA)
    await states.respond()
    [answer] = bob.result().values()
    assert [(part.first_offset, part.delivery_count) for part in answer.acquired_records] == [(0, 2)]
    purgatory.close()
    await sharing.stop()


@pytest.mark.parametrize(("log_start", "written"), [(0, []), (2, [2])])
async def test_start_offset_below_the_log_start_is_corrected_in_the_stored_state(log_start, written) -> None:
    world, states = FakeCluster(1), Mock(wraps=FakeShareCoordinator())
    topic_id = world.create_topic([1])
    sharing = SharePartitionManager(world.clock, load(profile="test"), world[1].replicas, states, cast(Any, None))
    sharing.sessions.open(ADA, ("PLAINTEXT", 1))
    shared = sharing.open("g", topic_id, 0)
    shared.partition = Mock(wraps=shared.partition, log_start_offset=log_start)
    await states.respond()
    assert [call.args[1].start_offset for call in states.write.call_args_list] == written
