"""Tests for which records a share fetch acquires."""

from __future__ import annotations

import pytest

from blumfeld.broker.share.acquisition import AcquireRequest, LogBatches, acquire
from blumfeld.broker.share.delivery_state import ACCEPT, RELEASE
from blumfeld.broker.share.in_flight_records import RecordState
from blumfeld.coordinator.share.batches import StateBatch
from tests.broker.share.harness import SharePartitionHarness


def test_batches_are_acquired_whole() -> None:
    partition = SharePartitionHarness((0, 9), (10, 19), (20, 29))
    assert partition.fetch(most=5) == [(0, 9, 1)]
    assert partition.fetch("bob", most=15) == [(10, 29, 1)]


def test_strict_record_limit_splits_batches() -> None:
    partition = SharePartitionHarness((0, 9), (10, 19))
    assert partition.fetch(most=5, strict=True) == [(0, 4, 1)]
    assert partition.fetch("bob", most=5, strict=True) == [(5, 9, 1)]


def test_acquired_ranges_follow_the_batch_size() -> None:
    partition = SharePartitionHarness((0, 4), (5, 9), (10, 14))
    assert partition.fetch(size=5) == [(0, 4, 1), (5, 9, 1), (10, 14, 1)]


def test_in_flight_records_are_limited() -> None:
    partition = SharePartitionHarness(*((n, n) for n in range(10)), max_in_flight=4)
    assert partition.fetch() == [(0, 3, 1)]
    assert partition.fetch("bob") == []


def test_offset_gaps_do_not_split_the_acquired_range() -> None:
    partition = SharePartitionHarness((5, 6), (10, 11))
    assert partition.fetch() == [(5, 11, 1)]


def test_aborted_records_are_skipped() -> None:
    partition = SharePartitionHarness((0, 1), (2, 3), (4, 5), aborted=[(2, 3)])
    assert partition.fetch() == [(0, 1, 1), (4, 5, 1)]


def test_repeatedly_released_records_are_delivered_in_smaller_ranges() -> None:
    partition = SharePartitionHarness((0, 15), max_deliveries=5)
    sizes = []
    while parts := partition.fetch():
        first, last, deliveries = parts[0][0], parts[-1][1], parts[0][2]
        if first == 0:
            sizes.append((last - first + 1, deliveries))
        partition.acknowledge(first, last, RELEASE)
        partition.write()
    assert sizes == [(16, 1), (16, 2), (16, 3), (8, 4), (1, 5)]
    assert partition.deliveries.start == 16


def test_fetch_ends_before_a_batch_that_was_released_repeatedly() -> None:
    partition = SharePartitionHarness((0, 1), (2, 3), (4, 5), max_deliveries=5)
    partition.fetch("bob", most=2)
    for deliveries in (1, 2, 3):
        assert partition.fetch(most=2) == [(2, 3, deliveries)]
        partition.acknowledge(2, 3, RELEASE)
        partition.write()
    partition.acknowledge(0, 1, RELEASE, member="bob")
    partition.write()
    assert partition.fetch() == [(0, 1, 2)]


def test_every_aborted_batch_is_skipped_and_needs_no_acknowledgement() -> None:
    partition = SharePartitionHarness(*((n, n) for n in range(8)), aborted=[(1, 1), (4, 4), (6, 6)])
    acquired = partition.fetch(size=4)
    assert acquired == [(0, 0, 1), (2, 3, 1), (5, 5, 1), (7, 7, 1)]
    for first, last, _ in acquired:
        partition.acknowledge(first, last, ACCEPT)
    partition.write()
    assert partition.deliveries.start == 8


def test_new_leader_delivers_every_gap_in_the_persisted_state() -> None:
    saved = [StateBatch(2, 3, RecordState.ACKNOWLEDGED, 1), StateBatch(6, 7, RecordState.ARCHIVED, 1)]
    assert SharePartitionHarness((0, 9), saved=saved).fetch() == [(0, 1, 1), (4, 5, 1), (8, 9, 1)]


def test_released_ranges_of_all_batches_count_towards_the_record_limit() -> None:
    partition = SharePartitionHarness((0, 2), (3, 5), (6, 8))
    partition.fetch(most=6, size=3)
    partition.acknowledge(0, 5, RELEASE, ACCEPT, RELEASE, RELEASE, RELEASE, RELEASE)
    partition.write()
    assert partition.fetch(most=4, strict=True) == [(0, 0, 2), (2, 2, 2), (3, 4, 2)]
    assert partition.fetch("bob") == [(5, 5, 2), (6, 8, 1)]


def fail_delivery(partition: SharePartitionHarness) -> None:
    for first, last, _ in partition.fetch():
        partition.acknowledge(first, last, RELEASE)
    partition.write()


def test_smaller_delivery_counts_the_records_of_all_its_ranges() -> None:
    partition = SharePartitionHarness((0, 15))
    partition.fetch()
    partition.acknowledge(0, 15, *(ACCEPT if offset in (2, 5) else RELEASE for offset in range(16)))
    partition.write()
    for _ in range(2):
        fail_delivery(partition)
    assert partition.fetch() == [(0, 1, 4), (3, 4, 4), (6, 9, 4)]


@pytest.mark.parametrize(
    ("failures", "options", "expected"),
    [
        pytest.param(2, {}, [(0, 1, 2), (2, 15, 3)], id="whole batch"),
        pytest.param(3, {}, [(0, 1, 2), (2, 7, 4)], id="half of the batch"),
        pytest.param(3, {"most": 3, "strict": True}, [(0, 1, 2), (2, 2, 4)], id="record limit"),
        pytest.param(4, {}, [(0, 1, 2)], id="a last attempt stays alone"),
    ],
)
def test_highest_delivery_count_in_a_batch_limits_its_redelivery(failures, options, expected) -> None:
    partition = SharePartitionHarness((0, 15))
    partition.fetch("bob", most=2, strict=True)
    for _ in range(failures):
        fail_delivery(partition)
    partition.acknowledge(0, 1, RELEASE, member="bob")
    partition.write()
    assert partition.fetch(**options) == expected


def test_full_window_redelivers_up_to_the_record_limit_and_adds_no_record() -> None:
    partition = SharePartitionHarness(*((n, n) for n in range(10)), max_in_flight=4)
    partition.fetch()
    partition.acknowledge(0, 2, RELEASE)
    partition.write()
    assert partition.fetch(most=1, strict=True) == [(0, 0, 2)]
    assert partition.fetch() == [(1, 2, 2)]


def test_aborted_batch_is_archived_beyond_the_record_limit() -> None:
    partition = SharePartitionHarness((0, 3), aborted=[(0, 3)])
    assert partition.fetch(most=1, strict=True) == []
    assert partition.deliveries.start == 4


def test_released_records_before_the_offset_of_a_read_stay_available() -> None:
    partition = SharePartitionHarness((0, 1))
    fail_delivery(partition)
    read_after_a_gap = LogBatches(2, [(4, 5)])
    acquired = acquire(partition.deliveries, read_after_a_gap, AcquireRequest("bob", 9, 9), partition.limits, 0)
    assert [(part.first, part.last) for part in acquired] == [(4, 5)]
    assert partition.fetch() == [(0, 1, 2)]
