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


async def test_local_markers_are_written_without_a_request() -> None:
    async with MarkingScene() as scene:
        scene.world.create_topic([1])
        scene.member.produce("a", transactional=True, producer_id=7, producer_epoch=0, base_sequence=0)
        assert scene.member.partition().last_stable_offset == 0
        scene.send(markers(HERE))
        assert scene.member.partition().last_stable_offset == 0, "the EndTxn response goes out first"
        await asyncio.sleep(0)
        assert (scene.member.partition().last_stable_offset, scene.done) == (2, ["app"]), (
            "markers are written in the next loop iteration"
        )


async def test_markers_for_one_leader_share_a_request() -> None:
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


async def test_older_broker_gets_write_txn_markers_version_1() -> None:
    async with MarkingScene() as scene:
        peer = await scene.peer(2, told(), versions=(1, 1))
        scene.world.create_topic([2], name=THERE[0])
        scene.send(markers(THERE))
        await scene.ended("app")
        assert (ApiKey.WRITE_TXN_MARKERS, 1) in peer.seen


async def test_marker_is_retried_on_the_new_leader() -> None:
    async with MarkingScene() as scene:
        old = await scene.peer(2, told(ErrorCode.NOT_LEADER_OR_FOLLOWER))
        new = await scene.peer(3, told())
        scene.world.create_topic([2, 3], name=THERE[0])
        scene.send(markers(THERE))
        await scene.until(lambda: old.requests)
        scene.world.change(topic=THERE[0], leader=3)
        await scene.ended("app")
        assert asked_for(new) == [{THERE}]


async def test_in_flight_marker_is_resent_when_its_leader_is_fenced() -> None:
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


async def test_marker_is_retried_after_a_broken_connection() -> None:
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


async def test_invalid_producer_epoch_completes_the_partition() -> None:
    async with MarkingScene() as scene:
        await scene.peer(2, told(ErrorCode.INVALID_PRODUCER_EPOCH))
        scene.world.create_topic([2], name=THERE[0])
        scene.send(markers(THERE))
        await scene.ended("app")


async def test_fenced_coordinator_stops_sending() -> None:
    async with MarkingScene() as scene:
        peer = await scene.peer(2, told(ErrorCode.TRANSACTION_COORDINATOR_FENCED))
        scene.world.create_topic([2], name=THERE[0])
        scene.send(markers(THERE))
        await scene.until(lambda: not len(scene.sender))
        assert (len(peer.requests), scene.done) == (1, [])


async def test_markers_of_a_resigned_coordinator_partition_are_dropped() -> None:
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


async def test_newer_markers_replace_pending_ones() -> None:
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


async def test_local_marker_waits_for_the_isr() -> None:
    async with MarkingScene() as scene:
        scene.world.create_topic([1, 2])
        scene.send(markers(HERE))
        await asyncio.sleep(0.01)
        assert scene.done == []
        scene.world[2].fetch(scene.member, times=2)
        await scene.ended("app")


async def test_offsets_topic_markers_go_through_the_group_coordinator() -> None:
    async with MarkingScene() as scene:
        scene.world.create_topic([1], name="__consumer_offsets")
        loading: asyncio.Future[ErrorCode] = asyncio.get_running_loop().create_future()
        scene.offsets.answers = [loading, ErrorCode.NONE]
        scene.send(markers(("__consumer_offsets", 0)))
        await scene.until(lambda: scene.offsets.ended)
        loading.set_result(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
        await scene.ended("app")
        assert scene.offsets.ended == [(0, 7, True)] * 2
