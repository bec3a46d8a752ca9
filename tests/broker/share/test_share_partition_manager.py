"""Tests for the lifecycle of a broker's share partitions."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast

from blumfeld.broker.api.share_fetch import ShareFetching, at_once
from blumfeld.broker.share.share_partition import SharedPartition
from blumfeld.broker.share.share_partition_manager import Sharing
from blumfeld.broker.share.share_session_cache import MemberKey, ShareSession
from blumfeld.config.sources import load
from blumfeld.coordinator.share.machine import Read, Written
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.share_fetch import ShareFetchRequest
from tests.cluster.world import World, context

ADA = MemberKey("g", "ada")


class States:
    """A fake share coordinator that responds when the test calls `respond`."""

    def __init__(self) -> None:
        self.asked: list[tuple[Any, asyncio.Future[Any]]] = []

    def read(self, key: Any, leader_epoch: int) -> asyncio.Future[Read]:
        return self._ask(
            Read(partition=0, error_code=0, state_epoch=1, start_offset=0, state_batches=[]),
        )

    def write(self, key: Any, change: Any) -> asyncio.Future[Written]:
        return self._ask(Written(partition=0, error_code=0))

    def _ask(self, answer: Any) -> asyncio.Future[Any]:
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self.asked.append((answer, future))
        return future

    async def answer(self) -> None:
        answer, future = self.asked.pop(0)
        future.set_result(answer)
        await asyncio.sleep(0)


async def test_partition_loaded_after_its_last_session_ended_is_unloaded() -> None:
    world, states = World(1), States()
    topic_id = world.create_topic([1])
    sharing = Sharing(world.clock, load(profile="test"), world[1].replicas, cast(Any, states))
    sharing.sessions.open(ADA, ("PLAINTEXT", 1))
    assert isinstance(sharing.open("g", topic_id, 0), SharedPartition)
    sharing.end_session(ADA)
    await states.answer()
    assert sharing.of_group("g") == []
    await sharing.stop()


async def test_open_after_stop_returns_not_leader() -> None:
    """A partition opened after the stop would never be closed."""
    world, states = World(1), States()
    topic_id = world.create_topic([1])
    sharing = Sharing(world.clock, load(profile="test"), world[1].replicas, cast(Any, states))
    sharing.open("g", topic_id, 0)
    await sharing.stop()
    assert sharing.open("g", topic_id, 0) is ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert len(states.asked) == 1


async def test_state_is_dropped_if_another_broker_led_in_between() -> None:
    world, states = World(2), States()
    topic_id = world.create_topic([1, 2])
    sharing = Sharing(world.clock, load(profile="test"), world[1].replicas, cast(Any, states))
    sharing.sessions.open(ADA, ("PLAINTEXT", 1))
    shared = sharing.open("g", topic_id, 0)
    await states.answer()
    for _ in range(2):
        world.elect(1, [1, 2])
        assert sharing.of_group("g") == [shared], "leadership was uninterrupted"
    world.deaf.add(1)
    world.elect(2, [1, 2])
    world.elect(1, [1, 2])
    world.deaf.remove(1)
    world.publish(1)
    assert sharing.of_group("g") == []
    await sharing.stop()


async def test_waiting_member_acquires_records_released_by_another() -> None:
    world, states = World(1), States()
    topic_id = world.create_topic([1])
    config, purgatory = load(profile="test"), world[1].with_purgatory()
    sharing = Sharing(world.clock, config, world[1].replicas, cast(Any, states))
    broker = cast(Any, SimpleNamespace(sharing=sharing, config=config, image=world.image, purgatory=purgatory))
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
        fetching = ShareFetching(broker, context(ApiKey.SHARE_FETCH, 2), request, session)
        assert at_once(fetching.look()) is None
        waiting.append(purgatory.wait(fetching.keys(), 10_000, fetching.attempt))
    await states.answer()
    ada, bob = waiting
    world[1].produce("a record")
    assert (ada.done(), bob.done()) == (True, False)
    sharing.end_session(ADA)
    await states.answer()
    [answer] = bob.result().values()
    assert [(part.first_offset, part.delivery_count) for part in answer.acquired_records] == [(0, 2)]
    purgatory.close()
    await sharing.stop()
