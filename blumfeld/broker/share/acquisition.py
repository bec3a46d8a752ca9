"""Which records a fetch gets: those that are available again, and then new ones. Pure.

Owns how many: batches of the log are not cut as a rule, so that a member may get some more than it asked for; only with
the mode record_limit (KIP-1206) it never does. Records that were delivered in vain half of the allowed times come in
smaller and smaller parts, and the last time one by one: so it is found out which of them is bad, and the others are
not given up with it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.broker.share.in_flight_records import RecordState, Run

if TYPE_CHECKING:
    from blumfeld.broker.share.delivery_state import Deliveries
    from blumfeld.broker.share.limits import Limits

FEWEST_TO_SINGLE_OUT: Final = 3
"""Only where so many deliveries are allowed the last one is of a single record."""


class Wanted(NamedTuple):
    """What a member asks for."""

    member: str
    max_records: int
    batch_size: int
    """How many records are best acknowledged together."""
    is_strict: bool = False
    """`max_records` is a limit also within a batch of the log."""


class Found(NamedTuple):
    """What the log has from the offset on that was read."""

    offset: int
    batches: Sequence[tuple[int, int]]
    """First and last offset of each batch of the log; not empty."""
    aborted: Sequence[tuple[int, int]] = ()
    """The same of those that readers of committed records must not see."""


class Acquired(NamedTuple):
    """Records that are the member's now."""

    first: int
    last: int
    deliveries: int


def acquire(deliveries: Deliveries, found: Found, wanted: Wanted, limits: Limits, now_ms: int) -> list[Acquired]:
    """Give records to a member; none where others have them all, or where they were aborted."""
    first, last = found.batches[0][0], found.batches[-1][1]
    if found.offset < first:
        deliveries.note_gap(found.offset, first - 1)
    room = min(wanted.max_records, limits.max_in_flight - deliveries.in_flight)
    if room <= 0:
        last = min(last, deliveries.end - 1)
        room = min(wanted.max_records, last - found.offset + 1)
    if room <= 0 or last < deliveries.start:
        return []
    work = _Acquiring(deliveries, found.batches, wanted, limits, now_ms, room)
    work.again(max(first, deliveries.start), last)
    if work.room > 0 and last >= deliveries.end:
        work.anew(deliveries.end, last)
    acquired = work.acquired
    if found.aborted and acquired:
        for aborted in found.aborted:
            deliveries.archive(*aborted)
        acquired = list(_without(acquired, found.aborted))
    if acquired:
        deliveries.runs.tidy(acquired[0].first, acquired[-1].last)
    deliveries.advance()
    return acquired


class _Acquiring:
    """One fetch: `room` is how many records it may still get."""

    def __init__(
        self,
        deliveries: Deliveries,
        batches: Sequence[tuple[int, int]],
        wanted: Wanted,
        limits: Limits,
        now_ms: int,
        room: int,
    ) -> None:
        self.acquired: list[Acquired] = []
        self.room = room
        self._deliveries = deliveries
        self._batches = batches
        self._wanted = wanted
        self._limits = limits
        self._until_ms = now_ms + limits.lock_duration_ms

    def again(self, first: int, last: int) -> None:
        """Records that were delivered before, in the batches in which they were."""
        known = [run for run in self._deliveries.runs.around(first, last) if run.state is RecordState.AVAILABLE]
        for batch, together in groupby(known, lambda run: run.batch):
            runs = list(together)
            if self.room <= 0:
                return
            if batch is None:
                for run in runs:
                    if self.room > 0:
                        self.anew(max(run.first, first), min(run.last, last))
            elif max(run.deliveries for run in runs) < self._limits.halving_from:
                self._take_all(runs, first, last)
            elif self.acquired:
                self.room = 0  # bad ones come alone
            else:
                self._take_some(runs, first, last, batch[1] - batch[0] + 1)
                self.room = 0

    def anew(self, first: int, last: int) -> None:
        """Records that nobody had before."""
        wanted, deliveries = self._wanted, self._deliveries
        end = last
        if self.room < last - first + 1:
            end = min(self._batch_end(first + self.room - 1), last)
        if end >= deliveries.end:
            deliveries.extend(end)
        if wanted.is_strict:
            for run in deliveries.runs.within(first, end):
                run.batch = (first, end)
            self._take(first, min(end, first + self.room - 1))
            return
        for part_first, part_last in self._parts(first, end):
            for run in deliveries.runs.within(part_first, part_last):
                run.batch = (part_first, part_last)
            self._take(part_first, part_last)

    def _batch_end(self, offset: int) -> int:
        """The end of the log's batch with that offset; the offset where it is in none."""
        for base, last in self._batches:
            if offset <= last:
                return last if base <= offset else offset
        return offset

    def _parts(self, first: int, last: int) -> Iterable[tuple[int, int]]:
        """Cut where a batch of the log begins, once there are as many as are best acknowledged together."""
        if last - first + 1 > self._wanted.batch_size:
            for base, _ in self._batches:
                if base > last:
                    break
                if base - first >= self._wanted.batch_size:
                    yield first, base - 1
                    first = base
        yield first, last

    def _take_all(self, runs: Iterable[Run], first: int, last: int) -> None:
        for run in runs:
            low, high = max(run.first, first), min(run.last, last)
            if self._wanted.is_strict:
                high = min(high, low + self.room - 1)
            if low <= high:
                self._take(low, high)

    def _take_some(self, runs: Iterable[Run], first: int, last: int, size: int) -> None:
        """A half, a quarter, … of a batch of `size` records, or one record before it is given up."""
        limits = self._limits
        most: int | None = None
        taken = 0
        for run in runs:
            low, high = max(run.first, first), min(run.last, last)
            is_last_time = limits.max_deliveries >= FEWEST_TO_SINGLE_OUT and run.deliveries == limits.max_deliveries - 1
            if is_last_time and taken:
                return
            if run.deliveries >= limits.halving_from and most is None:
                most = max(1, size >> (run.deliveries - limits.halving_from + 1))
            if is_last_time:
                high = low
            if most is not None:
                high = min(high, low + most - taken - 1)
            if self._wanted.is_strict:
                high = min(high, low + self.room - 1)
            if low <= high:
                self._take(low, high)
                taken += high - low + 1
            if is_last_time or taken == most or self.room <= 0:
                return

    def _take(self, first: int, last: int) -> None:
        for run in self._deliveries.runs.within(first, last):
            self._deliveries.lock(run, self._wanted.member, self._until_ms)
            before = self.acquired[-1] if self.acquired else None
            if before is not None and before.last + 1 == run.first and self._belong_together(before, run):
                self.acquired[-1] = before._replace(last=run.last)
            else:
                self.acquired.append(Acquired(run.first, run.last, run.deliveries))
        self.room -= last - first + 1

    def _belong_together(self, before: Acquired, run: Run) -> bool:
        return before.deliveries == run.deliveries and run.batch is not None and run.batch[0] <= before.first


def _without(acquired: Iterable[Acquired], aborted: Sequence[tuple[int, int]]) -> Iterable[Acquired]:
    """What is left of them."""
    for part in acquired:
        first = part.first
        for low, high in aborted:
            if high < first or low > part.last:
                continue
            if low > first:
                yield part._replace(first=first, last=low - 1)
            first = high + 1
        if first <= part.last:
            yield part._replace(first=first)
