"""Tests for which records a share fetch acquires."""

from __future__ import annotations

from blumfeld.broker.share.delivery_state import RELEASE
from tests.broker.share.story import Story


def test_batches_are_acquired_whole() -> None:
    story = Story((0, 9), (10, 19), (20, 29))
    assert story.fetch(most=5) == [(0, 9, 1)]
    assert story.fetch("bob", most=15) == [(10, 29, 1)]


def test_strict_record_limit_splits_batches() -> None:
    story = Story((0, 9), (10, 19))
    assert story.fetch(most=5, strict=True) == [(0, 4, 1)]
    assert story.fetch("bob", most=5, strict=True) == [(5, 9, 1)]


def test_acquired_ranges_follow_the_batch_size() -> None:
    story = Story((0, 4), (5, 9), (10, 14))
    assert story.fetch(size=5) == [(0, 4, 1), (5, 9, 1), (10, 14, 1)]


def test_in_flight_records_are_limited() -> None:
    story = Story(*((n, n) for n in range(10)), max_in_flight=4)
    assert story.fetch() == [(0, 3, 1)]
    assert story.fetch("bob") == []


def test_offset_gaps_do_not_split_the_acquired_range() -> None:
    story = Story((5, 6), (10, 11))
    assert story.fetch() == [(5, 11, 1)]


def test_aborted_records_are_skipped() -> None:
    story = Story((0, 1), (2, 3), (4, 5), aborted=[(2, 3)])
    assert story.fetch() == [(0, 1, 1), (4, 5, 1)]


def test_repeatedly_released_records_are_delivered_in_smaller_ranges() -> None:
    story = Story((0, 15), max_deliveries=5)
    sizes = []
    while parts := story.fetch():
        first, last, deliveries = parts[0][0], parts[-1][1], parts[0][2]
        if first == 0:
            sizes.append((last - first + 1, deliveries))
        story.say(first, last, RELEASE)
        story.write()
    assert sizes == [(16, 1), (16, 2), (16, 3), (8, 4), (1, 5)]
    assert story.deliveries.start == 16
