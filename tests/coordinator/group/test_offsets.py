"""Offset commit, fetch and deletion, including transactional offsets."""

from __future__ import annotations

import pytest

from blumfeld.protocol.errors import ErrorCode
from tests.coordinator.group.harness import RANGE, SESSION_MS, GroupHarness, subscription

T0 = ("orders", 0)
T1 = ("orders", 1)


def test_member_commits_and_fetches_offsets() -> None:
    world = GroupHarness()
    (ada,) = world.stable("g", "ada")
    assert ada.commit({T0: 5, T1: 7}) is ErrorCode.NONE
    assert world.offsets() == {T0: 5, T1: 7}
    assert world.restarted().offsets() == {T0: 5, T1: 7}


def test_fetch_returns_offset_metadata_and_leader_epoch() -> None:
    world = GroupHarness()
    world.commit({T0: 5}, metadata="héllo")
    (topic,) = world.fetch({"orders": [0, 3]}).topics
    first, missing = topic.partitions
    assert (first.committed_offset, first.metadata, first.committed_leader_epoch) == (5, "héllo", -1)
    assert (missing.committed_offset, missing.metadata, missing.error_code) == (-1, "", ErrorCode.NONE)


def test_unknown_group_has_no_offsets_and_no_error() -> None:
    world = GroupHarness()
    response = world.fetch({"orders": [0]}, group_id="ghost")
    assert (response.error_code, response.topics[0].partitions[0].committed_offset) == (0, -1)
    assert world.fetch(None, group_id="ghost").topics == []
    assert world.state("ghost") == "Dead"


def test_commit_without_membership_creates_a_simple_group() -> None:
    world = GroupHarness()
    assert world.commit_error({T0: 1}) is ErrorCode.NONE
    assert (world.state(), world.group().protocol_type) == ("Empty", None)
    assert world.restarted().state() == "Empty"


@pytest.mark.parametrize(("version", "error"), [(9, ErrorCode.GROUP_ID_NOT_FOUND), (8, ErrorCode.ILLEGAL_GENERATION)])
def test_commit_with_a_generation_for_an_unknown_group_is_rejected(version: int, error: ErrorCode) -> None:
    assert GroupHarness().commit_error({T0: 1}, generation=1, member_id="m", version=version) is error


def test_only_members_can_commit_to_an_active_group() -> None:
    world = GroupHarness()
    (ada,) = world.stable("g", "ada")
    assert world.commit_error({T0: 1}) is ErrorCode.UNKNOWN_MEMBER_ID
    assert world.commit_error({T0: 1}, member_id="ghost", generation=1) is ErrorCode.UNKNOWN_MEMBER_ID
    assert world.commit_error({T0: 1}, member_id=ada.member_id, generation=0) is ErrorCode.ILLEGAL_GENERATION
    assert world.commit_error({T0: 1}, member_id=ada.member_id, generation=-1) is ErrorCode.ILLEGAL_GENERATION
    assert world.offsets() == {}


def test_commit_succeeds_while_preparing_but_not_while_completing() -> None:
    world = GroupHarness()
    ada, bob = world.stable("g", "ada", "bob")
    leader, follower = (ada, bob) if ada.is_leader else (bob, ada)
    leader.join()
    assert follower.commit({T0: 1}) is ErrorCode.NONE, "the old generation is still valid"
    follower.join()
    follower.apply_join_response()
    assert follower.commit({T0: 2}) is ErrorCode.REBALANCE_IN_PROGRESS


def test_commit_renews_the_session() -> None:
    world = GroupHarness()
    (ada,) = world.stable("g", "ada")
    for n in range(3):
        world.advance(SESSION_MS - 1)
        assert ada.commit({T0: n}) is ErrorCode.NONE
    assert world.state() == "Stable"


def test_failed_commit_is_not_visible() -> None:
    world = GroupHarness()
    world.append_error = ErrorCode.NOT_ENOUGH_REPLICAS
    assert world.commit({T0: 1}).failure is ErrorCode.NOT_ENOUGH_REPLICAS
    assert world.offsets() == {}


def test_offset_metadata_size_is_limited() -> None:
    world = GroupHarness(offset_metadata_max_bytes=4)
    assert world.commit_error({T0: 1}, metadata="1234") is ErrorCode.NONE
    assert world.commit_error({T1: 1}, metadata="12345") is ErrorCode.OFFSET_METADATA_TOO_LARGE
    assert world.offsets() == {T0: 1}


def test_recreated_topic_does_not_inherit_offsets() -> None:
    world = GroupHarness()
    old, new = b"o" * 16, b"n" * 16
    world.commit({T0: 5}, topic_id=old)
    assert world.fetch({"orders": [0]}, topic_id=old).topics[0].partitions[0].committed_offset == 5
    assert world.fetch({"orders": [0]}, topic_id=new).topics[0].partitions[0].committed_offset == -1
    assert world.fetch({"orders": [0]}).topics[0].partitions[0].committed_offset == 5, (
        "a fetch by name ignores the topic ID"
    )


# --- transactions (KIP-98, KIP-447) ----------------------------------------------------------------------------------


def committed_in_transaction(world: GroupHarness, partition: int, offset: int, producer_id: int) -> None:
    assert world.commit_error({("orders", partition): offset}, producer_id=producer_id) is ErrorCode.NONE


def test_transactional_offset_is_visible_after_the_commit_marker() -> None:
    world = GroupHarness()
    world.commit({T0: 1})
    committed_in_transaction(world, 0, 9, producer_id=7)
    assert world.offsets() == {T0: 1}
    unstable = world.fetch({"orders": [0, 1]}, require_stable=True).topics[0].partitions
    assert [p.error_code for p in unstable] == [ErrorCode.UNSTABLE_OFFSET_COMMIT, ErrorCode.NONE]
    world.machine.replay_end_transaction(7, committed=True)
    assert world.offsets(require_stable=True) == {T0: 9}


def test_offset_of_an_aborted_transaction_is_discarded() -> None:
    world = GroupHarness()
    committed_in_transaction(world, 0, 9, producer_id=7)
    world.machine.replay_end_transaction(7, committed=False)
    assert world.offsets(require_stable=True) == {}
    world.machine.replay_end_transaction(7, committed=True)  # a marker without a transaction


def test_transactional_commit_can_rewind_an_offset() -> None:
    world = GroupHarness()
    world.commit({T0: 11})
    committed_in_transaction(world, 0, 3, producer_id=7)
    world.machine.replay_end_transaction(7, committed=True)
    assert world.offsets(require_stable=True) == {T0: 3}


@pytest.mark.parametrize("later", [11, 3])
def test_later_commit_overrides_a_transactional_offset(later: int) -> None:
    world = GroupHarness()
    committed_in_transaction(world, 0, 9, producer_id=7)
    world.commit({T0: later})
    world.machine.replay_end_transaction(7, committed=True)
    assert world.offsets() == {T0: later}


def test_a_deleted_offset_is_deleted_from_open_transactions_too() -> None:
    world = GroupHarness()
    for producer_id in (7, 8):
        committed_in_transaction(world, 0, 9, producer_id)
    world.delete_offsets({"orders": [0]})
    for producer_id in (7, 8):
        world.machine.replay_end_transaction(producer_id, committed=True)
    assert world.offsets(require_stable=True) == {}
    assert world.machine.offsets.snapshot() == ({}, {}, {})


def test_commit_marker_does_not_restore_an_offset_of_a_deleted_topic() -> None:
    world = GroupHarness()
    committed_in_transaction(world, 0, 9, producer_id=7)
    world.apply_decision(world.machine.on_topics_deleted([("users", b"u" * 16), ("orders", b"o" * 16)]))
    world.machine.replay_end_transaction(7, committed=True)
    assert world.offsets() == {}


def test_metadata_is_limited_in_transactions_too() -> None:
    world = GroupHarness(offset_metadata_max_bytes=4)
    assert world.commit_error({T0: 1}, metadata="12345", producer_id=7) is ErrorCode.OFFSET_METADATA_TOO_LARGE
    assert not world.machine.offsets.has_open_transactions("g")


# --- OffsetDelete ----------------------------------------------------------------------------------------------------


def deleted(world: GroupHarness, wanted: dict[str, list[int]]) -> list[ErrorCode]:
    response = world.delete_offsets(wanted).ok()
    return [ErrorCode(p.error_code) for topic in response.topics for p in topic.partitions]


def test_offsets_of_unsubscribed_topics_can_be_deleted() -> None:
    world = GroupHarness()
    (ada,) = world.stable("g", "ada")  # subscribes to orders
    ada.commit({T0: 1, ("users", 0): 2})
    assert deleted(world, {"orders": [0], "users": [0, 1]}) == [
        ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC,
        ErrorCode.NONE,
        ErrorCode.NONE,
    ]
    assert world.offsets() == {T0: 1}
    assert world.restarted().offsets() == {T0: 1}


@pytest.mark.parametrize("was_asked_before", [False, True])
def test_offset_delete_uses_the_latest_subscriptions_during_a_rebalance(was_asked_before: bool) -> None:
    world = GroupHarness()
    ada, _ = world.stable("g", "ada", "bob")
    if was_asked_before:
        assert deleted(world, {"users": [0]}) == [ErrorCode.NONE]
    ada.join_arguments["protocols"] = (("range", subscription("users")),)
    ada.join().assert_pending()
    assert deleted(world, {"orders": [0], "users": [0]}) == [ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC] * 2


def test_offsets_of_a_group_without_members_can_be_deleted() -> None:
    world = GroupHarness()
    (ada,) = world.stable("g", "ada")
    ada.commit({T0: 1})
    ada.remove()
    assert deleted(world, {"orders": [0]}) == [ErrorCode.NONE]
    assert world.offsets() == {}


def test_offset_delete_rejects_an_active_non_consumer_group() -> None:
    world = GroupHarness()
    world.stable("g", "ada", protocol_type="connect")
    world.delete_offsets({"orders": [0]}).assert_error(ErrorCode.NON_EMPTY_GROUP)
    world.delete_offsets({"orders": [0]}, "ghost").assert_error(ErrorCode.GROUP_ID_NOT_FOUND)


@pytest.mark.parametrize(
    "metadata", [b"", b"\0", b"\0\0\x7f\xff\xff\xff", b"\0\0\0\0\0\1\0\x09ord", b"\xff\xff" + b"\0" * 9]
)
def test_unreadable_subscription_protects_all_topics(metadata: bytes) -> None:
    world = GroupHarness()
    world.stable("g", "ada", protocols=(("range", metadata),))
    assert deleted(world, {"anything": [0]}) == [ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC]


def test_newer_subscription_version_is_parsed_by_its_known_prefix() -> None:
    world = GroupHarness()
    world.stable("g", "ada", protocols=(("range", b"\0\x09" + RANGE[0][1][2:] + b"future"),))
    assert deleted(world, {"orders": [0], "users": [0]}) == [ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC, ErrorCode.NONE]


@pytest.mark.parametrize(("generation", "error"), [(-1, ErrorCode.NONE), (3, ErrorCode.GROUP_ID_NOT_FOUND)])
def test_every_partition_of_a_commit_and_a_fetch_has_a_result(generation: int, error: ErrorCode) -> None:
    world, offsets = GroupHarness(), {("orders", 0): 1, ("orders", 1): 2, ("users", 0): 3}
    committed = world.commit(offsets, generation=generation).response.topics
    errors = {(t.name, p.partition_index): p.error_code for t in committed for p in t.partitions}
    assert errors == dict.fromkeys(offsets, error)
    fetched = world.fetch({"orders": [0, 1], "users": [0]}).topics
    found = {(t.name, p.partition_index): p.committed_offset for t in fetched for p in t.partitions}
    assert found == (dict.fromkeys(offsets, -1) if error else offsets)


def test_subscriptions_still_count_while_an_earlier_member_changes_its_protocol() -> None:
    world = GroupHarness()
    ada = world.consumer("ada", protocols=(("range", subscription("orders")), ("sticky", subscription("orders"))))
    bob = world.consumer("bob", protocols=(("range", subscription("users")), ("sticky", subscription("users"))))
    world.rebalance(ada, bob)
    world.join(member_id=ada.member_id, protocols=(("sticky", subscription("orders")),)).assert_pending()
    [topic] = world.delete_offsets({"users": [0]}).ok().topics
    assert topic.partitions[0].error_code == ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC
