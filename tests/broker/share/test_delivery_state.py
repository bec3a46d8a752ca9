"""Tests for the delivery state of a share partition: acknowledgements, locks and state writes."""

from __future__ import annotations

import pytest

from blumfeld.broker.share.delivery_state import ACCEPT, GAP, REJECT, RELEASE, RENEW, Acknowledgement, DeadLetters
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
    assert not partition.deliveries.has_changes, "a renewal is not persisted"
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


def held_by(*members: str, **limits) -> SharePartitionHarness:
    """Let each member in turn acquire a batch of two records, at intervals of 100 ms."""
    partition = SharePartitionHarness(*((2 * n, 2 * n + 1) for n in range(len(members))), **limits)
    for member in members:
        partition.fetch(member, most=2)
        partition.advance_ms(100)
    return partition


def test_acknowledgement_may_span_several_fetches_but_no_records_of_another_member() -> None:
    partition = held_by("ada", "ada", "bob")
    assert partition.acknowledge(0, 5, ACCEPT) is INVALID
    assert partition.acknowledge(0, 3, ACCEPT) is NONE
    assert partition.write() == [StateBatch(0, 1, ACKNOWLEDGED, 1), StateBatch(2, 3, ACKNOWLEDGED, 1)]
    assert partition.deliveries.start == 4


def test_acknowledgements_of_deleted_records_do_not_hide_the_later_ones() -> None:
    partition = held_by("ada", "ada", "ada")
    partition.deliveries.advance_to_log_start(3)
    sent = [Acknowledgement(0, 1, [ACCEPT]), Acknowledgement(2, 3, [REJECT, ACCEPT]), Acknowledgement(4, 5, [RELEASE])]
    assert partition.deliveries.acknowledge("ada", sent, partition.limits, partition.now_ms) is NONE
    assert partition.write() == [StateBatch(3, 3, ACKNOWLEDGED, 1), StateBatch(4, 5, AVAILABLE, 1)]


def test_write_takes_effect_although_its_first_records_were_deleted_meanwhile() -> None:
    partition = held_by("ada", "ada", "bob")
    partition.acknowledge(0, 3, ACCEPT)
    partition.deliveries.advance_to_log_start(2)
    partition.write()
    assert partition.deliveries.start == 4


def test_departed_member_releases_all_of_its_ranges_and_no_others() -> None:
    partition = held_by("bob", "ada", "bob", "ada")
    partition.deliveries.release("ada", partition.limits)
    partition.write()
    assert partition.deliveries.locked == 4
    assert partition.fetch("eve") == [(2, 3, 2), (6, 7, 2)]


def test_each_lock_expires_at_its_own_time() -> None:
    partition = held_by("ada", "ada", "bob", "eve")
    partition.acknowledge(0, 3, ACCEPT, ACCEPT, RENEW, RENEW)
    partition.advance_ms(LOCK_MS - 200)
    assert partition.deliveries.next_lock_ms == LOCK_MS + 300, "eve's lock is the next to expire"
    assert partition.fetch("joe") == [(4, 5, 2)]


def test_failed_write_of_expired_locks_is_repeated_for_all_records_that_remain() -> None:
    partition = held_by("ada", "bob", "eve")
    partition.advance_ms(LOCK_MS)
    partition.deliveries.advance_to_log_start(2)
    partition.write(succeeded=False)
    assert partition.write() == [StateBatch(2, 3, AVAILABLE, 1), StateBatch(4, 5, AVAILABLE, 1)]


def test_dead_letters_are_archived_only_as_far_as_they_were_written() -> None:
    partition = held_by("ada", "ada", "ada", has_dead_letter_queue=True)
    deliveries = partition.deliveries
    partition.acknowledge(0, 5, REJECT)
    partition.write()
    deliveries.archive_dead_letters(deliveries.dead_letters(partition.limits), last_offset=2)
    assert partition.write() == [StateBatch(0, 1, ARCHIVED, 1), StateBatch(2, 2, ARCHIVED, 1)]
    assert deliveries.dead_letters(partition.limits) == [DeadLetters(3, 3, 1, True), DeadLetters(4, 5, 1, True)]


def test_log_start_offset_does_not_pass_the_first_dead_letter() -> None:
    partition = held_by("bob", "ada", "ada", has_dead_letter_queue=True)
    partition.acknowledge(2, 5, REJECT)
    partition.deliveries.advance_to_log_start(6)
    assert partition.deliveries.start == 2


def test_all_released_records_that_compaction_has_removed_are_archived() -> None:
    partition = held_by("ada", "bob", "ada")
    partition.deliveries.release("ada", partition.limits)
    partition.write()
    partition.batches = ((6, 7),)
    assert partition.fetch() == [(6, 7, 1)]
    assert partition.acknowledge(2, 3, ACCEPT, member="bob") is NONE
    partition.write()
    assert partition.deliveries.start == 6


def test_write_counts_the_completed_records_of_all_ranges() -> None:
    partition = held_by("bob", "ada", "ada")
    partition.acknowledge(2, 5, ACCEPT, RELEASE, REJECT, REJECT)
    assert partition.deliveries.take_change().complete_count == 3
