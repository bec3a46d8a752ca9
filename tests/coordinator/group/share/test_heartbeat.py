"""ShareGroupHeartbeat: membership, and assignment of partitions with initialized state."""

from __future__ import annotations

import pytest

from blumfeld.coordinator.group.share.group import NO_STATES, StateTopic
from blumfeld.protocol.errors import ErrorCode
from tests.coordinator.group.harness import CapturedResponse, FakeTopics, GroupHarness
from tests.coordinator.group.share.members import Member
from tests.coordinator.group.share.settings import NO_DELAY_SETTINGS


@pytest.fixture
def world() -> GroupHarness:
    return GroupHarness(settings=NO_DELAY_SETTINGS)


def initialize_states(world: GroupHarness) -> None:
    """Report that the share coordinator has initialized the group's pending partitions."""
    group = world.machine.share.group("g")
    assert group is not None
    world.apply_decision(world.machine.share.mark_initialized("g", dict(group.states.initializing)))


def test_assignment_interval_combines_a_new_topic_and_its_initialization() -> None:
    world = GroupHarness(settings={**NO_DELAY_SETTINGS, "share.assignment.interval.ms": 1_000})
    ada = Member(world, "ada", "later")
    ada.heartbeat().ok()
    world.topics.put("later", 2)
    world.machine.share.topics_changed(["later"])
    ada.heartbeat().ok()
    initialize_states(world)
    ada.heartbeat().ok()
    assert (ada.epoch, ada.assignment) == (2, {})
    world.advance(1_000)
    ada.heartbeat().ok()
    assert (ada.epoch, ada.assignment) == (3, {"later": [0, 1]})


def test_clock_moving_backwards_does_not_delay_the_assignment() -> None:
    world = GroupHarness(settings={**NO_DELAY_SETTINGS, "share.assignment.interval.ms": 1_000})
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.heartbeat().ok()
    initialize_states(world)
    world.advance(1_000)
    ada.heartbeat().ok()
    assert ada.assignment == {"orders": [0, 1, 2, 3]}
    world.now_ms -= 3_600_000
    bob.heartbeat().ok()
    assert bob.assignment == {"orders": [2, 3]}


def test_only_initialized_partitions_are_assigned(world: GroupHarness) -> None:
    ada = Member(world, "ada", "orders", "users")
    ada.heartbeat().ok()
    assert (ada.epoch > 0, ada.assignment) == (True, {})
    group = world.machine.share.group("g")
    assert group is not None
    orders = world.topics.topics["orders"].id
    assert group.states.initializing[orders] == StateTopic("orders", frozenset(range(4)))
    initialize_states(world)
    ada.heartbeat().ok()
    assert ada.assignment == {"orders": [0, 1, 2, 3], "users": [0, 1]}


def test_new_partitions_are_assigned_once_initialized(world: GroupHarness) -> None:
    ada = Member(world, "ada")
    ada.heartbeat()
    initialize_states(world)
    ada.heartbeat()
    world.topics.put("orders", 6)
    ada.heartbeat().ok()
    assert ada.assignment == {"orders": [0, 1, 2, 3]}
    initialize_states(world)
    ada.heartbeat().ok()
    assert ada.assignment == {"orders": [0, 1, 2, 3, 4, 5]}


def test_a_large_group_is_assigned_in_slices() -> None:
    world = GroupHarness(settings=NO_DELAY_SETTINGS, topics=FakeTopics(orders=5_000))
    ada = Member(world, "ada")
    for _ in range(4):
        ada.heartbeat().ok()
        assert ada.epoch > 0
        initialize_states(world)
        world.advance(10)
    assert len(ada.assignment["orders"]) == 5_000


def test_members_share_partitions(world: GroupHarness) -> None:
    members = [Member(world, name) for name in ("ada", "bob", "eve", "tom", "zoe")]
    for member in members:
        member.heartbeat().ok()
    initialize_states(world)
    for _ in range(2):
        for member in members:
            member.heartbeat().ok()
    assert {partition for member in members for partition in member.assignment["orders"]} == {0, 1, 2, 3}
    assert all(member.assignment["orders"] for member in members)


def test_stable_member_writes_no_records(world: GroupHarness) -> None:
    ada = Member(world, "ada")
    ada.heartbeat()
    initialize_states(world)
    ada.heartbeat()
    written = len(world.log)
    assert ada.heartbeat().ok().assignment is None
    assert len(world.log) == written


def test_member_is_removed_after_its_session_timeout(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.heartbeat()
    bob.heartbeat()
    world.advance(40_000)
    bob.heartbeat().ok()
    world.advance(6_000)
    ada.heartbeat().assert_error(ErrorCode.UNKNOWN_MEMBER_ID)
    bob.heartbeat().ok()


def test_group_keeps_its_state_when_the_last_member_leaves(world: GroupHarness) -> None:
    ada = Member(world, "ada")
    ada.heartbeat()
    initialize_states(world)
    assert ada.heartbeat(member_epoch=-1).ok().member_epoch == -1
    group = world.machine.share.group("g")
    assert group is not None
    assert (group.state, set(group.states.initialized)) == ("Empty", {world.topics.topics["orders"].id})


def test_wrong_epochs_are_fenced(world: GroupHarness) -> None:
    ada = Member(world, "ada")
    ada.heartbeat()
    ada.heartbeat(member_epoch=99).assert_error(ErrorCode.FENCED_MEMBER_EPOCH)
    Member(world, "bob").heartbeat(member_epoch=1).assert_error(ErrorCode.UNKNOWN_MEMBER_ID)


def test_full_group_rejects_new_members(world: GroupHarness) -> None:
    world = GroupHarness(settings=NO_DELAY_SETTINGS, share_max_size=1)
    Member(world, "ada").heartbeat().ok()
    Member(world, "bob").heartbeat().assert_error(ErrorCode.GROUP_MAX_SIZE_REACHED)


def test_group_of_another_type_cannot_be_joined(world: GroupHarness) -> None:
    world.stable("g", "classic")
    Member(world, "ada").heartbeat().assert_error(ErrorCode.GROUP_ID_NOT_FOUND)


def test_deleted_topic_is_removed_from_the_group(world: GroupHarness) -> None:
    ada = Member(world, "ada")
    ada.heartbeat()
    initialize_states(world)
    ada.heartbeat()
    orders = world.topics.topics["orders"].id
    world.topics.delete("orders")
    world.apply_decision(world.machine.on_share_topics_deleted({orders}))
    group = world.machine.share.group("g")
    assert group is not None
    assert orders not in group.states.initialized
    ada.heartbeat().ok()
    assert ada.owned == {}


def test_reloaded_state_equals_the_live_state(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada"), Member(world, "bob", "users")
    for _ in range(2):
        ada.heartbeat()
        bob.heartbeat()
        initialize_states(world)
    again = GroupHarness(world.log, settings=NO_DELAY_SETTINGS, topics=world.topics)
    assert again.machine.durable_state() == world.machine.durable_state()


def test_topic_deleted_while_the_group_had_no_coordinator_is_removed(world: GroupHarness) -> None:
    ada = Member(world, "ada")
    ada.heartbeat()
    initialize_states(world)
    ada.heartbeat()
    world.topics.on_change = []
    world.topics.delete("orders")
    world.topics.put("orders", 2)
    ada.world = again = GroupHarness(world.log, settings=NO_DELAY_SETTINGS, topics=world.topics)
    for _ in range(2):
        ada.heartbeat().ok()
        initialize_states(again)
    ada.heartbeat()
    assert ada.assignment == {"orders": [0, 1]}
    written = len(again.log)
    ada.heartbeat().ok()
    assert len(again.log) == written, "the group must be stable"


def test_leaving_member_raises_the_group_epoch_by_one(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.heartbeat().ok()
    bob.heartbeat().ok()
    group = world.machine.share.group("g")
    epoch = group.epoch
    ada.heartbeat(member_epoch=-1).ok()
    assert (group.epoch, group.assignment_epoch) == (epoch + 1, epoch), "bob's new assignment is not computed yet"
    bob.heartbeat(member_epoch=-1).ok()
    assert (group.epoch, group.assignment_epoch) == (epoch + 2, epoch + 2)


def test_group_that_an_offset_reset_creates_has_equal_epochs(world: GroupHarness) -> None:
    world.apply_decision(world.machine.share.change_states("g", NO_STATES), CapturedResponse())
    described = world.machine.share.describe("g")
    assert described.assignment_epoch == described.group_epoch == 1


def test_each_member_is_described_with_its_own_topics(world: GroupHarness) -> None:
    world.topics.put("prices", 1)
    ada, bob = Member(world, "ada", "missing", "orders", "users"), Member(world, "bob", "prices", "users")
    for member in (ada, bob, ada, bob):
        member.heartbeat().ok()
        initialize_states(world)
    described = world.machine.share.describe("g")
    assert {
        member.member_id: {topic.topic_name: topic.partitions for topic in member.assignment.topic_partitions}
        for member in described.members
    } == {"ada": {"orders": [0, 1, 2, 3], "users": [0]}, "bob": {"prices": [0], "users": [1]}}
    assert ada.heartbeat().ok().member_epoch == described.group_epoch, "all partitions are assigned"


def test_new_coordinator_removes_all_deleted_topics_from_all_groups(world: GroupHarness) -> None:
    world.topics.put("prices", 1)
    Member(world, "ada", "orders", "prices").heartbeat().ok()
    initialize_states(world)
    Member(world, "bob", "orders", "users", group_id="h").heartbeat().ok()
    world.topics.delete("prices")
    world.topics.delete("users")
    groups = world.restarted().machine.modern
    assert [topic.name for topic in groups["g"].states.initialized.values()] == ["orders"]
    assert [topic.name for topic in groups["h"].states.initializing.values()] == ["orders"]


@pytest.mark.parametrize("is_recreated", [False, True])
def test_group_becomes_stable_if_a_topic_is_deleted_during_its_initialization(world, is_recreated) -> None:
    ada = Member(world, "ada", "orders", "users")
    ada.heartbeat().ok()
    in_flight, deleted_id = world.machine.modern["g"].states.initializing, world.topics.topic("orders").id
    world.topics.delete("orders")
    world.apply_decision(world.machine.on_share_topics_deleted({deleted_id}))
    if is_recreated:
        world.topics.put("orders", 1)
    world.apply_decision(world.machine.share.mark_initialized("g", in_flight))
    ada.heartbeat().ok()
    assert ada.assignment == {"users": [0, 1]}
    epoch = ada.epoch
    assert ada.heartbeat().ok().member_epoch == epoch


def test_state_that_is_initialized_for_a_missing_group_is_not_recorded(world: GroupHarness) -> None:
    assert not world.machine.share.mark_initialized("deleted", {}).records
