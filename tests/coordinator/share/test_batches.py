"""Merging state batches gives each offset the highest delivery count and state that any batch has for it."""

from itertools import combinations_with_replacement, pairwise, product

import pytest

from blumfeld.coordinator.share.batches import StateBatch, overlay

AVAILABLE, ACKNOWLEDGED = 0, 2
OLDER = [StateBatch(1, 3, AVAILABLE, 1), StateBatch(6, 7, ACKNOWLEDGED, 2), StateBatch(8, 9, AVAILABLE, 2)]


def ranks(batches):
    return [(offset, (b.deliveries, b.state)) for b in batches for offset in range(b.first, b.last + 1)]


@pytest.mark.parametrize("start_offset", [-1, 2, 7])
def test_each_offset_keeps_its_highest_rank(start_offset):
    ranges = combinations_with_replacement(range(12), 2)
    for (first, last), state, deliveries in product(ranges, (AVAILABLE, ACKNOWLEDGED), (1, 2, 3)):
        newer = [StateBatch(first, last, state, deliveries), StateBatch(9, 10, ACKNOWLEDGED, 2)]
        highest = {offset: rank for offset, rank in sorted(ranks(OLDER + newer)) if offset >= start_offset}
        merged = overlay(OLDER, newer, start_offset)
        assert ranks(merged) == list(highest.items()), newer
        assert all(a.last + 1 < b.first or a.rank != b.rank for a, b in pairwise(merged)), "equal neighbours are joined"
