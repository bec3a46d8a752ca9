"""Tests for the delivery state of a share partition: acknowledgements, locks and state writes."""

from __future__ import annotations

import pytest

from blumfeld.broker.share.delivery_state import ACCEPT, GAP, REJECT, RELEASE, RENEW
from blumfeld.coordinator.share.batches import StateBatch
from blumfeld.protocol.errors import ErrorCode
from tests.broker.share.harness import LOCK_MS, SharePartitionHarness

NONE, INVALID = ErrorCode.NONE, ErrorCode.INVALID_RECORD_STATE
AVAILABLE, ACKNOWLEDGED, ARCHIVED = 0, 2, 4


def test_accept_takes_effect_once_it_is_persisted() -> None:
    partition = SharePartitionHarness((0, 9))
    partition.fetch()
    assert partition.acknowledge(0, 4, ACCEPT) is NONE
    assert partition.deliveries.start == 0
    assert partition.write() == [StateBatch(0, 4, ACKNOWLEDGED, 1)]
    assert (partition.deliveries.start, partition.deliveries.in_flight) == (5, 5)


def test_each_record_may_have_its_own_acknowledge_type() -> None:
    partition = SharePartitionHarness((0, 3))
    partition.fetch()
    assert partition.acknowledge(0, 3, ACCEPT, RELEASE, REJECT, GAP) is NONE
    written = {(batch.first, batch.last, batch.state) for batch in partition.write()}
    assert written == {(0, 0, ACKNOWLEDGED), (1, 1, AVAILABLE), (2, 2, ARCHIVED), (3, 3, ARCHIVED)}
    assert partition.fetch("bob") == [(1, 1, 2)]


def test_acknowledgement_is_rolled_back_if_the_write_fails() -> None:
    partition = SharePartitionHarness((0, 3))
    partition.fetch()
    partition.acknowledge(0, 3, ACCEPT)
    partition.write(succeeded=False)
    assert partition.fetch("bob") == []
    assert partition.acknowledge(0, 3, ACCEPT) is NONE, "the acknowledgement can be retried"


def test_failed_write_after_lock_expiry_releases_the_records() -> None:
    partition = SharePartitionHarness((0, 3))
    partition.fetch()
    partition.acknowledge(0, 3, ACCEPT)
    change = partition.deliveries.take_change()
    assert change is not None
    partition.advance_ms(LOCK_MS)
    assert partition.fetch("bob") == [], "the write may still succeed"
    partition.deliveries.complete_write(partition.limits, partition.now_ms, succeeded=False)
    assert partition.fetch("bob") == [(0, 3, 2)]


def test_only_one_state_write_is_in_flight() -> None:
    partition = SharePartitionHarness((0, 9))
    partition.fetch()
    partition.acknowledge(0, 4, ACCEPT)
    assert partition.deliveries.take_change() is not None
    partition.acknowledge(5, 9, ACCEPT)
    assert partition.deliveries.take_change() is None
    partition.deliveries.complete_write(partition.limits, 0, succeeded=True)
    assert partition.write() == [StateBatch(5, 9, ACKNOWLEDGED, 1)]


@pytest.mark.parametrize(
    ("first", "last", "kinds", "member", "expected"),
    [
        (0, 4, [ACCEPT], "bob", INVALID),
        (0, 99, [ACCEPT], "ada", ErrorCode.INVALID_REQUEST),
        (5, 9, [ACCEPT], "ada", INVALID),
    ],
    ids=["acquired by another member", "beyond the end", "already released"],
)
def test_invalid_acknowledgements_are_rejected(
    first: int, last: int, kinds: list[int], member: str, expected: ErrorCode
) -> None:
    partition = SharePartitionHarness((0, 9))
    partition.fetch()
    partition.acknowledge(5, 9, RELEASE)
    partition.write()
    assert partition.acknowledge(first, last, *kinds, member=member) is expected
    assert partition.acknowledge(0, 4, ACCEPT) is NONE, "the rejected acknowledgement had no effect"


def test_expired_lock_releases_the_records() -> None:
    partition = SharePartitionHarness((0, 1))
    partition.fetch()
    partition.advance_ms(LOCK_MS - 1)
    assert partition.fetch("bob") == []
    partition.advance_ms(1)
    assert partition.fetch("bob") == [(0, 1, 2)]
    assert partition.acknowledge(0, 1, ACCEPT) is INVALID


def test_lock_can_be_renewed_if_enabled() -> None:
    partition = SharePartitionHarness((0, 1))
    partition.fetch()
    partition.advance_ms(LOCK_MS - 1)
    assert partition.acknowledge(0, 1, RENEW) is NONE
    partition.advance_ms(LOCK_MS - 1)
    assert partition.fetch("bob") == []
    forbidding = SharePartitionHarness((0, 1), may_renew=False)
    forbidding.fetch()
    assert forbidding.acknowledge(0, 1, RENEW) is INVALID


def test_departed_member_releases_its_records() -> None:
    partition = SharePartitionHarness((0, 3))
    partition.fetch()
    partition.deliveries.release("ada", partition.limits)
    partition.write()
    assert partition.fetch("bob") == [(0, 3, 2)]


def test_record_is_archived_at_the_delivery_limit() -> None:
    partition = SharePartitionHarness((0, 0), (1, 1), max_deliveries=2)
    for deliveries in (1, 2):
        assert partition.fetch(most=1) == [(0, 0, deliveries)]
        partition.acknowledge(0, 0, RELEASE)
        partition.write()
    assert partition.fetch(most=1) == [(1, 1, 1)]


def test_new_leader_resumes_from_the_persisted_state() -> None:
    saved = [StateBatch(10, 12, ACKNOWLEDGED, 1), StateBatch(13, 13, AVAILABLE, 3), StateBatch(16, 17, ARCHIVED, 5)]
    partition = SharePartitionHarness((0, 14), (15, 19), start=10, saved=saved)
    assert partition.deliveries.start == 13
    taken = [offset for first, last, _ in partition.fetch() for offset in range(first, last + 1)]
    partition.acknowledge(taken[0], taken[-1], ACCEPT)
    partition.write()
    while more := partition.fetch():
        taken += [offset for first, last, _ in more for offset in range(first, last + 1)]
        for first, last, _ in more:
            partition.acknowledge(first, last, ACCEPT)
        partition.write()
    assert taken == [13, 14, 15, 18, 19]
    assert partition.deliveries.start == 20


def test_log_start_offset_may_pass_acquired_records() -> None:
    partition = SharePartitionHarness((0, 9))
    partition.fetch()
    partition.deliveries.advance_to_log_start(5)
    assert partition.acknowledge(0, 4, ACCEPT) is NONE, "deleted records are ignored"
    assert partition.acknowledge(3, 9, ACCEPT) is NONE
    partition.write()
    assert partition.deliveries.start == 10


def test_late_acknowledgement_of_records_missing_from_the_log_is_rejected() -> None:
    """The records may be in the next leader's log, and that leader only sees the persisted state."""
    partition = SharePartitionHarness((0, 3), (4, 6), (7, 9))
    assert partition.fetch("ada", 1) + partition.fetch("ada", 1) == [(0, 3, 1), (4, 6, 1)]
    partition.advance_ms(LOCK_MS)
    partition.batches = ((0, 3), (7, 9))
    assert partition.fetch("bob", 1) + partition.fetch("bob", 1) == [(0, 3, 2), (7, 9, 1)]
    assert partition.acknowledge(4, 6, ACCEPT) is INVALID


def test_late_acknowledgement_below_the_start_offset_waits_for_its_write() -> None:
    partition = SharePartitionHarness((0, 3), (4, 9))
    partition.fetch("ada", 1)
    partition.advance_ms(LOCK_MS)
    partition.write()
    partition.batches = ((4, 9),)
    partition.fetch("bob")
    assert partition.acknowledge(0, 3, ACCEPT) is NONE
    change = partition.deliveries.take_change()
    assert change is not None
    assert change.start_offset == 4
    partition.deliveries.complete_write(partition.limits, partition.now_ms, succeeded=False)
    assert partition.acknowledge(0, 3, ACCEPT) is NONE
    assert partition.deliveries.has_changes, "the start offset is not persisted yet"
    partition.write()
    assert partition.acknowledge(0, 3, ACCEPT) is NONE
    assert not partition.deliveries.has_changes
