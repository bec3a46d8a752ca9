"""State batches, which are offset ranges with the same delivery state, and how they are merged.

Where two batches overlap, the higher delivery count wins. For equal counts, the delivery state with the higher numeric
value wins, because records move from available to acknowledged or archived and never back.

Invariant: the batches of a share partition are sorted, do not overlap, and do not start below its start offset.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from typing import Final

NO_OFFSET: Final = -1


class StateBatch:
    """The offsets from `first` to `last` (inclusive), which share a delivery state and a delivery count."""

    __slots__ = ("deliveries", "first", "last", "state")

    def __init__(self, first: int, last: int, state: int, deliveries: int) -> None:
        self.first = first
        self.last = last
        self.state = state
        """The delivery state: 0 is available, 2 is acknowledged, 3 is archiving and 4 is archived."""
        self.deliveries = deliveries

    def __eq__(self, other: object) -> bool:
        return isinstance(other, StateBatch) and (self.first, self.last, self.rank) == (
            other.first,
            other.last,
            other.rank,
        )

    def __hash__(self) -> int:
        return hash((self.first, self.last, self.rank))

    def __repr__(self) -> str:
        return f"StateBatch({self.first}, {self.last}, {self.state}, {self.deliveries})"

    def over(self, first: int, last: int) -> StateBatch:
        """Return a batch with this state and count for another offset range."""
        return StateBatch(first, last, self.state, self.deliveries)

    @property
    def rank(self) -> tuple[int, int]:
        """The precedence of this batch where batches overlap. The higher rank wins."""
        return self.deliveries, self.state


def overlay(older: Sequence[StateBatch], newer: Iterable[StateBatch], start_offset: int) -> list[StateBatch]:
    """Merge newer state batches into older ones and return the combined list.

    Where batches overlap, the higher delivery count wins. For equal counts, the delivery state with the higher numeric
    value wins. Offsets below `start_offset` are dropped, unless `start_offset` is -1.
    """
    runs = list(older)
    for batch in newer:
        _merge_batch(runs, batch)
    if start_offset != NO_OFFSET:
        _trim_below(runs, start_offset)
    return runs


def _merge_batch(runs: list[StateBatch], batch: StateBatch) -> None:
    """Merge one state batch into a sorted list in place.

    Adjacent batches with the same delivery state and count are combined.
    """
    low = bisect_left(runs, batch.first, key=_last)
    high = bisect_right(runs, batch.last, key=_first)
    if low and _are_contiguous(runs[low - 1], batch):
        low -= 1
    if high < len(runs) and _are_contiguous(batch, runs[high]):
        high += 1
    merged: list[StateBatch] = []
    next_offset = batch.first
    for run in runs[low:high]:
        if run.first > next_offset:  # Only the new batch covers this gap.
            _join(merged, batch.over(next_offset, min(run.first - 1, batch.last)))
        if run.rank >= batch.rank or run.last < batch.first or run.first > batch.last:
            _join(merged, run)
        else:
            if run.first < batch.first:
                _join(merged, run.over(run.first, batch.first - 1))
            _join(merged, batch.over(max(run.first, batch.first), min(run.last, batch.last)))
            if run.last > batch.last:
                _join(merged, run.over(batch.last + 1, run.last))
        next_offset = max(next_offset, run.last + 1)
    if next_offset <= batch.last:
        _join(merged, batch.over(next_offset, batch.last))
    runs[low:high] = merged


def _trim_below(runs: list[StateBatch], start_offset: int) -> None:
    del runs[: bisect_left(runs, start_offset, key=_last)]
    if runs and runs[0].first < start_offset:
        runs[0] = runs[0].over(start_offset, runs[0].last)


def _join(runs: list[StateBatch], run: StateBatch) -> None:
    if runs and _are_contiguous(runs[-1], run):
        runs[-1] = run.over(runs[-1].first, run.last)
    else:
        runs.append(run)


def _are_contiguous(one: StateBatch, other: StateBatch) -> bool:
    """Return whether `other` directly follows `one` and has the same delivery state and count."""
    return one.last + 1 == other.first and one.rank == other.rank


def _first(run: StateBatch) -> int:
    return run.first


def _last(run: StateBatch) -> int:
    return run.last
