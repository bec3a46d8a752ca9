"""Records in flight, in runs that share one state.

Owns the order of the runs, their splitting and joining. Knows nothing of why a state changes.

Invariant: the runs lie one behind the other, without gaps, and neighbours differ.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from enum import IntEnum
from typing import Final


class RecordState(IntEnum):
    """Numbers as in the log of share states; there, a record is never acquired."""

    AVAILABLE = 0
    ACQUIRED = 1
    ACKNOWLEDGED = 2
    ARCHIVED = 4


TERMINAL: Final = frozenset({RecordState.ACKNOWLEDGED, RecordState.ARCHIVED})
NOBODY: Final = ""


class Run:
    """Records from `first` to `last`."""

    __slots__ = ("batch", "change", "deliveries", "first", "last", "locked_until_ms", "member", "state")

    def __init__(
        self,
        first: int,
        last: int,
        state: RecordState,
        deliveries: int = 0,
        *,
        member: str = NOBODY,
        locked_until_ms: int = 0,
        change: RecordState | None = None,
        batch: tuple[int, int] | None = None,
    ) -> None:
        self.first = first
        self.last = last
        self.state = state
        self.deliveries = deliveries
        self.member = member
        self.locked_until_ms = locked_until_ms
        self.change = change
        """What an acquired record becomes once that is written."""
        self.batch = batch
        """First and last record of those that were delivered together at first; None: never delivered."""

    def __repr__(self) -> str:
        change = "" if self.change is None else f" → {self.change.name}"
        return f"Run({self.first}…{self.last} {self.state.name}{change}, {self.deliveries}, {self.member!r})"

    def __len__(self) -> int:
        return self.last - self.first + 1

    @property
    def is_complete(self) -> bool:
        """Whether nobody will get these records again, if what is being written gets there."""
        return (self.state if self.change is None else self.change) in TERMINAL

    def set(self, state: RecordState) -> None:
        """It is nobody's, in that state; of what is done with nothing else matters."""
        self.state = state
        self.member, self.locked_until_ms, self.change = NOBODY, 0, None
        if state in TERMINAL:
            self.deliveries, self.batch = 0, None

    def tail(self, first: int) -> Run:
        """The same from `first` on."""
        return Run(
            first,
            self.last,
            self.state,
            self.deliveries,
            member=self.member,
            locked_until_ms=self.locked_until_ms,
            change=self.change,
            batch=self.batch,
        )

    def is_like(self, other: Run) -> bool:
        """Whether both may be one run."""
        return (
            self.state is other.state
            and self.deliveries == other.deliveries
            and self.member == other.member
            and self.locked_until_ms == other.locked_until_ms
            and self.change is other.change
            and self.batch == other.batch
        )


class Runs:
    """All runs of a partition in a group. Offsets that are asked for need not be there."""

    __slots__ = ("_near", "_runs")

    def __init__(self) -> None:
        self._runs: list[Run] = []
        self._near = 0
        """Where the last offset was found: the next one is often close behind it."""

    def __iter__(self) -> Iterator[Run]:
        return iter(self._runs)

    def __len__(self) -> int:
        return len(self._runs)

    @property
    def first(self) -> Run | None:
        return self._runs[0] if self._runs else None

    def append(self, run: Run) -> None:
        """Put a run behind the others."""
        assert not self._runs or self._runs[-1].last + 1 == run.first
        if self._runs and self._runs[-1].is_like(run):
            self._runs[-1].last = run.last
        else:
            self._runs.append(run)

    def within(self, first: int, last: int) -> list[Run]:
        """The runs of exactly these records, to be changed; `tidy` is due afterwards."""
        low = self._boundary(first)
        return self._runs[low : self._boundary(last + 1)]

    def around(self, first: int, last: int) -> Iterator[Run]:
        """The runs that have any of these records, as they are."""
        runs = self._runs
        for index in range(self._find(first), len(runs)):
            if runs[index].first > last:
                break
            yield runs[index]

    def tidy(self, first: int, last: int) -> None:
        """Join what has become alike from `first` to `last`, and there with its neighbours."""
        runs = self._runs
        low = max(bisect_left(runs, first, key=_last) - 1, 0)
        high = min(bisect_left(runs, last, key=_last) + 2, len(runs))
        joined = runs[low : low + 1]
        for run in runs[low + 1 : high]:
            if joined[-1].is_like(run):
                joined[-1].last = run.last
            else:
                joined.append(run)
        if len(joined) < high - low:
            runs[low:high] = joined

    def drop_before(self, offset: int) -> None:
        """Forget all records below `offset`."""
        del self._runs[: self._boundary(offset)]

    def _find(self, offset: int) -> int:
        """The index of the first run that does not end before `offset`."""
        runs, near = self._runs, self._near
        for index in range(near, min(near + 3, len(runs))):
            run = runs[index]
            if run.first <= offset <= run.last:
                self._near = index
                return index
        self._near = index = bisect_left(runs, offset, key=_last)
        return index

    def _boundary(self, offset: int) -> int:
        """The index of the run that begins at `offset`, or would."""
        runs = self._runs
        index = self._find(offset)
        if index == len(runs) or runs[index].first >= offset:
            return index
        runs.insert(index + 1, runs[index].tail(offset))
        runs[index].last = offset - 1
        return index + 1


def _last(run: Run) -> int:
    return run.last
