"""Expiration of offsets and groups (KIP-211)."""

from __future__ import annotations

from itertools import product

import pytest

from blumfeld.concurrency import budgets
from blumfeld.coordinator.group import expiry
from blumfeld.coordinator.group.offset_records import CommittedOffset, offset_commit
from blumfeld.protocol.errors import ErrorCode
from tests.coordinator.group.harness import SESSION_MS, START_MS, GroupHarness, subscription

RETENTION = 100_000
CHECK = 10_000
T0 = ("orders", 0)


def world_with_retention() -> GroupHarness:
    return GroupHarness(offsets_retention_ms=RETENTION, retention_check_interval_ms=CHECK)


def test_simple_group_offsets_expire_by_their_commit_time() -> None:
    world = world_with_retention()
    world.commit({T0: 1})
    world.advance(RETENTION // 2)
    world.commit({("orders", 1): 2})
    world.advance(RETENTION // 2)
    assert world.offsets() == {("orders", 1): 2}
    world.advance(RETENTION // 2)
    assert world.offsets() == {}
    assert world.state() == "Dead"
    assert world.restarted().state() == "Dead"


def test_offsets_expire_after_the_group_becomes_empty() -> None:
    world = world_with_retention()
    (ada,) = world.stable("g", "ada")
    ada.commit({T0: 1})
    for _ in range(2 * RETENTION // SESSION_MS):
        world.advance(SESSION_MS - 1)
        ada.heartbeat()
    ada.remove()
    world.advance(RETENTION - CHECK)
    assert world.offsets() == {T0: 1}
    world.advance(2 * CHECK)
    assert world.state() == "Dead"


def test_active_group_keeps_offsets_of_subscribed_topics() -> None:
    world = world_with_retention()
    (ada,) = world.stable("g", "ada")  # subscribes to orders
    ada.commit({T0: 1, ("users", 0): 2})
    for _ in range(2 * RETENTION // SESSION_MS):
        world.advance(SESSION_MS - 1)
        ada.heartbeat()
    assert world.offsets() == {T0: 1}
    assert world.state() == "Stable"


def test_active_group_of_another_protocol_type_keeps_all_offsets() -> None:
    world = world_with_retention()
    (ada,) = world.stable("g", "ada", protocol_type="connect")
    ada.commit({T0: 1})
    for _ in range(2 * RETENTION // SESSION_MS):
        world.advance(SESSION_MS - 1)
        ada.heartbeat()
    assert world.offsets() == {T0: 1}


def test_group_does_not_expire_while_its_first_offsets_are_in_an_open_transaction() -> None:
    world = world_with_retention()
    world.write(offset_commit("g", *T0, CommittedOffset(4, -1, "", START_MS)), producer_id=3)
    world.advance(2 * CHECK)
    world.machine.replay_end_transaction(3, committed=True)
    assert (world.state(), world.offsets()) == ("Empty", {T0: 4})
    world.advance(RETENTION)
    assert (world.state(), world.offsets()) == ("Dead", {})


def test_commit_can_set_its_own_retention_time() -> None:
    """OffsetCommit up to version 4 allows this. The offset is stored in record version 1."""
    world = world_with_retention()
    world.commit({T0: 1}, retention_ms=2 * CHECK, version=4)
    assert world.log[-1].value_bytes is not None
    assert world.log[-1].value_bytes[:2] == b"\0\1"
    world.advance(CHECK)
    assert world.restarted().offsets() == {T0: 1}
    world.advance(CHECK)
    assert world.offsets() == {}


def test_maximum_retention_time_never_expires() -> None:
    world = world_with_retention()
    world.commit({T0: 1}, retention_ms=2**63 - 1, version=4)
    world.advance(2 * RETENTION)
    assert world.restarted().offsets() == {T0: 1}


def test_offset_with_a_pending_transactional_commit_does_not_expire() -> None:
    world = world_with_retention()
    world.commit({T0: 1})
    world.write(offset_commit("g", "orders", 0, CommittedOffset(9, -1, "", START_MS)), producer_id=7)
    world.advance(2 * RETENTION)
    assert world.offsets() == {T0: 1}
    world.machine.replay_end_transaction(7, committed=False)
    world.advance(CHECK)
    assert world.state() == "Dead"


def test_group_with_a_pending_member_does_not_expire() -> None:
    world = world_with_retention()
    member_id = world.join(session_timeout_ms=2 * CHECK).response.member_id
    world.advance(CHECK)
    world.join(member_id=member_id).assert_pending()


def test_group_that_never_had_members_expires() -> None:
    world = world_with_retention()
    world.join()
    world.advance(SESSION_MS + CHECK)
    assert world.state() == "Dead"


def test_expiration_writes_tombstones_in_batches() -> None:
    world = world_with_retention()
    count = 2 * budgets.EXPIRY_TOMBSTONES + 10
    world.commit({("orders", n): n for n in range(count)})
    world.commit({T0: 1}, group_id="other")
    world.advance(RETENTION - CHECK)
    written = len(world.log)
    world.advance(CHECK)
    assert len(world.log) - written <= budgets.EXPIRY_TOMBSTONES + 1
    world.advance(10 * expiry.SLICE_INTERVAL_MS)
    assert (world.state(), world.state("other")) == ("Dead", "Dead")


def test_failed_expiration_is_retried_at_the_next_interval() -> None:
    world = world_with_retention()
    world.commit({T0: 1})
    world.append_error = ErrorCode.NOT_ENOUGH_REPLICAS
    world.advance(RETENTION)
    assert world.timers.left("sweep") == CHECK
    world.append_error = ErrorCode.NONE
    world.advance(CHECK)
    assert world.state() == "Dead"


def test_offsets_of_a_deleted_topic_are_removed_immediately() -> None:
    world = world_with_retention()
    old, new = b"o" * 16, b"n" * 16
    world.commit({T0: 1}, topic_id=old)
    world.commit({("orders", 1): 2}, topic_id=new)
    world.commit({("orders", 2): 3})
    world.commit({("users", 0): 4}, topic_id=old, group_id="h")
    world.apply_decision(world.machine.on_topics_deleted([("orders", old), ("users", new)]))
    assert world.offsets() == {("orders", 1): 2}, "an offset without a topic ID belongs to the deleted topic"
    assert world.offsets("h") == {("users", 0): 4}


@pytest.mark.parametrize("producer_id", [-1, 7], ids=["committed", "in an open transaction"])
def test_a_deletion_removes_only_offsets_with_the_name_and_no_other_id(producer_id: int) -> None:
    world, deleted_id = world_with_retention(), b"o" * 16
    for topic, (partition, topic_id) in product(("orders", "users"), enumerate((bytes(16), deleted_id, b"n\0" * 8))):
        committed = CommittedOffset(5, -1, "", START_MS, topic_id=topic_id)
        world.write(offset_commit("g", topic, partition, committed), producer_id=producer_id)
    world.apply_decision(world.machine.on_topics_deleted([("orders", deleted_id)]))
    world.machine.replay_end_transaction(7, committed=True)
    assert sorted(world.offsets()) == [("orders", 2), ("users", 0), ("users", 1), ("users", 2)]


@pytest.mark.parametrize("producer_id", [-1, 7])
def test_repeated_deletion_keeps_an_offset_that_was_committed_for_the_recreated_topic(producer_id: int) -> None:
    world = world_with_retention()
    world.commit({T0: 1, ("orders", 1): 2})
    world.append_error = ErrorCode.NOT_ENOUGH_REPLICAS
    world.apply_decision(world.machine.on_topics_deleted([("orders", b"o" * 16)]))
    world.append_error = ErrorCode.NONE
    world.commit({T0: 3}, producer_id=producer_id)
    world.advance(expiry.RETRY_MS)
    world.machine.replay_end_transaction(7, committed=True)
    assert world.offsets() == {T0: 3}


@pytest.mark.parametrize("pause_ms", [0, expiry.RETRY_MS - 1, expiry.RETRY_MS])
@pytest.mark.parametrize("rejections", list(product([False, True], repeat=3)), ids=str)
def test_every_topic_deletion_is_written_whichever_writes_are_rejected(rejections, pause_ms) -> None:
    """A deletion can come before or after the repetition of an earlier one, and may have no offsets to remove."""
    world = world_with_retention()
    world.commit({T0: 1, ("users", 0): 2, ("kept", 0): 3})
    for topic, is_rejected in zip(("orders", "users", "unread"), rejections, strict=True):
        world.append_error = ErrorCode.NOT_ENOUGH_REPLICAS if is_rejected else ErrorCode.NONE
        world.apply_decision(world.machine.on_topics_deleted([(topic, b"t" * 16)]))
        world.advance(pause_ms)
    world.append_error = ErrorCode.NONE
    world.advance(expiry.RETRY_MS)
    assert world.offsets() == world.restarted().offsets() == {("kept", 0): 3}


def test_active_group_keeps_the_offsets_of_every_topic_of_every_member() -> None:
    world = world_with_retention()
    world.commit({(name, 0): 1 for name in ("a", "bb", "ccc", "d", "unread")})
    members = [
        world.consumer(name, protocols=(("range", subscription(*topics)),), session_timeout_ms=2 * RETENTION)
        for name, topics in {"ada": ["a", "bb", "ccc"], "bob": ["d"]}.items()
    ]
    world.rebalance(*members)
    world.advance(RETENTION)
    assert [topic for topic, _ in world.offsets()] == ["a", "bb", "ccc", "d"]


def test_each_step_checks_a_limited_number_of_groups_and_skips_deleted_ones(monkeypatch) -> None:
    monkeypatch.setattr(budgets, "EXPIRY_CHECKS", 4)  # Two groups with one offset each.
    world = world_with_retention()
    for group_id in "abcde":
        world.commit({T0: 1}, group_id=group_id)
    world.advance(RETENTION - 1)
    world.advance(world.timers.left("sweep"))
    assert list(world.machine.groups) == ["a", "b", "c"]
    world.delete("c")
    world.advance(expiry.SLICE_INTERVAL_MS)
    assert list(world.machine.groups) == []


@pytest.mark.parametrize("deleted", ["topics", "group"])
def test_deletion_removes_the_offsets_of_all_topics_and_transactions(deleted: str) -> None:
    world = world_with_retention()
    for partition, producer_id in enumerate((-1, -1, 7, 8)):
        world.commit({("orders", partition): 1, ("users", partition): 2}, producer_id=producer_id)
    if deleted == "group":
        world.delete("g")
    else:
        world.apply_decision(world.machine.on_topics_deleted([("orders", b"o" * 16), ("users", b"u" * 16)]))
    for producer_id in (7, 8):
        world.machine.replay_end_transaction(producer_id, committed=True)
    assert world.offsets() == {}
