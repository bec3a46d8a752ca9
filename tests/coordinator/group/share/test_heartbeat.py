"""ShareGroupHeartbeat: membership, and assignment of partitions with initialized state."""

from __future__ import annotations

from typing import Any

import pytest

from blumfeld.coordinator.group.member import Client
from blumfeld.coordinator.group.share.group import StateTopic
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from tests.coordinator.group.world import Answered, Topics, World

AT_ONCE = {
    "share.session.timeout.ms": 45_000,
    "share.heartbeat.interval.ms": 5_000,
    "share.assignment.interval.ms": 0,
}


@pytest.fixture
def world() -> World:
    return World(settings=AT_ONCE)


class Member:
    """A fake share consumer that tracks its epoch and assignment."""

    def __init__(self, world: World, name: str, *topics: str) -> None:
        self.world, self.name, self.topics = world, name, list(topics) or ["orders"]
        self.epoch = 0
        self.owned: dict[bytes, list[int]] = {}

    def beat(self, **fields: Any) -> Answered:
        ticket = Answered()
        if self.epoch == 0:
            fields.setdefault("subscribed_topic_names", self.topics)
        fields = {"group_id": "g", "member_id": self.name, "member_epoch": self.epoch, **fields}
        request = ShareGroupHeartbeatRequest(**fields)
        client = Client("client", "/127.0.0.1")
        self.world.carry_out(self.world.machine.share.heartbeat(request, client, ticket, self.world.now_ms), ticket)
        response = ticket.response
        if response is not None and not response.error_code:
            self.epoch = response.member_epoch
            if response.assignment is not None:
                self.owned = {t.topic_id: list(t.partitions) for t in response.assignment.topic_partitions}
        return ticket

    @property
    def has(self) -> dict[str, list[int]]:
        names = {topic.id: name for name, topic in self.world.topics.topics.items()}
        return {names[topic_id]: partitions for topic_id, partitions in self.owned.items()}


def begin_states(world: World) -> None:
    """Report that the share coordinator has initialized the group's pending partitions."""
    group = world.machine.share.group("g")
    assert group is not None
    world.carry_out(world.machine.share.begun("g", dict(group.states.beginning)))


def test_clock_moving_backwards_does_not_delay_the_assignment() -> None:
    world = World(settings={**AT_ONCE, "share.assignment.interval.ms": 1_000})
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.beat().ok()
    begin_states(world)
    ada.beat().ok()
    assert ada.has == {"orders": [0, 1, 2, 3]}
    world.now_ms -= 3_600_000
    bob.beat().ok()
    assert bob.has == {"orders": [2, 3]}


def test_only_initialized_partitions_are_assigned(world: World) -> None:
    ada = Member(world, "ada", "orders", "users")
    ada.beat().ok()
    assert (ada.epoch > 0, ada.has) == (True, {})
    group = world.machine.share.group("g")
    assert group is not None
    orders = world.topics.topics["orders"].id
    assert group.states.beginning[orders] == StateTopic("orders", frozenset(range(4)))
    begin_states(world)
    ada.beat().ok()
    assert ada.has == {"orders": [0, 1, 2, 3], "users": [0, 1]}


def test_new_partitions_are_assigned_once_initialized(world: World) -> None:
    ada = Member(world, "ada")
    ada.beat()
    begin_states(world)
    ada.beat()
    world.topics.put("orders", 6)
    ada.beat().ok()
    assert ada.has == {"orders": [0, 1, 2, 3]}
    begin_states(world)
    ada.beat().ok()
    assert ada.has == {"orders": [0, 1, 2, 3, 4, 5]}


def test_a_large_group_is_assigned_in_slices() -> None:
    world = World(settings=AT_ONCE, topics=Topics(orders=5_000))
    ada = Member(world, "ada")
    for _ in range(4):
        ada.beat().ok()
        assert ada.epoch > 0
        begin_states(world)
        world.advance(10)
    assert len(ada.has["orders"]) == 5_000


def test_members_share_partitions(world: World) -> None:
    members = [Member(world, name) for name in ("ada", "bob", "eve", "tom", "zoe")]
    for member in members:
        member.beat().ok()
    begin_states(world)
    for _ in range(2):
        for member in members:
            member.beat().ok()
    assert {partition for member in members for partition in member.has["orders"]} == {0, 1, 2, 3}
    assert all(member.has["orders"] for member in members)


def test_stable_member_writes_no_records(world: World) -> None:
    ada = Member(world, "ada")
    ada.beat()
    begin_states(world)
    ada.beat()
    written = len(world.log)
    assert ada.beat().ok().assignment is None
    assert len(world.log) == written


def test_member_is_removed_after_its_session_timeout(world: World) -> None:
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.beat()
    bob.beat()
    world.advance(40_000)
    bob.beat().ok()
    world.advance(6_000)
    ada.beat().assert_error(ErrorCode.UNKNOWN_MEMBER_ID)
    bob.beat().ok()


def test_group_keeps_its_state_when_the_last_member_leaves(world: World) -> None:
    ada = Member(world, "ada")
    ada.beat()
    begin_states(world)
    assert ada.beat(member_epoch=-1).ok().member_epoch == -1
    group = world.machine.share.group("g")
    assert group is not None
    assert (group.state, set(group.states.begun)) == ("Empty", {world.topics.topics["orders"].id})


def test_wrong_epochs_are_fenced(world: World) -> None:
    ada = Member(world, "ada")
    ada.beat()
    ada.beat(member_epoch=99).assert_error(ErrorCode.FENCED_MEMBER_EPOCH)
    Member(world, "bob").beat(member_epoch=1).assert_error(ErrorCode.UNKNOWN_MEMBER_ID)


def test_full_group_rejects_new_members(world: World) -> None:
    world = World(settings=AT_ONCE, share_max_size=1)
    Member(world, "ada").beat().ok()
    Member(world, "bob").beat().assert_error(ErrorCode.GROUP_MAX_SIZE_REACHED)


def test_group_of_another_type_cannot_be_joined(world: World) -> None:
    world.stable("g", "classic")
    Member(world, "ada").beat().assert_error(ErrorCode.GROUP_ID_NOT_FOUND)


def test_deleted_topic_is_removed_from_the_group(world: World) -> None:
    ada = Member(world, "ada")
    ada.beat()
    begin_states(world)
    ada.beat()
    orders = world.topics.topics["orders"].id
    world.topics.delete("orders")
    world.carry_out(world.machine.forget_shared_topics({orders}))
    group = world.machine.share.group("g")
    assert group is not None
    assert orders not in group.states.begun
    ada.beat().ok()
    assert ada.owned == {}


def test_reloaded_state_equals_the_live_state(world: World) -> None:
    ada, bob = Member(world, "ada"), Member(world, "bob", "users")
    for _ in range(2):
        ada.beat()
        bob.beat()
        begin_states(world)
    again = World(world.log, settings=AT_ONCE, topics=world.topics)
    assert again.machine.durable_state() == world.machine.durable_state()


def test_topic_deleted_while_the_group_had_no_coordinator_is_removed(world: World) -> None:
    ada = Member(world, "ada")
    ada.beat()
    begin_states(world)
    ada.beat()
    world.topics.on_change = []
    world.topics.delete("orders")
    world.topics.put("orders", 2)
    ada.world = again = World(world.log, settings=AT_ONCE, topics=world.topics)
    for _ in range(2):
        ada.beat().ok()
        begin_states(again)
    ada.beat()
    assert ada.has == {"orders": [0, 1]}
    written = len(again.log)
    ada.beat().ok()
    assert len(again.log) == written, "the group must be stable"
