"""LeaveGroup for single, batched and static members."""

from __future__ import annotations

from blumfeld.protocol.errors import ErrorCode
from tests.coordinator.group.harness import GroupHarness


def errors(response: object) -> list[ErrorCode]:
    return [ErrorCode(m.error_code) for m in response.members]  # type: ignore[attr-defined]


def test_the_last_member_that_leaves_empties_the_group() -> None:
    world = GroupHarness()
    (ada,) = world.stable("g", "ada")
    assert errors(ada.remove().ok()) == [ErrorCode.NONE]
    assert (world.state(), world.group().generation) == ("Empty", 2)
    assert world.restarted().state() == "Empty"


def test_a_member_that_leaves_starts_a_rebalance() -> None:
    world = GroupHarness()
    ada, bob = world.stable("g", "ada", "bob")
    bob.remove().ok()
    assert world.state() == "PreparingRebalance"
    assert ada.join().ok().generation_id == 2


def test_leave_without_member_id_or_instance_id_is_unknown() -> None:
    world = GroupHarness()
    world.rebalance(world.consumer("ada", instance_id=""))
    assert errors(world.remove(("", None)).ok()) == [ErrorCode.UNKNOWN_MEMBER_ID]
    assert errors(world.remove(("", "")).ok()) == [ErrorCode.NONE]


def test_rebalance_does_not_wait_for_a_member_that_left() -> None:
    world = GroupHarness()
    ada, bob = world.stable("g", "ada", "bob")
    leader, follower = (ada, bob) if ada.is_leader else (bob, ada)
    leader.join().assert_pending()
    follower.remove()
    assert len(leader.joining.ok().members) == 1


def test_leave_completes_the_members_pending_join() -> None:
    world = GroupHarness()
    ada, bob = world.stable("g", "ada", "bob")
    leader = ada if ada.is_leader else bob
    parked = leader.join().assert_pending()
    leader.remove()
    assert parked.assert_error(ErrorCode.UNKNOWN_MEMBER_ID).response.member_id == ""


def test_leave_completes_the_members_pending_sync() -> None:
    world = GroupHarness()
    ada, bob = world.stable("g", "ada", "bob")
    leader, follower = (ada, bob) if ada.is_leader else (bob, ada)
    leader.join()
    follower.join()
    follower.apply_join_response()
    parked = follower.sync().assert_pending()
    follower.remove()
    parked.assert_error(ErrorCode.UNKNOWN_MEMBER_ID)


def test_batch_leave_returns_an_error_per_member() -> None:
    world = GroupHarness()
    ada = world.consumer("ada")
    bob = world.consumer("bob", instance_id="bob")
    cyd = world.consumer("cyd")
    world.rebalance(ada, bob, cyd)
    response = world.remove(ada.member_id, "ghost", ("", "bob"), ("", "eve"), ada.member_id).ok()
    assert errors(response) == [
        ErrorCode.NONE,
        ErrorCode.UNKNOWN_MEMBER_ID,
        ErrorCode.NONE,
        ErrorCode.UNKNOWN_MEMBER_ID,
        ErrorCode.UNKNOWN_MEMBER_ID,
    ]
    assert [m.group_instance_id for m in response.members] == [None, None, "bob", "eve", None]
    assert set(world.group().members) == {cyd.member_id}


def test_instance_id_of_another_member_is_fenced() -> None:
    world = GroupHarness()
    bob = world.consumer("bob", instance_id="bob")
    cyd = world.consumer("cyd")
    world.rebalance(bob, cyd)
    assert errors(world.remove((cyd.member_id, "bob")).ok()) == [ErrorCode.FENCED_INSTANCE_ID]
    assert errors(world.remove((bob.member_id, "bob")).ok()) == [ErrorCode.NONE]


def test_pending_member_leaves_without_a_rebalance() -> None:
    world = GroupHarness()
    world.stable("g", "ada")
    pending = world.join().response.member_id
    assert errors(world.remove(pending).ok()) == [ErrorCode.NONE]
    assert world.state() == "Stable"
    assert world.timers.left("session", "g", pending) is None


def test_a_pending_member_that_leaves_is_not_waited_for() -> None:
    world = GroupHarness()
    (ada,) = world.stable("g", "ada")
    pending = world.join().response.member_id
    ada.join().assert_pending()
    world.remove(pending)
    ada.joining.ok()


def test_leaving_an_unknown_or_empty_group_gives_unknown_member_id() -> None:
    world = GroupHarness()
    assert errors(world.remove("ghost").ok()) == [ErrorCode.UNKNOWN_MEMBER_ID]
    (ada,) = world.stable("g", "ada")
    ada.remove()
    assert errors(ada.remove().ok()) == [ErrorCode.UNKNOWN_MEMBER_ID]


def test_failed_leave_write_returns_an_error_and_is_retried() -> None:
    world = GroupHarness()
    (ada,) = world.stable("g", "ada")
    world.append_error = ErrorCode.NOT_ENOUGH_REPLICAS
    assert ada.remove().failure is ErrorCode.NOT_ENOUGH_REPLICAS
    world.append_error = ErrorCode.NONE
    world.advance(1_000)
    assert world.state() == "Empty"


def test_eviction_removes_all_members_of_one_group() -> None:
    world = GroupHarness()
    world.stable("g", "ada", "bob")
    world.stable("h", "eve")
    world.apply_decision(world.machine.evict("g", "a test asked for it", world.now_ms))
    assert (world.state("g"), world.state("h")) == ("Empty", "Stable")
