"""Static membership in classic groups (KIP-345)."""

from __future__ import annotations

import pytest

from blumfeld.coordinator.runtime.decision import Decision
from blumfeld.protocol.errors import ErrorCode
from tests.coordinator.group.harness import RANGE, REBALANCE_MS, SESSION_MS, Consumer, GroupHarness


def statics(world: GroupHarness, *names: str) -> list[Consumer]:
    """Create a stable group of static members whose instance IDs are their names."""
    consumers = [world.consumer(name, instance_id=name) for name in names]
    world.rebalance(*consumers)
    return consumers


def test_static_member_joins_without_member_id_required() -> None:
    world = GroupHarness()
    (ada,) = statics(world, "ada")
    assert ada.member_id.startswith("ada-")
    assert world.group().static_members == {"ada": ada.member_id}


def test_static_member_rejoins_without_a_rebalance() -> None:
    world = GroupHarness()
    ada, bob = statics(world, "ada", "bob")
    leader, follower = (ada, bob) if ada.is_leader else (bob, ada)
    generation, assignment = follower.generation, follower.syncing.ok().assignment
    old_id = follower.member_id

    follower.member_id = ""
    response = follower.join().ok()
    assert response.member_id not in ("", old_id)
    assert (response.generation_id, response.leader) == (generation, leader.member_id)
    assert (response.members, response.skip_assignment) == ([], False)
    follower.apply_join_response()
    assert follower.sync().ok().assignment == assignment
    world.heartbeat(old_id, generation).assert_error(ErrorCode.UNKNOWN_MEMBER_ID)
    world.heartbeat(old_id, generation, instance_id=follower.name).assert_error(ErrorCode.FENCED_INSTANCE_ID)
    assert world.state() == "Stable"
    assert world.restarted().group().static_members[follower.name] == follower.member_id


def test_rejoining_static_leader_skips_the_assignment() -> None:
    world = GroupHarness()
    ada, bob = statics(world, "ada", "bob")
    leader = ada if ada.is_leader else bob
    leader.member_id = ""
    response = leader.join().ok()
    assert response.leader == response.member_id == world.group().leader
    assert response.skip_assignment
    assert len(response.members) == 2


def test_rejoining_static_leader_gets_the_old_leader_id_before_version_9() -> None:
    """Such a client cannot skip the assignment, so it must not consider itself the leader."""
    world = GroupHarness()
    ada, bob = statics(world, "ada", "bob")
    leader = ada if ada.is_leader else bob
    response = world.join(instance_id=leader.name, version=8).ok()
    assert response.leader == leader.member_id != response.member_id
    assert (response.skip_assignment, response.members) == (False, [])


def test_failed_rejoin_write_changes_nothing() -> None:
    world = GroupHarness()
    ada, _ = statics(world, "ada", "bob")
    world.append_error = ErrorCode.NOT_ENOUGH_REPLICAS
    assert world.join(instance_id="ada").failure is ErrorCode.NOT_ENOUGH_REPLICAS
    assert world.group().static_members["ada"] == ada.member_id
    ada.heartbeat().ok()


def test_rejoin_that_changes_the_selected_protocol_starts_a_rebalance() -> None:
    world = GroupHarness()
    both = (("range", b""), ("sticky", b""))
    consumers = [world.consumer(name, instance_id=name, protocols=both) for name in ("ada", "bob", "cyd")]
    world.rebalance(*consumers)
    for name in ("ada", "bob"):
        world.join(instance_id=name, protocols=both[::-1])
    assert world.state() == "PreparingRebalance", "sticky has two votes of three"


def test_rejoin_keeps_all_supported_protocols() -> None:
    world = GroupHarness()
    both = (("range", b""), ("sticky", b""))
    consumers = [world.consumer(name, instance_id=name, protocols=both) for name in ("ada", "bob")]
    world.rebalance(*consumers)
    world.join(instance_id="ada", protocols=both)
    dynamic = world.join(protocols=(("sticky", b""),))
    dynamic.assert_error(ErrorCode.MEMBER_ID_REQUIRED)


def test_rejoin_while_preparing_fences_the_pending_join() -> None:
    world = GroupHarness()
    ada, bob = statics(world, "ada", "bob")
    world.consumer("cyd").join()
    parked = ada.join().assert_pending()
    back = world.join(instance_id="ada").assert_pending()
    assert parked.assert_error(ErrorCode.FENCED_INSTANCE_ID).response.member_id == ada.member_id
    bob.join()
    assert back.ok().member_id == world.group().static_members["ada"]
    assert len(world.group().members) == 3


def test_rejoin_during_the_first_join_does_not_expire_early() -> None:
    world = GroupHarness()
    (bob,) = world.stable("g", "bob", session_timeout_ms=REBALANCE_MS)
    world.join(instance_id="ada").assert_pending()
    back = world.join(instance_id="ada").assert_pending()
    world.advance(SESSION_MS)
    back.assert_pending()
    bob.join()
    assert back.ok().generation_id == 2


def test_rejoin_while_completing_fences_the_pending_sync() -> None:
    world = GroupHarness()
    ada, bob = statics(world, "ada", "bob")
    leader, follower = (ada, bob) if ada.is_leader else (bob, ada)
    leader.join()
    follower.join()
    follower.apply_join_response()
    parked = follower.sync().assert_pending()
    world.join(instance_id=follower.name).assert_pending()
    parked.assert_error(ErrorCode.FENCED_INSTANCE_ID)
    assert world.state() == "PreparingRebalance"


def test_absent_static_member_survives_a_rebalance() -> None:
    world = GroupHarness()
    ada = world.consumer("ada", instance_id="ada", session_timeout_ms=2 * REBALANCE_MS)
    bob = world.consumer("bob", session_timeout_ms=2 * REBALANCE_MS)
    world.rebalance(ada, bob)
    bob.join_arguments["protocols"] = (("range", b"new"),)
    bob.join()
    world.advance(REBALANCE_MS)
    assert bob.joining.ok().generation_id == 2
    assert ada.member_id in world.group().members


def test_group_of_absent_static_members_waits_for_their_sessions() -> None:
    world = GroupHarness()
    consumers = [world.consumer(name, instance_id=name, session_timeout_ms=4 * REBALANCE_MS) for name in ("ada", "bob")]
    world.rebalance(*consumers)
    world.remove(("", "ada"))
    world.advance(3 * REBALANCE_MS)
    assert world.state() == "PreparingRebalance"
    world.advance(REBALANCE_MS)
    assert world.state() == "Empty"


def test_zero_rebalance_timeout_does_not_cause_a_busy_timer() -> None:
    world = GroupHarness()
    statics(world, "ada", "bob")
    for name in ("ada", "bob"):
        world.join(instance_id=name, rebalance_timeout_ms=0).ok()
    looks = []
    expire = world.machine.expire

    def count(key: tuple[str, ...], now_ms: int) -> Decision:
        looks.append(key)
        assert len(looks) < 100
        return expire(key, now_ms)

    world.machine.expire = count  # type: ignore[method-assign]
    world.remove(("", "ada"))
    world.advance(SESSION_MS)
    assert world.state() == "Empty"


def test_member_id_of_another_instance_is_fenced() -> None:
    world = GroupHarness()
    ada, _ = statics(world, "ada", "bob")
    world.join(member_id=ada.member_id, instance_id="bob").assert_error(ErrorCode.FENCED_INSTANCE_ID)
    world.join(member_id=ada.member_id, instance_id="eve").assert_error(ErrorCode.UNKNOWN_MEMBER_ID)
    world.sync(ada.member_id, 1, instance_id="bob").assert_error(ErrorCode.FENCED_INSTANCE_ID)
    assert (
        world.commit_error({("t", 0): 1}, member_id=ada.member_id, generation=1, instance_id="bob")
        is ErrorCode.FENCED_INSTANCE_ID
    )


def test_the_size_limit_holds_for_static_members_too() -> None:
    world = GroupHarness(max_size=1)
    statics(world, "ada")
    world.join(instance_id="bob").assert_error(ErrorCode.GROUP_MAX_SIZE_REACHED)


def test_rejoin_removes_the_old_member_id_from_pending_syncs() -> None:
    """Otherwise the sync timeout of the old member ID would start a rebalance later."""
    world = GroupHarness()
    ada, bob = statics(world, "ada", "bob")
    leader, follower = (ada, bob) if ada.is_leader else (bob, ada)
    leader.join()
    follower.join()
    leader.apply_join_response()
    follower.apply_join_response()
    leader.sync().ok()
    follower.member_id = ""
    follower.join()
    follower.apply_join_response()
    follower.sync().ok()
    for _ in range(2 * REBALANCE_MS // (SESSION_MS // 2)):
        world.advance(SESSION_MS // 2)
        leader.heartbeat().ok()
        follower.heartbeat().ok()


@pytest.mark.parametrize("version", [5, 9])
def test_a_lone_static_member_may_bring_new_protocols(version: int) -> None:
    world = GroupHarness()
    statics(world, "ada")
    world.join(instance_id="ada", protocols=(*RANGE, ("sticky", b"")), version=version).ok()


def test_restart_of_a_static_member_keeps_the_sync_timeout_of_all_others() -> None:
    world = GroupHarness()
    members = [world.consumer(name, instance_id=name, rebalance_timeout_ms=1_000) for name in ("ada", "bob", "eve")]
    for member in members:
        member.join()
    world.settle()
    members[0].apply_join_response()
    members[0].sync().ok()
    world.join(instance_id="ada").ok()
    world.advance(1_000)
    assert list(world.group().static_members) == ["ada"]
