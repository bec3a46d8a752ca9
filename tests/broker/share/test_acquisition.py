"""Tests for which records a share fetch acquires."""

from __future__ import annotations

from blumfeld.broker.share.delivery_state import RELEASE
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
