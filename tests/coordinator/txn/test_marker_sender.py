"""Sending transaction markers to local and remote partition leaders, with retries."""

from __future__ import annotations

import asyncio
from typing import Any

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.write_txn_markers import WriteTxnMarkersRequest
from tests.cluster.peers import CUT
from tests.cluster.world import TOPIC
from tests.coordinator.marking_scene import MarkingScene, asked_for, markers, told

HERE, THERE = (TOPIC, 0), ("elsewhere", 0)


async def test_a_transaction_ends_here_without_a_wire() -> None:
    async with MarkingScene() as scene:
        scene.world.create_topic([1])
        scene.member.produce("a", transactional=True, producer_id=7, producer_epoch=0, base_sequence=0)
        assert scene.member.partition().last_stable_offset == 0
        scene.send(markers(HERE))
        assert scene.member.partition().last_stable_offset == 0, "the producer is answered first"
        await asyncio.sleep(0)
        assert (scene.member.partition().last_stable_offset, scene.done) == (2, ["app"]), "all in the next turn"


async def test_leaders_elsewhere_are_told_together() -> None:
    async with MarkingScene() as scene:
        peer = await scene.peer(2, told())
        scene.world.create_topic([2], name=THERE[0], partitions=2)
        scene.send(markers(THERE, transactional_id="a"))
        scene.send(markers((THERE[0], 1), transactional_id="b", producer_id=8, committed=False))
        await scene.ended("a", "b")
        [request] = peer.requests
        assert [(m.producer_id, m.transaction_result, m.transaction_version) for m in request.markers] == [
            (7, True, 2),
            (8, False, 2),
        ]


async def test_a_peer_that_knows_no_transaction_versions_is_told_in_its_own() -> None:
    async with MarkingScene() as scene:
        peer = await scene.peer(2, told(), versions=(1, 1))
        scene.world.create_topic([2], name=THERE[0])
        scene.send(markers(THERE))
        await scene.ended("app")
        assert (ApiKey.WRITE_TXN_MARKERS, 1) in peer.seen


async def test_whoever_leads_by_then_is_told() -> None:
    async with MarkingScene() as scene:
        old = await scene.peer(2, told(ErrorCode.NOT_LEADER_OR_FOLLOWER))
        new = await scene.peer(3, told())
        scene.world.create_topic([2, 3], name=THERE[0])
        scene.send(markers(THERE))
        await scene.until(lambda: old.requests)
        scene.world.change(topic=THERE[0], leader=3)
        await scene.ended("app")
        assert asked_for(new) == [{THERE}]


async def test_a_leader_that_dies_with_the_request_leaves_it_to_the_next() -> None:
    async with MarkingScene() as scene:
        dying = await scene.peer(2, lambda _: None)
        new = await scene.peer(3, told())
        scene.world.create_topic([2, 3], name=THERE[0])
        scene.send(markers(THERE))
        await scene.until(lambda: dying.requests)
        scene.world.change(topic=THERE[0], leader=3)
        scene.world.fence(2)  # no request timeout is needed
        await scene.ended("app")
        assert asked_for(new) == [{THERE}]


async def test_a_broken_connection_is_made_again() -> None:
    answers: list[Any] = [lambda _: CUT, lambda _: CUT, told()]
    async with MarkingScene() as scene:
        peer = await scene.peer(2, lambda request: answers.pop(0)(request))
        scene.world.create_topic([2], name=THERE[0])
        scene.send(markers(THERE))
        await scene.ended("app")
        assert len(peer.requests) == 3


async def test_a_partition_without_leader_waits_for_one() -> None:
    async with MarkingScene() as scene:
        peer = await scene.peer(2, told())
        scene.world.create_topic([2], name=THERE[0])
        scene.world.change(topic=THERE[0], leader=-1)
        scene.send(markers(THERE))
        await asyncio.sleep(0)
        assert len(scene.sender) == 1
        scene.world.change(topic=THERE[0], leader=2)
        await scene.ended("app")
        assert asked_for(peer) == [{THERE}]


async def test_deleted_partitions_need_no_marker() -> None:
    async with MarkingScene() as scene:
        peer = await scene.peer(2, told(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION))
        scene.world.create_topic([2], name=THERE[0])
        scene.send(markers(THERE, ("never", 0)))
        await scene.until(lambda: peer.requests)
        assert scene.done == []
        scene.world.delete_topic(THERE[0])
        await scene.ended("app")


async def test_a_partition_that_has_seen_a_later_epoch_is_settled() -> None:
    async with MarkingScene() as scene:
        await scene.peer(2, told(ErrorCode.INVALID_PRODUCER_EPOCH))
        scene.world.create_topic([2], name=THERE[0])
        scene.send(markers(THERE))
        await scene.ended("app")


async def test_a_coordinator_that_was_replaced_says_nothing_more() -> None:
    async with MarkingScene() as scene:
        peer = await scene.peer(2, told(ErrorCode.TRANSACTION_COORDINATOR_FENCED))
        scene.world.create_topic([2], name=THERE[0])
        scene.send(markers(THERE))
        await scene.until(lambda: not len(scene.sender))
        assert (len(peer.requests), scene.done) == (1, [])


async def test_what_is_forgotten_is_sent_no_more() -> None:
    async with MarkingScene() as scene:
        peer = await scene.peer(2, told(ErrorCode.NOT_LEADER_OR_FOLLOWER))
        scene.world.create_topic([1])
        scene.world.create_topic([2], name=THERE[0])
        scene.send(markers(THERE, transactional_id="led"))
        scene.send(markers(HERE, transactional_id="moved", producer_id=8))
        scene.send(markers(THERE, transactional_id="gone!", producer_id=9))
        await scene.until(lambda: peer.requests)
        scene.sender.forget(len("moved"))
        peer.answers[ApiKey.WRITE_TXN_MARKERS] = told()
        await scene.until(lambda: "led" in scene.done)
        assert not len(scene.sender)
        assert "gone!" not in scene.done


async def test_a_later_end_takes_the_place_of_an_earlier_one() -> None:
    async with MarkingScene() as scene:
        peer = await scene.peer(2, told(ErrorCode.NOT_LEADER_OR_FOLLOWER))
        scene.world.create_topic([2], name=THERE[0])
        scene.sender.send(markers(THERE, coordinator_epoch=3), lambda: scene.done.append("old"))
        await scene.until(lambda: peer.requests)
        peer.answers[ApiKey.WRITE_TXN_MARKERS] = told()
        scene.sender.send(markers(THERE, coordinator_epoch=4), lambda: scene.done.append("new"))
        await scene.ended("new")
        last: WriteTxnMarkersRequest = peer.requests[-1]
        assert last.markers[0].coordinator_epoch == 4


async def test_here_all_in_sync_replicas_are_waited_for() -> None:
    async with MarkingScene() as scene:
        scene.world.create_topic([1, 2])
        scene.send(markers(HERE))
        await asyncio.sleep(0.01)
        assert scene.done == []
        scene.world[2].fetch(scene.member, times=2)
        await scene.ended("app")


async def test_offsets_are_their_group_coordinators_matter() -> None:
    async with MarkingScene() as scene:
        scene.world.create_topic([1], name="__consumer_offsets")
        loading: asyncio.Future[ErrorCode] = asyncio.get_running_loop().create_future()
        scene.offsets.answers = [loading, ErrorCode.NONE]
        scene.send(markers(("__consumer_offsets", 0)))
        await scene.until(lambda: scene.offsets.ended)
        loading.set_result(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
        await scene.ended("app")
        assert scene.offsets.ended == [(0, 7, True)] * 2
