"""Tests for the lifecycle of a broker's share partitions."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest

from blumfeld.broker.api.share_fetch import ShareFetchOperation, run_to_completion
from blumfeld.broker.share.acquisition import AcquireRequest, LogBatches, acquire
from blumfeld.broker.share.delivery_state import ACCEPT, Acknowledgement
from blumfeld.broker.share.in_flight_records import RecordState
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
from blumfeld.protocol.records import Record, build_batch
from tests.cluster.fake_cluster import FakeCluster, context
from tests.helpers.waiting import until

ADA = MemberKey("g", "ada")


class FakeShareCoordinator:
    """A fake share coordinator that responds when the test calls `respond`."""

    def __init__(self) -> None:
        self.pending: list[tuple[Any, asyncio.Future[Any]]] = []
        self.start_offset = 0
        self.stored_batches: list[Any] = []
        self.changes: list[Any] = []

    def read(self, key: Any, leader_epoch: int) -> asyncio.Future[ReadResult]:
        return self._enqueue(
            ReadResult(
                partition=0,
                error_code=0,
                state_epoch=1,
                start_offset=self.start_offset,
                state_batches=self.stored_batches,
            ),
        )

    def write(self, key: Any, change: Any) -> asyncio.Future[WriteResult]:
        self.changes.append(change)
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


class Leader:
    """Broker 1, which leads two partitions. Member `ada` of the groups `g` and `h` uses one connection for both."""

    CONNECTION = ("PLAINTEXT", 1)

    def __init__(self) -> None:
        self.world, self.states = FakeCluster(2), FakeShareCoordinator()
        self.topic_id = self.world.create_topic([1, 2], partitions=2)
        node = self.world[1]
        self.sharing = SharePartitionManager(
            self.world.clock, node.broker.static_config, node.replicas, self.states, None
        )
        for group in "gh":
            self.sharing.sessions.open(MemberKey(group, "ada"), self.CONNECTION)
            self.sharing.sessions.open(MemberKey(group, "bob"), ("PLAINTEXT", 2))

    async def open(self, group="g", index=0):
        shared = self.sharing.open(group, self.topic_id, index)
        await self.settle()
        return shared

    async def open_all(self):
        return {f"{group}-{index}": await self.open(group, index) for group in "gh" for index in (0, 1)}

    async def settle(self):
        while self.states.pending:
            await self.states.respond()

    def acquire(self, shared, member, first, last):
        found, request = LogBatches(first, [(first, last)]), AcquireRequest(member, 100, 100)
        acquired = acquire(shared.deliveries, found, request, self.sharing.limits("g"), shared.now_ms)
        shared.schedule_lock_expiry()
        return [(part.first, part.last, part.deliveries) for part in acquired]


@pytest.fixture
async def leader():
    leader = Leader()
    yield leader
    await leader.sharing.stop()


async def test_all_stored_batches_are_loaded(leader) -> None:
    leader.states.stored_batches = [
        ReadResult.StateBatch(first_offset=0, last_offset=1, delivery_state=RecordState.AVAILABLE, delivery_count=1),
        ReadResult.StateBatch(first_offset=2, last_offset=3, delivery_state=RecordState.ARCHIVED, delivery_count=1),
    ]
    assert leader.acquire(await leader.open(), "ada", 0, 5) == [(0, 1, 2), (4, 5, 1)]


async def test_reset_by_duration_starts_at_the_first_record_of_that_period(leader) -> None:
    world, leader.states.start_offset = leader.world, -1
    reset = {"name": "share.auto.offset.reset", "value": "by_duration:PT1M"}
    world.commit(ConfigRecord(resource_type=ConfigResourceType.GROUP, resource_name="g", **reset))
    now_ms = world.clock.time_ms()
    for age_ms in (90_000, 30_000, 0):
        batch = build_batch([Record(0, now_ms - age_ms, None, b"v")])
        world[1].partition().append_as_leader(bytearray(batch), acks=1, now=0, now_ms=now_ms)
    world.replicate()
    await leader.open()
    await until(lambda: leader.states.changes)
    assert [change.start_offset for change in leader.states.changes] == [1]


async def accept_one_by_one(leader, count):
    shared = await leader.open()
    leader.acquire(shared, "ada", 0, count - 1)
    return [shared.acknowledge("ada", [Acknowledgement(offset, offset, [ACCEPT])]) for offset in range(count)]


async def test_acknowledgements_that_arrive_during_a_write_share_the_next_one(leader) -> None:
    replies = await accept_one_by_one(leader, 3)
    await leader.states.respond()
    assert [reply.done() for reply in replies] == [True, False, False]
    assert [batch.first_offset for batch in leader.states.changes[-1].state_batches] == [1, 2]
    await leader.states.respond()
    assert [reply.result() for reply in replies] == [ErrorCode.NONE] * 3


async def test_loss_of_leadership_fails_written_and_queued_acknowledgements(leader) -> None:
    replies = await accept_one_by_one(leader, 3)
    leader.world.elect(2, [1, 2])
    assert [reply.result() for reply in replies] == [ErrorCode.NOT_LEADER_OR_FOLLOWER] * 3


@pytest.mark.parametrize("leaders", [[2], [2, 1]], ids=["resigned", "skipped an epoch"])
async def test_change_of_leader_closes_that_partition_in_every_group(leader, leaders) -> None:
    opened, world = await leader.open_all(), leader.world
    world.metadata_blocked.add(1)
    for node_id in leaders:
        world.elect(node_id, [1, 2])
    world.metadata_blocked.remove(1)
    world.publish(1)
    assert [name for name, shared in opened.items() if shared.error] == ["g-0", "h-0"]


async def test_stop_closes_every_share_partition(leader) -> None:
    opened = await leader.open_all()
    await leader.sharing.stop()
    assert {shared.error for shared in opened.values()} == {ErrorCode.NOT_LEADER_OR_FOLLOWER}


async def test_closed_connection_releases_its_records_in_every_group_and_partition(leader) -> None:
    opened = await leader.open_all()
    for shared in opened.values():
        leader.acquire(shared, "bob", 0, 0)
        leader.acquire(shared, "ada", 1, 2)
    leader.sharing.connection_closed(leader.CONNECTION)
    await leader.settle()
    assert {name: shared.deliveries.locked for name, shared in opened.items()} == dict.fromkeys(opened, 1)


async def test_locks_expire_in_every_share_partition_in_which_they_are_due(leader) -> None:
    opened = await leader.open_all()
    for names in (["g-1", "h-0"], ["g-0"]):
        for name in names:
            leader.acquire(opened[name], "ada", 0, 0)
        leader.world.clock.advance(ms=leader.sharing.limits("g").lock_duration_ms * 2 // 3)
    leader.sharing.expire()
    assert [name for name, shared in opened.items() if shared.deliveries.locked] == ["g-0"]
