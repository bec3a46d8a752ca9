"""SyncGroup and Heartbeat. An assignment is persisted before it is returned."""

from __future__ import annotations

import pytest

from blumfeld.protocol.errors import ErrorCode
from tests.coordinator.group.harness import SESSION_MS, Consumer, GroupHarness


def joined(world: GroupHarness, *names: str) -> tuple[Consumer, list[Consumer]]:
    """Return the leader and the followers of a generation that has joined but not synced."""
    consumers = world.stable("g", *names)
    first = consumers[0]
    leader = next(c for c in consumers if c.is_leader)
    leader.join()
    for consumer in consumers:
        if consumer is not leader:
            consumer.join()
    for consumer in consumers:
        consumer.apply_join_response()
    assert first.generation == world.group().generation
    leader = next(c for c in consumers if c.is_leader)
    return leader, [c for c in consumers if c is not leader]


def test_each_member_gets_its_persisted_assignment() -> None:
    world = GroupHarness()
    ada, bob = world.stable("g", "ada", "bob")
    assert ada.syncing.ok().assignment == ada.expected_assignment
    assert bob.syncing.ok().assignment == bob.expected_assignment
    assert world.state() == "Stable"
    loaded = world.restarted().group()
    assert {m.member_id: m.assignment for m in loaded.members.values()} == {
        ada.member_id: ada.expected_assignment,
        bob.member_id: bob.expected_assignment,
    }


def test_followers_wait_for_the_leader() -> None:
    world = GroupHarness()
    leader, (follower,) = joined(world, "ada", "bob")
    follower.sync().assert_pending()
    leader.sync()
    assert follower.syncing.ok().assignment == follower.expected_assignment


def test_a_follower_that_comes_later_finds_its_assignment() -> None:
    world = GroupHarness()
    leader, (follower,) = joined(world, "ada", "bob")
    leader.sync().ok()
    assert follower.sync().ok().assignment == follower.expected_assignment


def test_response_has_protocol_type_and_name() -> None:
    world = GroupHarness()
    (ada,) = world.stable("g", "ada")
    response = ada.syncing.ok()
    assert (response.protocol_type, response.protocol_name) == ("consumer", "range")


def test_member_omitted_by_the_leader_gets_an_empty_assignment() -> None:
    world = GroupHarness()
    leader, (follower,) = joined(world, "ada", "bob")
    follower.sync()
    leader.sync({leader.member_id: b"all"})
    assert follower.syncing.ok().assignment == b""


def test_assignment_for_an_unknown_member_is_ignored() -> None:
    world = GroupHarness()
    leader, _ = joined(world, "ada")
    leader.sync({"stranger": b"x", leader.member_id: b"mine"})
    assert leader.syncing.ok().assignment == b"mine"


def test_assignment_is_not_returned_if_the_write_fails() -> None:
    world = GroupHarness()
    leader, (follower,) = joined(world, "ada", "bob")
    follower.sync().assert_pending()
    world.append_error = ErrorCode.NOT_ENOUGH_REPLICAS
    assert leader.sync().failure is ErrorCode.NOT_ENOUGH_REPLICAS
    follower.syncing.assert_pending()
    assert world.state() == "CompletingRebalance"

    world.append_error = ErrorCode.NONE
    assert leader.join().ok().generation_id == leader.generation, "the generation must be unchanged"
    leader.sync().ok()
    follower.syncing.ok()


@pytest.mark.parametrize(
    ("said", "error"),
    [
        ({"generation": -1}, ErrorCode.ILLEGAL_GENERATION),
        ({"member_id": "ghost"}, ErrorCode.UNKNOWN_MEMBER_ID),
        ({"instance_id": "ghost"}, ErrorCode.UNKNOWN_MEMBER_ID),
        ({"group_id": "ghost"}, ErrorCode.UNKNOWN_MEMBER_ID),
        ({"protocol_type": "connect"}, ErrorCode.INCONSISTENT_GROUP_PROTOCOL),
        ({"protocol_name": "sticky"}, ErrorCode.INCONSISTENT_GROUP_PROTOCOL),
        ({"protocol_type": "consumer", "protocol_name": "range"}, ErrorCode.NONE),
    ],
)
def test_invalid_sync_is_rejected(said: dict[str, str], error: ErrorCode) -> None:
    world = GroupHarness()
    leader, _ = joined(world, "ada")
    arguments = {"member_id": leader.member_id, "generation": leader.generation, **said}
    world.sync(**arguments).assert_error(error)  # type: ignore[arg-type]  # parametrized keywords


def test_rebalance_fails_pending_syncs() -> None:
    world = GroupHarness()
    _, (follower,) = joined(world, "ada", "bob")
    follower.sync().assert_pending()
    world.consumer("cyd").join()
    follower.syncing.assert_error(ErrorCode.REBALANCE_IN_PROGRESS)
    follower.sync().assert_error(ErrorCode.REBALANCE_IN_PROGRESS)


def test_member_that_does_not_sync_in_time_is_removed() -> None:
    world = GroupHarness()
    leader, (follower,) = joined(world, "ada", "bob")
    leader.sync().ok()
    for _ in range(20):
        world.advance(SESSION_MS // 2)
        leader.heartbeat()
        follower.heartbeat()
    assert follower.member_id not in world.group().members
    assert leader.join().ok().generation_id == leader.generation + 1


def test_duplicate_sync_completes_the_earlier_request() -> None:
    world = GroupHarness()
    leader, (follower,) = joined(world, "ada", "bob")
    first = follower.sync().assert_pending()
    second = follower.sync()
    first.assert_error(ErrorCode.REBALANCE_IN_PROGRESS)
    leader.sync()
    second.ok()


# --- Heartbeat -------------------------------------------------------------------------------------------------------


def test_session_expires_without_heartbeats() -> None:
    world = GroupHarness()
    ada, bob = world.stable("g", "ada", "bob")
    for _ in range(5):
        world.advance(SESSION_MS - 1)
        ada.heartbeat().ok()
        bob.heartbeat().ok()
    world.advance(SESSION_MS - 1)
    ada.heartbeat().ok()
    world.advance(1)
    ada.heartbeat().assert_error(ErrorCode.REBALANCE_IN_PROGRESS)
    bob.heartbeat().assert_error(ErrorCode.UNKNOWN_MEMBER_ID)


def test_heartbeat_reports_a_rebalance() -> None:
    world = GroupHarness()
    ada, _ = world.stable("g", "ada", "bob")
    world.consumer("cyd").join()
    ada.heartbeat().assert_error(ErrorCode.REBALANCE_IN_PROGRESS)


def test_heartbeat_succeeds_while_completing_the_rebalance() -> None:
    world = GroupHarness()
    leader, _ = joined(world, "ada")
    leader.heartbeat().ok()


def test_heartbeat_with_a_wrong_generation_or_member_is_rejected() -> None:
    world = GroupHarness()
    (ada,) = world.stable("g", "ada")
    world.heartbeat(ada.member_id, 0).assert_error(ErrorCode.ILLEGAL_GENERATION)
    world.heartbeat(ada.member_id, 2).assert_error(ErrorCode.ILLEGAL_GENERATION)
    world.heartbeat("ghost", 1).assert_error(ErrorCode.UNKNOWN_MEMBER_ID)
    world.heartbeat(ada.member_id, 1, group_id="ghost").assert_error(ErrorCode.UNKNOWN_MEMBER_ID)
