"""Select the records that a share fetch acquires: first redeliveries, then new records.

Log batches are normally not split, so a member may get more records than it requested, except in `record_limit` mode
(KIP-1206). Once records have used half of their delivery attempts, they are redelivered in ever smaller groups, and
individually on the last attempt. This isolates a poison record, so that its neighbours are not archived with it.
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
"""The lowest delivery count limit for which the last attempt delivers records individually."""


class Wanted(NamedTuple):
    """The parameters of a member's request to acquire records."""

    member: str
    max_records: int
    batch_size: int
    """The preferred number of records per acquired batch."""
    is_strict: bool = False
    """True if `max_records` must be enforced even within a log batch."""


class Found(NamedTuple):
    """The offset ranges of the log batches that were read from `offset`."""

    offset: int
    batches: Sequence[tuple[int, int]]
    """The first and last offset of each batch. Never empty."""
    aborted: Sequence[tuple[int, int]] = ()
    """The first and last offset of each aborted batch, which `read_committed` groups must not receive."""


class Acquired(NamedTuple):
    """A range of records that a member acquired, with its delivery count."""

    first: int
    last: int
    deliveries: int


def acquire(deliveries: Deliveries, found: Found, wanted: Wanted, limits: Limits, now_ms: int) -> list[Acquired]:
    """Acquire records for a member. The result is empty if all records are held by others or were aborted."""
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
    """The state of one acquisition. `remaining` is the number of records that it may still acquire."""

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
        """Acquire the available in-flight records, grouped by the batches of their first delivery."""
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
                self.room = 0  # suspected poison records are delivered separately
            else:
                self._take_some(runs, first, last, batch[1] - batch[0] + 1)
                self.room = 0

    def anew(self, first: int, last: int) -> None:
        """Acquire records that have never been delivered."""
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
        """Return the last offset of the log batch that contains `offset`, or `offset` if no batch does."""
        for base, last in self._batches:
            if offset <= last:
                return last if base <= offset else offset
        return offset

    def _parts(self, first: int, last: int) -> Iterable[tuple[int, int]]:
        """Split a range at log batch boundaries into parts of about `batch_size` records."""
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
        """Acquire a half, a quarter and so on of a batch of `size` records, or one record on its last attempt."""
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
    """Yield the acquired ranges with the aborted ranges removed."""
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
