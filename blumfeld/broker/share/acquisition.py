"""Select the records that a share fetch acquires: first redeliveries, then new records.

Record batches are normally not split, so a member may get more records than it requested. Only `record_limit` mode
(KIP-1206) enforces the limit strictly. Once records have used half of their delivery attempts, they are redelivered in
ever smaller groups, and individually on the last attempt. This isolates a poison record, so that its neighbours are not
archived with it.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import TYPE_CHECKING, Final

from blumfeld.broker.share.in_flight_records import RecordState, Run

if TYPE_CHECKING:
    from blumfeld.broker.share.delivery_state import DeliveryState
    from blumfeld.broker.share.limits import ShareGroupLimits

MIN_LIMIT_FOR_ISOLATION: Final = 3
"""The lowest delivery count limit at which a record is delivered alone on its last attempt."""


class AcquireRequest:
    """The parameters with which a share group member acquires records."""

    __slots__ = ("batch_size", "is_strict", "max_records", "member")

    def __init__(self, member: str, max_records: int, batch_size: int, is_strict: bool = False) -> None:
        self.member = member
        self.max_records = max_records
        self.batch_size = batch_size
        """The preferred number of records per acquired batch."""
        self.is_strict = is_strict
        """True if `max_records` must be enforced even within a log batch."""


class LogBatches:
    """The offset ranges of the record batches that were returned by reading the log from `offset`."""

    __slots__ = ("aborted", "batches", "offset")

    def __init__(
        self, offset: int, batches: Sequence[tuple[int, int]], aborted: Sequence[tuple[int, int]] = ()
    ) -> None:
        self.offset = offset
        self.batches = batches
        """The first and last offset of each batch. Never empty."""
        self.aborted = aborted
        """The first and last offset of each aborted batch, which `read_committed` groups must not receive."""


class Acquired:
    """A range of records that a member acquired, with its delivery count."""

    __slots__ = ("deliveries", "first", "last")

    def __init__(self, first: int, last: int, deliveries: int) -> None:
        self.first = first
        self.last = last
        self.deliveries = deliveries

    def __repr__(self) -> str:
        return f"Acquired({self.first}, {self.last}, {self.deliveries})"


def acquire(
    deliveries: DeliveryState, found: LogBatches, request: AcquireRequest, limits: ShareGroupLimits, now_ms: int
) -> list[Acquired]:
    """Acquire available records for a share group member, and return the acquired offset ranges.

    The result is empty if no record is available or the limit on in-flight records has been reached.
    """
    first, last = found.batches[0][0], found.batches[-1][1]
    if found.offset < first:
        deliveries.archive_gap(found.offset, first - 1)
    remaining = min(request.max_records, limits.max_in_flight - deliveries.in_flight)
    if remaining <= 0:
        last = min(last, deliveries.end - 1)
        remaining = min(request.max_records, last - found.offset + 1)
    if remaining <= 0 or last < deliveries.start:
        return []
    acquisition = _Acquisition(deliveries, found.batches, request, limits, now_ms, remaining)
    if deliveries.in_flight:
        acquisition.redeliver(max(first, deliveries.start), last)
    if acquisition.remaining > 0 and last >= deliveries.end:
        acquisition.acquire_new(deliveries.end, last)
    acquired = acquisition.acquired
    if found.aborted and acquired:
        for low, high in found.aborted:
            deliveries.archive(low, high)
        acquired = _without(acquired, found.aborted)
    if acquired:
        deliveries.runs.merge_adjacent(acquired[0].first, acquired[-1].last)
    deliveries.advance()
    return acquired


class _Acquisition:
    """The progress of acquiring records for one share fetch of one partition.

    `remaining` is the number of records that may still be acquired.
    """

    def __init__(
        self,
        deliveries: DeliveryState,
        batches: Sequence[tuple[int, int]],
        request: AcquireRequest,
        limits: ShareGroupLimits,
        now_ms: int,
        remaining: int,
    ) -> None:
        self.acquired: list[Acquired] = []
        self.remaining = remaining
        self._deliveries = deliveries
        self._batches = batches
        self._request = request
        self._limits = limits
        self._until_ms = now_ms + limits.lock_duration_ms

    def redeliver(self, first: int, last: int) -> None:
        """Acquire the available in-flight records in an offset range, so that they are delivered again.

        Records that were first delivered in one batch are acquired together. If the delivery of that batch has failed
        repeatedly, only some of its records are acquired.
        """
        known = [run for run in self._deliveries.runs.overlapping(first, last) if run.state is RecordState.AVAILABLE]
        for batch, batch_runs in groupby(known, lambda run: run.batch):
            runs = list(batch_runs)
            if self.remaining <= 0:
                return
            if batch is None:
                for run in runs:
                    if self.remaining > 0:
                        self.acquire_new(max(run.first, first), min(run.last, last))
            elif max(run.deliveries for run in runs) < self._limits.halving_from:
                self._take_all(runs, first, last)
            elif self.acquired:
                self.remaining = 0  # suspected poison records are delivered separately
            else:
                self._take_reduced(runs, first, last, batch[1] - batch[0] + 1)
                self.remaining = 0

    def acquire_new(self, first: int, last: int) -> None:
        """Acquire records that have never been delivered."""
        request, deliveries = self._request, self._deliveries
        end = last
        if self.remaining < last - first + 1:
            end = min(self._batch_end(first + self.remaining - 1), last)
        if end >= deliveries.end:
            deliveries.extend(end)
        if request.is_strict:
            for run in deliveries.runs.within(first, end):
                run.batch = (first, end)
            self._take(first, min(end, first + self.remaining - 1))
            return
        for part_first, part_last in self._parts(first, end):
            for run in deliveries.runs.within(part_first, part_last):
                run.batch = (part_first, part_last)
            self._take(part_first, part_last)

    def _batch_end(self, offset: int) -> int:
        """Return the last offset of the log batch that contains `offset`.

        If there is no such batch, return `offset` itself.
        """
        for base, last in self._batches:
            if offset <= last:
                return last if base <= offset else offset
        return offset

    def _parts(self, first: int, last: int) -> list[tuple[int, int]]:
        """Split an offset range at record batch boundaries into parts of about `batch_size` records."""
        parts: list[tuple[int, int]] = []
        if last - first + 1 > self._request.batch_size:
            for base, _ in self._batches:
                if base > last:
                    break
                if base - first >= self._request.batch_size:
                    parts.append((first, base - 1))
                    first = base
        parts.append((first, last))
        return parts

    def _take_all(self, runs: Iterable[Run], first: int, last: int) -> None:
        for run in runs:
            low, high = max(run.first, first), min(run.last, last)
            if self._request.is_strict:
                high = min(high, low + self.remaining - 1)
            if low <= high:
                self._take(low, high)

    def _take_reduced(self, runs: Iterable[Run], first: int, last: int, size: int) -> None:
        """Acquire only part of a batch whose delivery has failed repeatedly, to isolate a poison record.

        `size` is the number of records in the batch. The number of records acquired is halved with each further
        delivery attempt, and a record is acquired alone on its last attempt.
        """
        limits = self._limits
        limit: int | None = None
        taken = 0
        for run in runs:
            low, high = max(run.first, first), min(run.last, last)
            is_last_time = (
                limits.max_deliveries >= MIN_LIMIT_FOR_ISOLATION and run.deliveries == limits.max_deliveries - 1
            )
            if is_last_time and taken:
                return
            if run.deliveries >= limits.halving_from and limit is None:
                limit = max(1, size >> (run.deliveries - limits.halving_from + 1))
            if is_last_time:
                high = low
            if limit is not None:
                high = min(high, low + limit - taken - 1)
            if self._request.is_strict:
                high = min(high, low + self.remaining - 1)
            if low <= high:
                self._take(low, high)
                taken += high - low + 1
            if is_last_time or taken == limit or self.remaining <= 0:
                return

    def _take(self, first: int, last: int) -> None:
        for run in self._deliveries.runs.within(first, last):
            self._deliveries.lock(run, self._request.member, self._until_ms)
            before = self.acquired[-1] if self.acquired else None
            if before is not None and before.last + 1 == run.first and self._belong_together(before, run):
                before.last = run.last
            else:
                self.acquired.append(Acquired(run.first, run.last, run.deliveries))
        self.remaining -= last - first + 1

    def _belong_together(self, before: Acquired, run: Run) -> bool:
        return before.deliveries == run.deliveries and run.batch is not None and run.batch[0] <= before.first


def _without(acquired: Iterable[Acquired], aborted: Sequence[tuple[int, int]]) -> list[Acquired]:
    """Return the acquired offset ranges, without the offsets that belong to aborted transactions."""
    kept: list[Acquired] = []
    for part in acquired:
        first = part.first
        for low, high in aborted:
            if high < first or low > part.last:
                continue
            if low > first:
                kept.append(Acquired(first, low - 1, part.deliveries))
            first = high + 1
        if first <= part.last:
            kept.append(Acquired(first, part.last, part.deliveries))
    return kept
