"""ConsumerGroupHeartbeat: membership, epochs and reconciliation."""

from __future__ import annotations

import pytest

from blumfeld.concurrency import budgets
from blumfeld.config.kafka_config import load
from blumfeld.coordinator.group.config import GroupConfig
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.offsets_log import ConsumerGroupTargetAssignmentMemberKey
from tests.coordinator.group.consumer.members import Member, heartbeat, settle
from tests.coordinator.group.harness import FakeTopics, GroupHarness

NO_DELAY_SETTINGS = {
    "consumer.session.timeout.ms": 45_000,
    "consumer.heartbeat.interval.ms": 5_000,
    "consumer.assignment.interval.ms": 0,
}


@pytest.fixture
def world() -> GroupHarness:
    return GroupHarness(settings=NO_DELAY_SETTINGS)


def test_first_member_gets_all_partitions_in_its_first_heartbeat(world: GroupHarness) -> None:
    ada = Member(world, "ada", "orders", "users")
    response = ada.join().ok()
    assert (response.member_id, response.member_epoch, response.heartbeat_interval_ms) == ("ada", 2, 5_000)
    assert ada.assignment == {"orders": [0, 1, 2, 3], "users": [0, 1]}
    assert world.machine.consumer.describe("g").group_state == "Stable"


def test_second_member_gets_partitions_after_the_first_revokes_them(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    bob.join()
    assert (bob.epoch, bob.assignment) == (3, {})
    ada.heartbeat(report_owned=False)
    assert (ada.epoch, ada.assignment) == (2, {"orders": [0, 1]}), "the epoch must not change before revocation"
    bob.heartbeat(report_owned=False)
    assert bob.assignment == {}
    ada.heartbeat()
    assert ada.epoch == 3
    bob.heartbeat(report_owned=False)
    assert bob.assignment == {"orders": [2, 3]}
    assert world.machine.consumer.describe("g").group_state == "Stable"


def test_a_new_preferred_assignor_starts_a_rebalance(world: GroupHarness) -> None:
    ada = Member(world, "ada")
    ada.join()
    epochs = [ada.heartbeat(server_assignor=name).ok().member_epoch for name in ("uniform", "range", "range")]
    assert epochs == [2, 3, 3]


def test_large_assignment_is_computed_in_the_background() -> None:
    world = GroupHarness(settings=NO_DELAY_SETTINGS, topics=FakeTopics(orders=5_000))
    ada = Member(world, "ada")
    ada.join().ok()
    assert ada.epoch > 0
    for _ in range(3):
        world.advance(10)
        ada.heartbeat().ok()
    assert len(ada.assignment["orders"]) == 5_000


def test_failed_target_assignment_write_is_retried() -> None:
    world = GroupHarness(settings=NO_DELAY_SETTINGS, topics=FakeTopics(orders=5_000))
    ada = Member(world, "ada")
    ada.join()
    world.append_error = ErrorCode.NOT_ENOUGH_REPLICAS
    world.advance(2_500)
    world.append_error = ErrorCode.NONE
    world.advance(1_000)
    ada.heartbeat().ok()
    assert len(ada.assignment["orders"]) == 5_000


def test_recreated_group_discards_the_assignment_in_progress() -> None:
    world = GroupHarness(settings=NO_DELAY_SETTINGS, topics=FakeTopics(orders=5_000))
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    for _ in range(3):
        world.apply_decision(world.machine.expire(("consumer", "assign", "g"), world.now_ms))
    ada.leave()
    assert world.delete("g") == [ErrorCode.NONE]
    bob.join()
    world.advance(10)
    bob.heartbeat().ok()
    assert len(bob.assignment["orders"]) == 5_000


def test_static_member_can_rejoin_during_a_background_assignment(
    world: GroupHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    ada, bob, eve, tom = [Member(world, name, instance_id=name) for name in ("ada", "bob", "eve", "tom")]
    ada.join()
    bob.join()
    monkeypatch.setattr(budgets, "INLINE_ASSIGNMENT_MEMBERS", 1)
    monkeypatch.setattr(budgets, "ASSIGNMENT_RECORDS", 1)
    eve.join()
    tom.join()
    group = world.machine.consumer.group("g")
    assert group is not None
    before = group.targets["ada"]
    while group.targets["ada"] == before:
        world.apply_decision(world.machine.expire(("consumer", "assign", "g"), world.now_ms))
    bob.leave(-2).ok()
    again = Member(world, "again", instance_id="bob")
    again.join().ok()
    world.advance(0)
    settle(ada, again, eve, tom)
    assert sorted(p for member in (ada, again, eve, tom) for p in member.assignment["orders"]) == [0, 1, 2, 3]


def test_stable_member_gets_no_assignment_and_writes_no_records(world: GroupHarness) -> None:
    ada = Member(world, "ada")
    ada.join()
    written = len(world.log)
    response = ada.heartbeat(report_owned=False).ok()
    assert (response.member_epoch, response.assignment, len(world.log)) == (2, None, written)


def test_partitions_of_a_leaving_member_are_reassigned(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    bob.join()
    settle(ada, bob)
    assert bob.leave().ok().member_epoch == -1
    settle(ada)
    assert ada.assignment == {"orders": [0, 1, 2, 3]}
    ada.leave()
    assert world.machine.consumer.describe("g").group_state == "Empty"
    assert world.delete("g") == [ErrorCode.NONE]
    assert "g" not in world.machine.modern


def test_member_is_removed_after_its_session_timeout(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    bob.join()
    settle(ada, bob)
    for _ in range(10):
        world.advance(5_000)
        ada.heartbeat(report_owned=False)
    assert ada.assignment == {"orders": [0, 1, 2, 3]}
    assert bob.heartbeat().error is ErrorCode.UNKNOWN_MEMBER_ID


def test_member_is_removed_if_it_does_not_revoke_in_time(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada", rebalance_timeout_ms=10_000), Member(world, "bob")
    ada.join()
    bob.join()
    ada.heartbeat(report_owned=False)
    for _ in range(3):
        world.advance(4_000)
        ada.heartbeat(report_owned=False)
    assert ada.error is ErrorCode.UNKNOWN_MEMBER_ID
    settle(bob)
    assert bob.assignment == {"orders": [0, 1, 2, 3]}


def test_invalid_epoch_member_or_group_is_rejected(world: GroupHarness) -> None:
    ada = Member(world, "ada")
    ada.join()
    heartbeat(world, member_id="ada", member_epoch=7).assert_error(ErrorCode.FENCED_MEMBER_EPOCH)
    heartbeat(world, member_id="bob", member_epoch=2).assert_error(ErrorCode.UNKNOWN_MEMBER_ID)
    heartbeat(world, group_id="h", member_id="bob", member_epoch=2).assert_error(ErrorCode.GROUP_ID_NOT_FOUND)


def test_previous_epoch_is_accepted_after_a_lost_response(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    bob.join()
    ada.heartbeat()
    epoch, owned = ada.epoch, ada.owned
    ada.heartbeat()
    assert ada.epoch == epoch + 1
    ada.epoch, ada.owned = epoch, owned
    ada.heartbeat().ok()
    assert ada.epoch == epoch + 1


def test_topic_changes_trigger_a_new_assignment(world: GroupHarness) -> None:
    ada = Member(world, "ada", "orders", "later")
    ada.join()
    world.topics.put("orders", 6)
    world.topics.put("unrelated", 6)
    ada.heartbeat(report_owned=False)
    assert ada.assignment == {"orders": [0, 1, 2, 3, 4, 5]}
    world.topics.put("later", 1)
    ada.heartbeat(report_owned=False)
    assert ada.assignment == {"orders": [0, 1, 2, 3, 4, 5], "later": [0]}
    world.topics.delete("later")
    settle(ada)
    assert ada.assignment == {"orders": [0, 1, 2, 3, 4, 5]}


def test_assignment_interval_delays_the_next_assignment() -> None:
    world = GroupHarness()
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    bob.join()
    ada.heartbeat()
    assert ada.assignment == {"orders": [0, 1, 2, 3]}, "consumer.assignment.interval.ms is not over"
    world.advance(1_000)
    settle(ada, bob)
    assert (ada.assignment, bob.assignment) == ({"orders": [0, 1]}, {"orders": [2, 3]})


def test_assignment_interval_does_not_delay_the_first_member_of_an_emptied_group() -> None:
    world = GroupHarness()
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    ada.leave()
    bob.join()
    assert bob.assignment == {"orders": [0, 1, 2, 3]}


def test_assignment_in_progress_does_not_lower_the_epoch_of_an_emptied_group() -> None:
    world = GroupHarness(settings=NO_DELAY_SETTINGS, topics=FakeTopics(orders=5_000))
    ada = Member(world, "ada")
    ada.join()
    for _ in range(3):
        world.apply_decision(world.machine.expire(("consumer", "assign", "g"), world.now_ms))
    ada.leave()
    written = len(world.log)
    world.advance(10)
    described = world.machine.consumer.describe("g")
    assert (described.assignment_epoch, len(world.log)) == (described.group_epoch, written)


def test_static_member_keeps_its_assignment(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada-1", instance_id="ada"), Member(world, "bob")
    ada.join()
    bob.join()
    settle(ada, bob)
    had = ada.assignment
    again = Member(world, "ada-2", instance_id="ada")
    again.join().assert_error(ErrorCode.UNRELEASED_INSTANCE_ID)
    assert ada.leave(-2).ok().member_epoch == -2
    again.join().ok()
    assert again.assignment == had
    ada.heartbeat().assert_error(ErrorCode.FENCED_INSTANCE_ID)
    settle(again, bob)


def test_regex_subscription_matches_existing_and_new_topics(world: GroupHarness) -> None:
    ada = Member(world, "ada", regex="ord.*")
    ada.join().ok()
    world.advance(0)
    ada.heartbeat(report_owned=False)
    assert ada.assignment == {"orders": [0, 1, 2, 3]}
    world.topics.put("ordinary", 1)
    for _ in range(4):
        world.advance(5_000)
        ada.heartbeat(report_owned=False)
    assert ada.assignment == {"orders": [0, 1, 2, 3], "ordinary": [0]}
    Member(world, "bob", regex="(").join().assert_error(ErrorCode.INVALID_REGULAR_EXPRESSION)


def test_regex_subscription_skips_unauthorized_topics(world: GroupHarness) -> None:
    hidden = {"orders"}
    ada = Member(world, "ada", regex=".*", sees_topic=lambda topic: topic not in hidden)
    ada.join().ok()
    world.advance(0)
    ada.heartbeat(report_owned=False)
    assert "users" in ada.assignment
    assert "orders" not in ada.assignment
    hidden.clear()
    world.topics.put("more", 1)
    for _ in range(4):
        world.advance(5_000)
        ada.heartbeat(report_owned=False)
    assert {"orders", "users", "more"} <= ada.assignment.keys()


def test_regex_is_resolved_again_after_the_refresh_interval() -> None:
    config = GroupConfig.of(load(settings=["group.consumer.regex.refresh.interval.ms=30000"]))
    world = GroupHarness(settings=NO_DELAY_SETTINGS, regex_refresh_interval_ms=config.regex_refresh_interval_ms)
    hidden = {"orders"}
    ada = Member(world, "ada", regex="ord.*", sees_topic=lambda topic: topic not in hidden)
    ada.join().ok()
    world.advance(0)
    hidden.clear()
    for expected in ({}, {"orders": [0, 1, 2, 3]}):
        for _ in range(5):
            world.advance(5_000)
            ada.heartbeat(report_owned=False)
        assert ada.assignment == expected


def test_simple_group_with_offsets_becomes_a_consumer_group(world: GroupHarness) -> None:
    assert world.commit_error({("orders", 0): 5}) is ErrorCode.NONE
    ada = Member(world, "ada")
    ada.join().ok()
    assert world.offsets() == {("orders", 0): 5}
    assert [(g.group_id, g.group_type) for g in world.machine.list((), ())] == [("g", "consumer")]


def test_offset_commit_validates_the_member_epoch(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada"), Member(world, "bob")
    ada.join()
    orders = world.topics.topics["orders"].id

    def commit(epoch: int, partition: int = 0, member_id: str = "ada", version: int = 9) -> ErrorCode:
        offsets = {("orders", partition): 1}
        return world.commit_error(offsets, member_id=member_id, generation=epoch, topic_id=orders, version=version)

    assert commit(2) is ErrorCode.NONE
    assert commit(2, version=8) is ErrorCode.UNSUPPORTED_VERSION
    assert commit(3) is ErrorCode.STALE_MEMBER_EPOCH
    assert commit(2, member_id="eve") is ErrorCode.UNKNOWN_MEMBER_ID
    bob.join()
    settle(ada, bob)
    assert commit(2) is ErrorCode.NONE, "ada has owned the partition since epoch 2"
    assert commit(2, partition=3) is ErrorCode.STALE_MEMBER_EPOCH, "bob owns the partition"


def test_reloaded_state_equals_the_live_state(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada", "orders", "users"), Member(world, "bob", regex="u.*", instance_id="b")
    ada.join()
    bob.join()
    world.advance(0)
    settle(ada, bob)
    loaded = world.restarted()
    assert loaded.machine.durable_state() == world.machine.durable_state()
    ada.world = bob.world = loaded
    settle(ada, bob)
    loaded.advance(46_000)
    assert ada.heartbeat().error is ErrorCode.UNKNOWN_MEMBER_ID


@pytest.mark.parametrize("is_reloaded", [False, True])
def test_departed_static_member_has_no_rebalance_timeout(world: GroupHarness, *, is_reloaded: bool) -> None:
    ada = Member(world, "ada", instance_id="ada", rebalance_timeout_ms=10_000)
    bob = Member(world, "bob")
    ada.join()
    bob.join()
    ada.heartbeat(report_owned=False)
    assert ada.assignment == {"orders": [0, 1]}
    ada.leave(-2).ok()
    if is_reloaded:
        world = GroupHarness(world.log, settings=NO_DELAY_SETTINGS, topics=world.topics)
    world.advance(20_000)
    again = Member(world, "ada-2", instance_id="ada")
    again.join().ok()
    assert again.assignment == {"orders": [0, 1]}


FULL_REQUEST = {"rebalance_timeout_ms": 60_000, "subscribed_topic_names": ["orders"], "topic_partitions": []}


@pytest.mark.parametrize("omitted", [None, *FULL_REQUEST])
def test_unchanged_assignment_is_repeated_only_for_a_full_request(world: GroupHarness, omitted: str | None) -> None:
    ada = Member(world, "ada")
    ada.join()
    fields = {name: value for name, value in FULL_REQUEST.items() if name != omitted}
    response = ada.heartbeat(report_owned=False, **fields).ok()
    assert (response.assignment is not None) is (omitted is None)


def test_only_changed_target_assignments_are_written(world: GroupHarness) -> None:
    ada, bob = Member(world, "ada", "orders"), Member(world, "bob", "users")
    ada.join()
    start = len(world.log)
    bob.join()
    keys = [record.key for record in world.log[start:]]
    assert [key.member_id for key in keys if isinstance(key, ConsumerGroupTargetAssignmentMemberKey)] == ["bob"]
