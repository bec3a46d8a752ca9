"""JoinGroup: member IDs, protocol selection and size limits."""

from __future__ import annotations

import pytest

from blumfeld.protocol.errors import ErrorCode
from tests.coordinator.group.harness import RANGE, SESSION_MS, GroupHarness, subscription


def test_a_new_member_is_given_an_id_first_and_joins_with_it() -> None:
    world = GroupHarness()

    first_response = world.join(client_id="app").assert_error(ErrorCode.MEMBER_ID_REQUIRED).response
    assert first_response.member_id.startswith("app-")
    assert len(first_response.member_id) == len("app-") + 36
    assert first_response.protocol_name is None

    joining = world.join(member_id=first_response.member_id).assert_pending()
    world.settle()
    response = joining.ok()
    assert response.member_id == first_response.member_id == response.leader
    assert response.generation_id == 1
    assert (response.protocol_type, response.protocol_name) == ("consumer", "range")
    assert [(m.member_id, m.metadata) for m in response.members] == [(first_response.member_id, RANGE[0][1])]
    assert world.state() == "CompletingRebalance"


@pytest.mark.parametrize("version", [0, 1, 2, 3])
def test_new_member_needs_no_member_id_before_version_4(version: int) -> None:
    world = GroupHarness()
    joining = world.join(version=version).assert_pending()
    world.settle()
    assert joining.ok().member_id


def test_first_join_persists_an_empty_group() -> None:
    world = GroupHarness()
    world.join()
    assert world.state() == "Empty"
    assert world.restarted().state() == "Empty"


def test_group_is_not_created_if_the_write_fails() -> None:
    world = GroupHarness()
    world.append_error = ErrorCode.NOT_ENOUGH_REPLICAS
    assert world.join().failure is ErrorCode.NOT_ENOUGH_REPLICAS
    assert world.state() == "Dead"
    world.append_error = ErrorCode.NONE
    world.join().assert_error(ErrorCode.MEMBER_ID_REQUIRED)


def test_unknown_member_id_is_rejected_and_creates_no_group() -> None:
    world = GroupHarness()
    response = world.join(member_id="ghost").assert_error(ErrorCode.UNKNOWN_MEMBER_ID).response
    assert response.member_id == "ghost"
    assert world.state() == "Dead"


@pytest.mark.parametrize(("protocol_type", "protocols"), [("", RANGE), ("consumer", ())])
def test_join_without_protocol_type_or_protocols_is_rejected(
    protocol_type: str, protocols: tuple[tuple[str, bytes], ...]
) -> None:
    world = GroupHarness()
    world.join(protocol_type=protocol_type, protocols=protocols).assert_error(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
    assert world.state() == "Dead"


def test_members_share_a_protocol_type_and_a_protocol() -> None:
    world = GroupHarness()
    world.stable("g", "ada")
    world.join(protocol_type="connect").assert_error(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
    world.join(protocols=(("sticky", b""),)).assert_error(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
    world.join(protocols=(("sticky", b""), *RANGE)).assert_error(ErrorCode.MEMBER_ID_REQUIRED)


def test_the_protocol_with_most_votes_wins() -> None:
    world = GroupHarness()
    preferences = [("a", "b"), ("b", "a"), ("b", "a")]
    consumers = [
        world.consumer(f"c{n}", protocols=tuple((name, b"") for name in names)) for n, names in enumerate(preferences)
    ]
    world.rebalance(*consumers)
    assert world.group().protocol_name == "b"


def test_only_protocols_supported_by_all_members_are_candidates() -> None:
    world = GroupHarness()
    ada = world.consumer("ada", protocols=(("new", b""), ("old", b"")))
    bob = world.consumer("bob", protocols=(("newest", b""), ("old", b"")))
    world.rebalance(ada, bob)
    assert world.group().protocol_name == "old"


def test_a_protocol_named_twice_counts_once() -> None:
    world = GroupHarness()
    ada = world.consumer("ada", protocols=(("range", b"1"), ("range", b"2"), ("range", b"3")))
    bob = world.consumer("bob", protocols=(("range", b"4"),))
    world.rebalance(ada, bob)
    assert [m.metadata for m in (ada if ada.is_leader else bob).members] == [b"1", b"4"]


def test_only_the_leader_receives_the_member_list() -> None:
    world = GroupHarness()
    ada, bob = world.stable("g", "ada", "bob")
    leader, follower = (ada, bob) if ada.is_leader else (bob, ada)
    assert {m.member_id for m in leader.members} == {ada.member_id, bob.member_id}
    assert follower.members == []


def test_full_group_rejects_new_members() -> None:
    world = GroupHarness(max_size=2)
    ada, _ = world.stable("g", "ada", "bob")
    response = world.join().assert_error(ErrorCode.GROUP_MAX_SIZE_REACHED).response
    assert response.member_id == ""
    ada.join()  # a member may always join again
    assert ada.joining.is_pending or ada.joining.error is ErrorCode.NONE


def test_a_rebalance_sheds_the_last_members_of_a_group_above_its_limit() -> None:
    world = GroupHarness()
    consumers = world.stable("g", "ada", "bob", "cyd")
    smaller = world.restarted(max_size=2)
    assert smaller.state() == "PreparingRebalance"
    results = [smaller.join(member_id=c.member_id) for c in consumers]
    results[2].assert_error(ErrorCode.GROUP_MAX_SIZE_REACHED)
    assert [a.ok().generation_id for a in results[:2]] == [2, 2], "the rebalance must not wait for the removed member"
    assert len(smaller.group().members) == 2


def test_unchanged_follower_rejoin_returns_the_current_generation() -> None:
    world = GroupHarness()
    ada, bob = world.stable("g", "ada", "bob")
    follower = bob if ada.is_leader else ada
    response = follower.join().ok()
    assert (response.generation_id, response.members) == (follower.generation, [])
    assert world.state() == "Stable"


def test_a_follower_with_another_subscription_starts_a_rebalance() -> None:
    world = GroupHarness()
    ada, bob = world.stable("g", "ada", "bob")
    follower = bob if ada.is_leader else ada
    follower.join_arguments["protocols"] = (("range", subscription("orders", "users")),)
    follower.join().assert_pending()
    assert world.state() == "PreparingRebalance"


def test_leader_rejoin_starts_a_rebalance() -> None:
    world = GroupHarness()
    (ada,) = world.stable("g", "ada")
    assert ada.join().ok().generation_id == 2


def test_retried_join_gets_the_same_response() -> None:
    world = GroupHarness()
    ada = world.consumer("ada")
    ada.join()
    world.settle()
    first = ada.apply_join_response()
    again = ada.join().ok()
    assert again == first
    assert world.state() == "CompletingRebalance"


def test_changed_subscription_while_completing_restarts_the_rebalance() -> None:
    world = GroupHarness()
    ada = world.consumer("ada")
    ada.join()
    world.settle()
    ada.apply_join_response()
    ada.join_arguments["protocols"] = (("range", subscription("users")),)
    assert ada.join().ok().generation_id == 2


def test_duplicate_join_completes_the_earlier_request() -> None:
    world = GroupHarness()
    ada, _ = world.stable("g", "ada", "bob")
    world.consumer("cyd").join()
    first = ada.join().assert_pending()
    second = ada.join().assert_pending()
    first.assert_error(ErrorCode.REBALANCE_IN_PROGRESS)
    assert world.group().awaiting_join == 2
    assert second.is_pending


def test_pending_member_id_cannot_be_used_with_an_instance_id() -> None:
    world = GroupHarness()
    member_id = world.join().response.member_id
    world.join(member_id=member_id, instance_id="i").assert_error(ErrorCode.UNKNOWN_MEMBER_ID)


def test_former_member_of_an_empty_group_is_unknown() -> None:
    world = GroupHarness()
    (ada,) = world.stable("g", "ada")
    ada.remove()
    assert world.state() == "Empty"
    ada.joining = world.join(member_id=ada.member_id)
    ada.joining.assert_error(ErrorCode.UNKNOWN_MEMBER_ID)


def test_version_0_uses_the_session_timeout_as_rebalance_timeout() -> None:
    world = GroupHarness()
    world.join(version=0, session_timeout_ms=7_000, rebalance_timeout_ms=-1)
    world.settle()
    (member,) = world.group().members.values()
    assert (member.session_timeout_ms, member.rebalance_timeout_ms) == (7_000, 7_000)


def test_pending_member_expires() -> None:
    world = GroupHarness()
    first_response = world.join().response
    world.advance(SESSION_MS)
    world.join(member_id=first_response.member_id).assert_error(ErrorCode.UNKNOWN_MEMBER_ID)
    assert not world.group().pending_joins


def test_negative_rebalance_timeout_counts_as_zero() -> None:
    world = GroupHarness()
    world.join(rebalance_timeout_ms=-1, version=3)
    assert [member.rebalance_timeout_ms for member in world.group().members.values()] == [0]


def test_members_are_encoded_for_the_log_before_the_leader_syncs() -> None:
    """Encoding all members of a large group in one step would block the event loop."""
    world = GroupHarness()
    world.consumer("ada").join()
    world.settle()
    assert world.state() == "CompletingRebalance"
    assert [member.stored.protocol for member in world.group().members.values()] == ["range"]


def test_empty_group_rejects_a_member_without_protocols() -> None:
    world = GroupHarness()
    world.commit({("orders", 0): 1})
    world.join(protocols=()).assert_error(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
