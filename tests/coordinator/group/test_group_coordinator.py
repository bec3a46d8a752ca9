"""The group coordinator on real replicas: replication, failover, metadata, connections."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import closing
from typing import Any

import pytest

from blumfeld.coordinator.group.group_metadata_manager import CLASSIC_HEARTBEAT_MS, HEARTBEAT_SLACK_MS
from blumfeld.coordinator.group.member import Client
from blumfeld.coordinator.runtime.replica_log import ReplicaLog
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.internal_topics import OFFSETS_TOPIC
from blumfeld.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from blumfeld.protocol.messages.delete_groups import DeleteGroupsRequest
from blumfeld.protocol.messages.heartbeat import HeartbeatRequest
from blumfeld.protocol.messages.join_group import JoinGroupRequest
from blumfeld.protocol.messages.list_groups import ListGroupsRequest
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest, OffsetCommitResponse
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest
from blumfeld.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from blumfeld.testing.simulation import Universe
from tests.cluster.fake_cluster import TOPIC
from tests.coordinator.brokers import Brokers

Make = Callable[..., Brokers]
GROUPS = list("abcdef")
"""Two groups for each partition of `__consumer_offsets`."""


def commit(group_id: str, offset: int, topic: str = TOPIC) -> OffsetCommitRequest:
    partition = OffsetCommitRequest.Topic.Partition(partition_index=0, committed_offset=offset, committed_metadata=None)
    return OffsetCommitRequest(
        group_id=group_id, member_id="", topics=[OffsetCommitRequest.Topic(name=topic, partitions=[partition])]
    )


def error_of(response: OffsetCommitResponse) -> ErrorCode:
    return ErrorCode(response.topics[0].partitions[0].error_code)


async def offset_of(brokers: Brokers, node_id: int, group_id: str = "g") -> int:
    wanted = OffsetFetchRequest.Group.Topic(name=TOPIC, partition_indexes=[0])
    request = OffsetFetchRequest(groups=[OffsetFetchRequest.Group(group_id=group_id, topics=[wanted])])
    response = await brokers.call(node_id, request, 8)
    assert response.groups[0].error_code == ErrorCode.NONE
    return int(response.groups[0].topics[0].partitions[0].committed_offset)


async def test_single_broker_responds_synchronously(make_brokers: Make) -> None:
    brokers = make_brokers()
    brokers.world.create_topic([1])
    reply = brokers.start(1, commit("g", 5), 8)
    assert isinstance(reply, OffsetCommitResponse), "the response must not be a future"
    assert error_of(reply) is ErrorCode.NONE
    assert await offset_of(brokers, 1) == 5


async def test_a_commit_waits_for_all_in_sync_replicas(make_brokers: Make) -> None:
    brokers = make_brokers(2, replicas=(1, 2))
    brokers.world.create_topic([1])
    committing = brokers.start(1, commit("g", 5), 8)
    await asyncio.sleep(0)
    assert not committing.done()
    brokers.replicate()
    assert error_of(await committing) is ErrorCode.NONE


async def test_groups_fail_over_to_another_broker(make_brokers: Make) -> None:
    brokers = make_brokers(2, replicas=(1, 2))
    brokers.world.create_topic([1])
    joining = asyncio.ensure_future(brokers.joined("g"))
    while not joining.done():
        await asyncio.sleep(0)
        brokers.replicate(1)
    member = joining.result()
    committing = brokers.start(1, commit("h", 7), 8)
    brokers.replicate()
    await committing

    brokers.fail_over(2, [2])
    beat = HeartbeatRequest(group_id="g", generation_id=1, member_id=member.member_id)
    assert brokers.start(1, beat, 4).error_code == ErrorCode.NOT_COORDINATOR
    assert brokers.start(2, beat, 4).error_code == ErrorCode.NONE, "heartbeats succeed during loading"
    assert brokers.start(2, ListGroupsRequest(), 5).error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    await brokers.loaded(2)
    assert brokers.start(2, beat, 4).error_code == ErrorCode.NONE
    assert await offset_of(brokers, 2, "h") == 7
    (listed,) = [g for g in (await brokers.call(2, ListGroupsRequest(), 5)).groups if g.group_id == "g"]
    assert (listed.group_state, listed.group_type) == ("Stable", "classic")

    brokers.replicate()
    brokers.fail_over(1, [1, 2])
    await brokers.loaded(1)
    assert brokers.start(1, beat, 4).error_code == ErrorCode.NONE


async def test_pending_commit_gets_not_coordinator_on_failover(make_brokers: Make) -> None:
    brokers = make_brokers(2, replicas=(1, 2))
    brokers.world.create_topic([1])
    committing = brokers.start(1, commit("g", 5), 8)
    await asyncio.sleep(0)
    brokers.fail_over(2, [2])
    assert error_of(await committing) is ErrorCode.NOT_COORDINATOR


async def test_pending_commit_gets_not_coordinator_when_the_replica_is_removed(make_brokers: Make) -> None:
    brokers = make_brokers(2, replicas=(1, 2))
    brokers.world.create_topic([1])
    committing = brokers.start(1, commit("g", 5), 8)
    await asyncio.sleep(0)
    for index in range(3):
        brokers.world.change(index, OFFSETS_TOPIC, leader=2, isr=[2], replicas=[2])
    assert error_of(await committing) is ErrorCode.NOT_COORDINATOR


async def test_replica_removed_during_loading_does_not_block_other_partitions(
    make_brokers: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    brokers = make_brokers(2, replicas=(1, 2))
    brokers.world.create_topic([1])
    for group_id in "abcdefgh":  # in all partitions
        brokers.start(1, commit(group_id, 5), 8)
    brokers.replicate()
    going: list[int] = []

    async def read_and_go(log: ReplicaLog, offset: int, max_bytes: int) -> Any:
        if going:
            return await read(log, offset, max_bytes)
        going.append(log._index)
        brokers.world.change(log._index, OFFSETS_TOPIC, leader=1, isr=[1], replicas=[1])
        return b""  # the data vanished during the read

    read = ReplicaLog.read
    monkeypatch.setattr(ReplicaLog, "read", read_and_go)
    brokers.fail_over(2, [2])
    await brokers.loaded(2)
    assert sorted([*going, *brokers.groups[2].runtime.led_partitions]) == [0, 1, 2]


async def test_a_new_epoch_of_the_same_leader_changes_nothing(make_brokers: Make) -> None:
    brokers = make_brokers(2, replicas=(1, 2))
    brokers.world.create_topic([1])
    committing = brokers.start(1, commit("g", 5), 8)
    brokers.fail_over(1, [1, 2])
    brokers.replicate()
    assert error_of(await committing) is ErrorCode.NONE
    assert await offset_of(brokers, 1) == 5


async def test_commit_is_rejected_below_min_isr(make_brokers: Make) -> None:
    brokers = make_brokers(2, with_topic=False)
    brokers.world.create_topic([1, 2], partitions=3, name=OFFSETS_TOPIC, min_isr=2)
    brokers.world.create_topic([1])
    brokers.fail_over(1, [1])
    assert error_of(brokers.start(1, commit("g", 5), 8)) is ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert await offset_of(brokers, 1) == -1


async def test_offsets_of_a_deleted_topic_are_removed(make_brokers: Make) -> None:
    brokers = make_brokers()
    brokers.world.create_topic([1])
    for group_id in GROUPS:
        await brokers.call(1, commit(group_id, 5), 8)
    brokers.world.delete_topic()
    brokers.world.create_topic([1])
    assert {group_id: await offset_of(brokers, 1, group_id) for group_id in GROUPS} == dict.fromkeys(GROUPS, -1)


def join(brokers: Brokers, kind: str, group_id: str, topic: str) -> Any:
    """Join or rejoin a consumer or share group, and return the response."""
    request_type = ShareGroupHeartbeatRequest if kind == "share" else ConsumerGroupHeartbeatRequest
    request = request_type(group_id=group_id, member_id="ada", member_epoch=0, subscribed_topic_names=[topic])

    def decide(machine, ticket, now_ms):
        return machine.kind(kind).heartbeat(request, Client("client", "/127.0.0.1"), ticket, now_ms)

    return brokers.groups[1].submit(group_id, decide, ErrorCode)


async def test_all_groups_see_all_topics_of_one_metadata_change(make_brokers: Make) -> None:
    brokers = make_brokers(group_consumer_assignment_interval_ms="0")
    world, topics = brokers.world, ("left", "right")
    subscriptions = dict(zip(GROUPS, topics * 3, strict=True))
    world.metadata_blocked.add(1)

    def assigned_topic_counts():
        world.publish(1)
        responses = [join(brokers, "consumer", group_id, topic) for group_id, topic in subscriptions.items()]
        return {len(response.assignment.topic_partitions) for response in responses}

    for _ in range(2):  # A new group reads the metadata on its second heartbeat even without a change.
        assert assigned_topic_counts() == {0}
    for topic in topics:
        world.create_topic([1], name=topic)
    assert assigned_topic_counts() == {1}

    for topic in topics:
        assert error_of(await brokers.call(1, commit("simple", 5, topic), 8)) is ErrorCode.NONE
        world.delete_topic(topic)
    assert assigned_topic_counts() == {0}
    assert brokers.groups[1].committed("simple") == {}


async def test_all_groups_are_found_with_their_types(make_brokers: Make) -> None:
    brokers, kinds = make_brokers(), dict(zip(GROUPS, ["consumer", "share"] * 3, strict=True))
    for group_id, kind in kinds.items():
        join(brokers, kind, group_id, TOPIC)
    assert {group.group_id: group.group_type for group in brokers.groups[1].list_groups((), ()).groups} == kinds
    assert brokers.groups[1].share_groups_of(GROUPS) == ["b", "d", "f"]


async def test_deleting_the_offsets_topic_removes_its_groups(make_brokers: Make) -> None:
    brokers = make_brokers()
    brokers.world.create_topic([1])
    await brokers.call(1, commit("g", 5), 8)
    brokers.world.delete_topic(OFFSETS_TOPIC)
    assert error_of(brokers.start(1, commit("g", 6), 8)) is ErrorCode.NOT_COORDINATOR
    brokers.world.create_topic([1], partitions=5, name=OFFSETS_TOPIC)
    assert brokers.groups[1].topic.partitions == 5
    assert await offset_of(brokers, 1) == -1


async def test_dynamic_member_expires_early_after_its_connection_closes(make_brokers: Make) -> None:
    brokers = make_brokers()
    left = await brokers.joined("g")
    kept = await brokers.joined("h", instance_id="i")
    groups = brokers.groups[1]
    groups.connection_closed(1)
    brokers.world.clock.advance(ms=501)
    groups.runtime.expire()
    for member, group_id, error in ((left, "g", ErrorCode.UNKNOWN_MEMBER_ID), (kept, "h", ErrorCode.NONE)):
        beat = HeartbeatRequest(group_id=group_id, generation_id=1, member_id=member.member_id)
        assert brokers.start(1, beat, 4).error_code == error
    groups.connection_closed(99)


async def test_closed_connection_expires_its_members_in_all_groups(make_brokers: Make) -> None:
    brokers = make_brokers()
    groups = brokers.groups[1]

    def join_classic(group_id, connection_id):
        protocols = [JoinGroupRequest.Protocol(name="range", metadata=b"")]
        request = JoinGroupRequest(
            group_id=group_id, session_timeout_ms=10_000, member_id="", protocol_type="consumer", protocols=protocols
        )
        return brokers.start(1, request, 0, connection_id=connection_id)

    kept = {}
    for group_id in GROUPS:
        first, _ = await asyncio.gather(join_classic(group_id, 1), join_classic(group_id, 2))
        kept[group_id] = [first.member_id]
    groups.connection_closed(2)
    brokers.world.clock.advance(ms=501)
    groups.runtime.expire()
    assert {name: [member.member_id for member in groups.describe_group(name, 6).members] for name in GROUPS} == kept


async def test_every_group_of_a_deletion_gets_a_result(make_brokers: Make) -> None:
    brokers = make_brokers(2)
    for node_id, error in ((1, ErrorCode.GROUP_ID_NOT_FOUND), (2, ErrorCode.NOT_COORDINATOR)):
        response = await brokers.call(node_id, DeleteGroupsRequest(groups_names=GROUPS), 2)
        assert {result.group_id: result.error_code for result in response.results} == dict.fromkeys(GROUPS, error)


def test_advancing_the_clock_expires_sessions_after_a_grace_period() -> None:
    async def main() -> None:
        brokers = Brokers()
        member = await brokers.joined("g")
        brokers.world.clock.advance(ms=10_000)
        brokers.groups[1].clock_moved()
        grace_period_s = (CLASSIC_HEARTBEAT_MS + HEARTBEAT_SLACK_MS) / 1000
        await asyncio.sleep(grace_period_s - 0.1)
        assert brokers.groups[1].describe_group("g", 6).group_state != "Empty"
        await asyncio.sleep(0.2)
        assert brokers.groups[1].describe_group("g", 6).group_state == "Empty"
        beat = HeartbeatRequest(group_id="g", generation_id=1, member_id=member.member_id)
        assert brokers.start(1, beat, 4).error_code == ErrorCode.UNKNOWN_MEMBER_ID
        await brokers.stop()

    with closing(Universe(0)) as universe:  # The grace period runs on the event loop's clock.
        universe.run(main())


# --- the internal topic ----------------------------------------------------------------------------------------------


async def test_offsets_topic_is_created_once_on_demand(make_brokers: Make) -> None:
    brokers = make_brokers(with_topic=False)
    topic = brokers.groups[1].topic
    assert not topic.exists
    assert all(await asyncio.gather(topic.ensure(1_000), topic.ensure(1_000)))
    assert await topic.ensure(1_000)
    (asked,) = brokers.controller.requests
    (created,) = asked.topics
    assert (created.name, created.num_partitions, created.replication_factor) == (OFFSETS_TOPIC, 3, 1)
    assert {c.name: c.value for c in created.configs} == {
        "cleanup.policy": "compact",
        "compression.type": "producer",
        "segment.bytes": "104857600",
    }


async def test_failed_topic_creation_is_logged_and_retried(
    make_brokers: Make, caplog: pytest.LogCaptureFixture
) -> None:
    brokers = make_brokers(with_topic=False)
    topic = brokers.groups[1].topic
    brokers.controller.error = ErrorCode.INVALID_REPLICATION_FACTOR
    assert not await topic.ensure(5_000)
    assert OFFSETS_TOPIC in caplog.text
    brokers.controller.error = ErrorCode.NONE
    assert await topic.ensure(5_000)


async def test_concurrent_topic_creation_by_another_broker_is_accepted(make_brokers: Make) -> None:
    brokers = make_brokers(with_topic=False)
    topic = brokers.groups[1].topic
    brokers.controller.error = ErrorCode.TOPIC_ALREADY_EXISTS
    waiting = asyncio.ensure_future(topic.ensure(5_000))
    for _ in range(5):
        await asyncio.sleep(0)
    assert not waiting.done()
    brokers.world.create_topic([1], partitions=3, name=OFFSETS_TOPIC)
    assert await waiting


async def test_waiting_for_the_topic_metadata_times_out(make_brokers: Make) -> None:
    brokers = make_brokers(with_topic=False)
    brokers.controller.error = ErrorCode.TOPIC_ALREADY_EXISTS
    assert not await brokers.groups[1].topic.ensure(20)
