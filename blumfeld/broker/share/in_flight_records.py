"""The in-flight records of a share-partition, stored as runs: offset ranges whose records share one state.

Invariant: the runs are ordered and contiguous, and no two adjacent runs are equal apart from their offsets.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from enum import IntEnum
from typing import Final


class RecordState(IntEnum):
    """A record's delivery state in a share group.

    The numeric values are those stored in the `__share_group_state` topic. ACQUIRED is never persisted.
    """

    AVAILABLE = 0
    ACQUIRED = 1
    ACKNOWLEDGED = 2
    ARCHIVING = 3
    """The record is never delivered again, and is archived once it has been written to the dead letter queue."""
    ARCHIVED = 4


TERMINAL: Final = frozenset({RecordState.ACKNOWLEDGED, RecordState.ARCHIVED})
NO_MEMBER: Final = ""


class Run:
    """The records from offset `first` to `last`, which all have the same state."""

    __slots__ = ("batch", "change", "deliveries", "first", "is_rejected", "last", "locked_until_ms", "member", "state")

    def __init__(
        self,
        first: int,
        last: int,
        state: RecordState,
        deliveries: int = 0,
        *,
        member: str = NO_MEMBER,
        locked_until_ms: int = 0,
        change: RecordState | None = None,
        batch: tuple[int, int] | None = None,
        is_rejected: bool = False,
    ) -> None:
        self.first = first
        self.last = last
        self.state = state
        self.deliveries = deliveries
        self.member = member
        self.locked_until_ms = locked_until_ms
        self.change = change
        """The state that acquired records get once their acknowledgement is persisted."""
        self.batch = batch
        """The offset range of the batch in which the records were first delivered.

        It is None until the first delivery.
        """
        self.is_rejected = is_rejected
        """True if a rejection is the reason why the records are or will be ARCHIVING. This is not persisted."""

    def __repr__(self) -> str:
        change = "" if self.change is None else f" → {self.change.name}"
        return f"Run({self.first}…{self.last} {self.state.name}{change}, {self.deliveries}, {self.member!r})"

    def __len__(self) -> int:
        return self.last - self.first + 1

    @property
    def is_complete(self) -> bool:
        """True if the records are acknowledged or archived, assuming that a pending write succeeds."""
        return (self.state if self.change is None else self.change) in TERMINAL

    def set(self, state: RecordState) -> None:
        """Set the state of the records and clear their acquisition lock.

        Setting a terminal state (ACKNOWLEDGED or ARCHIVED) also clears the delivery count and `batch`, the offset range
        of the batch in which the records were first delivered.
        """
        self.state = state
        self.member, self.locked_until_ms, self.change = NO_MEMBER, 0, None
        self.is_rejected = self.is_rejected and state is RecordState.ARCHIVING
        if state in TERMINAL:
            self.deliveries, self.batch = 0, None

    def tail(self, first: int) -> Run:
        """Return a copy of the part of this record range from offset `first` to its end."""
        return Run(
            first,
            self.last,
            self.state,
            self.deliveries,
            member=self.member,
            locked_until_ms=self.locked_until_ms,
            change=self.change,
            batch=self.batch,
            is_rejected=self.is_rejected,
        )

    def can_merge(self, other: Run) -> bool:
        """Return whether two record ranges are equal apart from their offsets."""
        return (
            self.state is other.state
            and self.deliveries == other.deliveries
            and self.member == other.member
            and self.locked_until_ms == other.locked_until_ms
            and self.change is other.change
            and self.batch == other.batch
            and self.is_rejected == other.is_rejected
        )


class Runs:
    """The in-flight records of one share-partition, as an ordered list of offset ranges.

    All records within a range share one state. The methods also accept offsets that lie outside these ranges.
    """

    __slots__ = ("_near", "_runs")

    def __init__(self) -> None:
        self._runs: list[Run] = []
        self._near = 0
        """The index of the record range found last. The next lookup is often for the range after it."""

    def __iter__(self) -> Iterator[Run]:
        return iter(self._runs)

    def __len__(self) -> int:
        return len(self._runs)

    @property
    def first(self) -> Run | None:
        return self._runs[0] if self._runs else None

    def append(self, run: Run) -> None:
        """Append a record range, merging it with the last range if both have the same state."""
        assert not self._runs or self._runs[-1].last + 1 == run.first
        if self._runs and self._runs[-1].can_merge(run):
            self._runs[-1].last = run.last
        else:
            self._runs.append(run)

    def within(self, first: int, last: int) -> list[Run]:
        """Return the record ranges from offset `first` to `last`, splitting those that cross either boundary.

        The caller must call `merge_adjacent` afterwards.
        """
        low = self._boundary(first)
        return self._runs[low : self._boundary(last + 1)]

    def overlapping(self, first: int, last: int) -> list[Run]:
        """Return the record ranges that overlap the given offsets, without splitting them."""
        runs = self._runs
        low = high = self._find(first)
        while high < len(runs) and runs[high].first <= last:
            high += 1
        return runs[low:high]

    def merge_adjacent(self, first: int, last: int) -> None:
        """Merge adjacent record ranges that have the same state.

        Only the ranges from offset `first` to `last`, plus one neighboring range on each side, are considered.
        """
        runs = self._runs
        low = max(bisect_left(runs, first, key=_last) - 1, 0)
        high = min(bisect_left(runs, last, key=_last) + 2, len(runs))
        joined = runs[low : low + 1]
        for run in runs[low + 1 : high]:
            if joined[-1].can_merge(run):
                joined[-1].last = run.last
            else:
                joined.append(run)
        if len(joined) < high - low:
            runs[low:high] = joined

    def drop_before(self, offset: int) -> None:
        """Remove all records below `offset`."""
        del self._runs[: self._boundary(offset)]

    def _find(self, offset: int) -> int:
        """Return the index of the first record range that ends at or after `offset`."""
        runs, near = self._runs, self._near
        for index in range(near, min(near + 3, len(runs))):
            run = runs[index]
            if run.first <= offset <= run.last:
                self._near = index
                return index
        self._near = index = bisect_left(runs, offset, key=_last)
        return index

    def _boundary(self, offset: int) -> int:
        """Return the index of the first record range that starts at or after `offset`.

        A range that contains `offset` is split there if necessary.
        """
        runs = self._runs
        index = self._find(offset)
        if index == len(runs) or runs[index].first >= offset:
            return index
        runs.insert(index + 1, runs[index].tail(offset))
        runs[index].last = offset - 1
        return index + 1


def _last(run: Run) -> int:
    return run.last
