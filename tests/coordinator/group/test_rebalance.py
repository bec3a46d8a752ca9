"""Rebalance phases of a classic group and their timeouts."""

from __future__ import annotations

from typing import Any

from blumfeld.coordinator.group.config import NEW_MEMBER_JOIN_TIMEOUT_MS
from blumfeld.coordinator.runtime.decision import Decision
from blumfeld.protocol.errors import ErrorCode
from tests.coordinator.group.harness import REBALANCE_MS, SESSION_MS, GroupHarness


def test_new_member_extends_the_initial_rebalance_delay() -> None:
    world = GroupHarness(initial_rebalance_delay_ms=3_000)
    ada, bob = world.consumer("ada"), world.consumer("bob")
    ada.join().assert_pending()
    world.advance(2_999)
    bob.join().assert_pending()
    world.advance(1)
    ada.joining.assert_pending()  # bob's join extended the delay
    world.advance(2_998)
    ada.joining.assert_pending()
    world.advance(1)
    assert len(ada.joining.ok().members) == 2
    bob.joining.ok()
    assert world.group().generation == 1


def test_initial_delay_is_measured_from_the_last_join() -> None:
    world = GroupHarness(initial_rebalance_delay_ms=3_000)
    ada, bob = world.consumer("ada"), world.consumer("bob")
    ada.join()
    world.advance(10)
    bob.join()
    world.advance(2_999)
    ada.joining.assert_pending()
    world.advance(1)
    assert len(ada.joining.ok().members) == 2


def test_the_first_rebalance_ends_at_the_rebalance_timeout() -> None:
    world = GroupHarness(initial_rebalance_delay_ms=3_000)
    first = world.consumer("first", rebalance_timeout_ms=7_000)
    first.join()
    for name in ("second", "third"):
        world.advance(2_500)
        world.consumer(name, rebalance_timeout_ms=7_000).join()
    world.advance(1_999)
    first.joining.assert_pending()
    world.advance(1)
    first.joining.ok()


def test_initial_delay_is_not_extended_without_new_members() -> None:
    world = GroupHarness(initial_rebalance_delay_ms=3_000)
    ada = world.consumer("ada")
    ada.join()
    world.advance(2_999)
    ada.joining.assert_pending()
    world.advance(1)
    ada.joining.ok()


def test_member_that_does_not_rejoin_within_the_rebalance_timeout_is_removed() -> None:
    world = GroupHarness()
    ada, bob = world.stable("g", "ada", "bob")
    cyd = world.consumer("cyd")
    cyd.join().assert_pending()
    bob.join()
    waited = 0
    while cyd.joining.is_pending and waited < 2 * REBALANCE_MS:
        world.advance(SESSION_MS // 2)
        ada.heartbeat()
        waited += SESSION_MS // 2
    assert waited == REBALANCE_MS
    assert set(world.group().members) == {bob.member_id, cyd.member_id}
    ada.heartbeat().assert_error(ErrorCode.UNKNOWN_MEMBER_ID)


def test_largest_rebalance_timeout_applies() -> None:
    world = GroupHarness()
    ada = world.consumer("ada", rebalance_timeout_ms=20_000)
    bob = world.consumer("bob", rebalance_timeout_ms=90_000)
    world.rebalance(ada, bob)
    world.consumer("cyd").join()
    assert world.timers.left("join", "g") == 90_000


def test_leader_that_does_not_rejoin_is_replaced() -> None:
    world = GroupHarness()
    ada, bob = world.stable("g", "ada", "bob")
    leader, follower = (ada, bob) if ada.is_leader else (bob, ada)
    world.consumer("cyd").join()
    follower.join().assert_pending()
    world.advance(SESSION_MS)
    assert follower.joining.ok().leader != leader.member_id


def test_session_expiry_starts_a_rebalance() -> None:
    world = GroupHarness()
    ada, bob = world.stable("g", "ada", "bob")
    world.advance(SESSION_MS - 1)
    ada.heartbeat().ok()
    world.advance(1)
    assert world.state() == "PreparingRebalance"
    ada.heartbeat().assert_error(ErrorCode.REBALANCE_IN_PROGRESS)
    bob.heartbeat().assert_error(ErrorCode.UNKNOWN_MEMBER_ID)
    assert ada.join().ok().generation_id == 2


def test_group_is_persisted_as_empty_when_all_sessions_expire() -> None:
    world = GroupHarness()
    world.stable("g", "ada", "bob")
    world.advance(SESSION_MS + REBALANCE_MS)
    assert world.state() == "Empty"
    assert (world.group().generation, world.group().protocol_type) == (2, "consumer")
    assert world.restarted().state() == "Empty"


def test_failed_write_of_the_empty_group_is_retried() -> None:
    world = GroupHarness()
    world.stable("g", "ada")
    world.append_error = ErrorCode.NOT_ENOUGH_REPLICAS
    world.advance(SESSION_MS)
    assert world.state() == "PreparingRebalance"
    world.advance(30_000)
    world.append_error = ErrorCode.NONE
    world.advance(1_000)
    assert world.state() == "Empty"
    assert world.timers.left("join", "g") is None


def test_member_with_a_pending_join_does_not_expire() -> None:
    world = GroupHarness()
    ada, bob = world.stable("g", "ada", "bob")
    leader, follower = (ada, bob) if ada.is_leader else (bob, ada)
    leader.join().assert_pending()
    for _ in range(5):
        world.advance(SESSION_MS - 1)
        follower.heartbeat()
    leader.joining.assert_pending()
    follower.join().ok()
    leader.joining.ok()


def test_new_member_expires_after_the_new_member_join_timeout() -> None:
    world = GroupHarness()
    ada = world.stable("g", "ada")[0]
    new = world.consumer("new", rebalance_timeout_ms=2 * NEW_MEMBER_JOIN_TIMEOUT_MS)
    new.join().assert_pending()
    for _ in range(NEW_MEMBER_JOIN_TIMEOUT_MS // 5_000):
        world.advance(5_000)
        ada.heartbeat()
    new.joining.assert_error(ErrorCode.UNKNOWN_MEMBER_ID)


def test_a_pending_member_holds_the_rebalance_up_until_it_expires() -> None:
    world = GroupHarness()
    ada, bob = world.stable("g", "ada", "bob")
    world.join().assert_error(ErrorCode.MEMBER_ID_REQUIRED)
    leader, follower = (ada, bob) if ada.is_leader else (bob, ada)
    leader.join().assert_pending()
    follower.join().assert_pending()
    world.advance(SESSION_MS)
    leader.joining.ok()
    follower.joining.ok()


def test_members_keep_their_generation_after_coordinator_failover() -> None:
    world = GroupHarness()
    ada, bob = world.stable("g", "ada", "bob")
    again = world.restarted()
    for consumer in (ada, bob):
        consumer.world = again
        consumer.heartbeat().ok()
        assert consumer.sync().ok().assignment == consumer.expected_assignment
        assert consumer.commit({("orders", 0): 1}) is ErrorCode.NONE


def test_sessions_restart_after_coordinator_failover() -> None:
    world = GroupHarness()
    (ada,) = world.stable("g", "ada")
    world.advance(SESSION_MS - 1)
    again = world.restarted()
    again.advance(SESSION_MS - 1)
    assert again.state() == "Stable"
    again.advance(1)
    assert again.state() == "Empty"
    assert ada.member_id not in again.group().members


def test_a_restart_during_a_rebalance_brings_the_last_generation_back() -> None:
    world = GroupHarness()
    ada, bob = world.stable("g", "ada", "bob")
    world.consumer("cyd").join()
    again = world.restarted()
    assert again.state() == "Stable"
    assert set(again.group().members) == {ada.member_id, bob.member_id}


def test_extreme_rebalance_timeouts_are_handled() -> None:
    world = GroupHarness()
    for timeout in (-(2**31), -1, 0, 2**31 - 1):
        consumer = world.consumer(f"c{timeout}", rebalance_timeout_ms=timeout)
        consumer.join()
        world.advance(REBALANCE_MS)
    world.advance(2**31)
    assert world.state() == "Dead", "all members and then the group must have expired"


def test_closed_connection_shortens_the_session() -> None:
    world = GroupHarness()
    (ada,) = world.stable("g", "ada")
    world.machine.shorten_session("g", ada.member_id, 500)
    world.advance(499)
    ada.heartbeat().ok()
    world.advance(500)
    assert world.state() == "Stable", "a heartbeat restores the full session"
    world.machine.shorten_session("g", ada.member_id, 500)
    world.advance(500)
    assert world.state() == "Empty"
    world.machine.shorten_session("g", ada.member_id, 500)
    world.machine.shorten_session("ghost", "ghost", 500)


def test_a_static_member_whose_connection_closed_keeps_its_session() -> None:
    world = GroupHarness()
    (ada,) = world.stable("g", "ada", instance_id="i")
    world.machine.shorten_session("g", ada.member_id, 500)
    world.advance(SESSION_MS - 1)
    assert world.state() == "Stable"


def with_withheld_responses(world: GroupHarness) -> tuple[Any, Any, Decision]:
    """Return two members of a new generation and the withheld decision that carries their JoinGroup responses."""
    ada, bob = world.stable("g", "ada", "bob")
    ada.join().assert_pending()
    held: list[Decision] = []
    carry_out, world.apply_decision = world.apply_decision, lambda decision, *_: held.append(decision)  # type: ignore
    bob.join().assert_pending()
    world.apply_decision = carry_out  # type: ignore[method-assign]
    return ada, bob, held[0]


def test_session_starts_when_the_join_response_is_sent() -> None:
    """A large group's responses are sent in batches. A timeout that fires in between must not remove a member."""
    world = GroupHarness()
    ada, bob, decision = with_withheld_responses(world)
    world.advance(SESSION_MS + 1)
    assert len(world.group().members) == 2
    world.apply_decision(decision)
    assert ada.joining.ok().generation_id == bob.joining.ok().generation_id
    assert len(ada.joining.ok().members) == 2
    world.advance(SESSION_MS - 1)
    assert len(world.group().members) == 2
    world.advance(2)
    assert not world.group().members


def test_delayed_join_response_for_an_old_generation_is_rebalance_in_progress() -> None:
    world = GroupHarness()
    ada, bob, decision = with_withheld_responses(world)
    world.group().generation += 1
    world.apply_decision(decision)
    ada.joining.assert_error(ErrorCode.REBALANCE_IN_PROGRESS)
    bob.joining.assert_error(ErrorCode.REBALANCE_IN_PROGRESS)


def test_rebalance_timeout_removes_every_member_that_has_not_rejoined() -> None:
    world = GroupHarness()
    ada, _, eve, _ = world.stable("g", "ada", "bob", "eve", "tom", rebalance_timeout_ms=1_000)
    ada.join()
    eve.join()
    world.advance(1_000)
    assert [member.client_id for member in world.machine.describe("g", 5).members] == ["ada", "eve"]
