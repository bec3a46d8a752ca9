"""The delivery state machine of one share-partition.

It tracks the in-flight records, from the start offset to the last record ever delivered. It does no I/O: the caller
collects the state changes, persists them, and reports whether each write succeeded.

    AVAILABLE ──acquire──▶ ACQUIRED ──accept──▶ ACKNOWLEDGED
        ▲                      ├──reject, gap, or release after the last attempt──▶ ARCHIVED
        └─release, lock expiry─┘

In a group with a dead letter queue, a record that is rejected or has used its last attempt is ARCHIVING until the
caller has written it to the queue.

Invariants:
- An acknowledgement takes effect when it is persisted, and no other member can acquire the record until then. If the
  write fails, the member keeps the record until its lock expires.
- At most one write is in flight, so writes cannot be reordered. Changes made meanwhile go into the next write.
- An acknowledgement of a record below the start offset is confirmed only once that start offset is persisted, because
  the next leader could otherwise redeliver the record.
- A lock expiry takes effect immediately. It is persisted only so that the next leader knows about it. If that write
  fails, the expiry stays in effect and goes into the next write.
- The start offset never passes an ARCHIVING record, so the next leader repeats an unfinished write to the queue.
- The in-flight records are contiguous from `start` to `end`. Offsets in that range that are missing from the loaded
  state are treated as AVAILABLE, although they may have been delivered before.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.broker.share.in_flight_records import TERMINAL, RecordState, Run, Runs
from blumfeld.coordinator.share.batches import StateBatch
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.broker.share.limits import ShareGroupLimits

# The acknowledge types of the protocol.
GAP: Final = 0
ACCEPT: Final = 1
RELEASE: Final = 2
REJECT: Final = 3
RENEW: Final = 4

_STATE_BY_ACKNOWLEDGE_TYPE: Final = {
    GAP: RecordState.ARCHIVED,
    ACCEPT: RecordState.ACKNOWLEDGED,
    RELEASE: RecordState.AVAILABLE,
    REJECT: RecordState.ARCHIVED,
}


class StateUpdate:
    """The changes to a share-partition's state that are sent to the share coordinator in one write."""

    __slots__ = ("batches", "complete_count", "start_offset")

    def __init__(self, start_offset: int, complete_count: int, batches: list[StateBatch]) -> None:
        self.start_offset = start_offset
        self.complete_count = complete_count
        self.batches = batches


class Acknowledgement:
    """An acknowledgement of the offsets from `first` to `last`, with one type for all records or one per record."""

    __slots__ = ("first", "kinds", "last")

    def __init__(self, first: int, last: int, kinds: Sequence[int]) -> None:
        self.first = first
        self.last = last
        self.kinds = kinds

    def __repr__(self) -> str:
        return f"Acknowledgement({self.first}, {self.last}, {self.kinds})"


class DeadLetters(NamedTuple):
    """The ARCHIVING records from offset `first` to `last`, which share one delivery count and cause."""

    first: int
    last: int
    deliveries: int
    is_rejected: bool


class DeliveryState:
    """The state of the in-flight records of one share-partition.

    Args:
        start: The first offset whose delivery is not complete.
        saved: The state batches from the share coordinator, from `start` on.
    """

    def __init__(self, start: int, saved: Iterable[StateBatch] = ()) -> None:
        self.start = start
        self.end = start
        """The offset after the last in-flight record."""
        self.runs = Runs()
        self.next_lock_ms: int | None = None
        """The time of the next check for expired acquisition locks.

        It is at or before the earliest expiry.
        """
        self._waiting: list[StateBatch] = []
        """The acknowledgements to include in the next write to the share coordinator."""
        self._applied: list[StateBatch] = []
        """The expired locks and archived dead letters to include in the next write to the share coordinator.

        These changes have already taken effect.
        """
        self._writing: list[StateBatch] | None = None
        self._applied_writing: list[StateBatch] = []
        self._persisted_start = start
        """The last start offset that was persisted."""
        self._start_writing = start
        self._must_persist_start = False
        """True if an acknowledgement is waiting for the current start offset to be persisted."""
        for batch in saved:
            if batch.first > self.end:
                self.extend(batch.first - 1)
            if batch.last >= self.end:
                run = Run(
                    self.end, batch.last, RecordState.AVAILABLE, batch.deliveries, batch=(batch.first, batch.last)
                )
                run.set(RecordState(batch.state))
                self.runs.append(run)
                self.end = batch.last + 1
        self.advance()

    # Queries.

    @property
    def in_flight(self) -> int:
        """The number of offsets from the start offset to the last delivered record."""
        return self.end - self.start

    @property
    def locked(self) -> int:
        """The number of records that members have acquired."""
        return sum(len(run) for run in self.runs if run.state is RecordState.ACQUIRED)

    @property
    def complete_count(self) -> int:
        """The number of in-flight records that are acknowledged or archived."""
        return sum(len(run) for run in self.runs if run.is_complete)

    def next_offset(self, limits: ShareGroupLimits) -> int | None:
        """Return the offset at which the next share fetch should read the log.

        This is the first available in-flight record, or else the first new record. Return None if no record is
        available and the in-flight limit has been reached.
        """
        for run in self.runs:
            if run.state is RecordState.AVAILABLE:
                return run.first
        return self.end if self.in_flight < limits.max_in_flight else None

    # Acknowledgements.

    def acknowledge(
        self, member: str, acknowledgements: Iterable[Acknowledgement], limits: ShareGroupLimits, now_ms: int
    ) -> ErrorCode:
        """Apply a member's acknowledgements atomically.

        Return the error code, which is NONE on success. The resulting state changes are included in the next write (see
        `take_change`).
        """
        parts: list[tuple[int, int, int]] = []
        is_late = False
        for acknowledgement in acknowledgements:
            is_late = is_late or self._persisted_start < min(acknowledgement.last + 1, self.start)
            if acknowledgement.last < self.start:
                continue
            if not self.runs:
                return ErrorCode.INVALID_RECORD_STATE
            if acknowledgement.last >= self.end:
                return ErrorCode.INVALID_REQUEST
            for first, last, kind in _parts(acknowledgement):
                first = max(first, self.start)
                if first > last:
                    continue
                if kind == RENEW and not limits.may_renew:
                    return ErrorCode.INVALID_RECORD_STATE
                if parts and first <= parts[-1][1]:
                    return ErrorCode.INVALID_RECORD_STATE  # overlaps an earlier acknowledgement in this request
                for run in self.runs.overlapping(first, last):
                    if run.state is not RecordState.ACQUIRED or run.change is not None or run.member != member:
                        return ErrorCode.INVALID_RECORD_STATE
                parts.append((first, last, kind))
        for first, last, kind in parts:
            for run in self.runs.within(first, last):
                if run.state is not RecordState.ACQUIRED:
                    continue
                if kind == RENEW:
                    self._lock(run, now_ms + limits.lock_duration_ms)
                elif kind == REJECT and limits.has_dead_letter_queue:
                    run.is_rejected = True
                    self._begin_change(run, RecordState.ARCHIVING, limits)
                else:
                    self._begin_change(run, _STATE_BY_ACKNOWLEDGE_TYPE[kind], limits)
        if parts:
            self.runs.merge_adjacent(parts[0][0], parts[-1][1])
        self._must_persist_start = self._must_persist_start or is_late
        return ErrorCode.NONE

    def release(self, member: str, limits: ShareGroupLimits) -> None:
        """Release all records that a member has acquired, because the member has left."""
        for run in self.runs:
            if run.member == member and run.state is RecordState.ACQUIRED and run.change is None:
                self._begin_change(run, RecordState.AVAILABLE, limits)
        self.runs.merge_adjacent(self.start, self.end)

    def _begin_change(self, run: Run, state: RecordState, limits: ShareGroupLimits) -> None:
        run.change = _after_delivery(run, state, limits)
        self._waiting.append(StateBatch(run.first, run.last, run.change, run.deliveries))

    # Acquisition locks.

    def expire(self, limits: ShareGroupLimits, now_ms: int) -> bool:
        """Release the records whose locks have expired, and return whether there were any."""
        self.next_lock_ms, expired = None, False
        for run in self.runs:
            if run.state is not RecordState.ACQUIRED or run.change is not None:
                continue
            if run.locked_until_ms > now_ms:
                self._note_lock(run.locked_until_ms)
                continue
            expired = True
            state = _after_delivery(run, RecordState.AVAILABLE, limits)
            self._applied.append(StateBatch(run.first, run.last, state, run.deliveries))
            run.set(state)
        if expired:
            self.runs.merge_adjacent(self.start, self.end)
            self.advance()
        return expired

    def _lock(self, run: Run, until_ms: int) -> None:
        run.locked_until_ms = until_ms
        self._note_lock(until_ms)

    def _note_lock(self, until_ms: int) -> None:
        self.next_lock_ms = until_ms if self.next_lock_ms is None else min(self.next_lock_ms, until_ms)

    # The dead letter queue.

    def dead_letters(self, limits: ShareGroupLimits) -> list[DeadLetters]:
        """Return the records to write to the dead letter queue, in offset order.

        The cause is not persisted. As in Apache Kafka, a new leader infers it from the delivery count.
        """
        return [
            DeadLetters(run.first, run.last, run.deliveries, run.is_rejected or run.deliveries < limits.max_deliveries)
            for run in self.runs
            if run.state is RecordState.ARCHIVING
        ]

    def archive_dead_letters(self, letters: Iterable[DeadLetters], last_offset: int) -> None:
        """Archive the `letters` up to `last_offset`, after their write to the dead letter queue has ended."""
        for first, last, deliveries, _ in letters:
            if first > last_offset:
                break
            archived = StateBatch(first, min(last, last_offset), RecordState.ARCHIVED, deliveries)
            self._applied.append(archived)
            for run in self.runs.within(first, archived.last):
                assert run.state is RecordState.ARCHIVING
                run.set(RecordState.ARCHIVED)
        self.runs.merge_adjacent(self.start, self.end)
        self.advance()

    # Persistence.

    @property
    def has_changes(self) -> bool:
        """True if any state change is waiting to be written to the share coordinator."""
        return bool(self._waiting or self._applied or self._must_persist_start)

    @property
    def has_acknowledgements(self) -> bool:
        """True if acknowledgements are waiting to be written to the share coordinator."""
        return bool(self._waiting)

    def take_change(self) -> StateUpdate | None:
        """Return the state changes to write to the share coordinator, and mark the write as in flight.

        Return None if there are no changes or if another write is in flight.
        """
        if self._writing is not None or not self.has_changes:
            return None
        change = StateUpdate(self.start, self.complete_count, self._applied + self._waiting)
        self._writing, self._applied_writing = self._waiting, self._applied
        self._waiting, self._applied, self._must_persist_start = [], [], False
        self._start_writing = self.start
        return change

    def complete_write(self, limits: ShareGroupLimits, now_ms: int, *, succeeded: bool) -> None:
        """Handle the result of a write to the share coordinator.

        If the write succeeded, the acknowledgements in it take effect. If it failed, they are undone.
        """
        assert self._writing is not None
        saved, self._writing = self._writing, None
        if succeeded:
            self._persisted_start = self._start_writing
        else:
            self._applied = [batch for batch in self._applied_writing if batch.last >= self.start] + self._applied
        for batch in saved:
            if batch.last < self.start:
                continue
            for run in self.runs.within(max(batch.first, self.start), batch.last):
                assert run.change is not None
                if succeeded:
                    run.set(run.change)
                elif run.locked_until_ms > now_ms:
                    run.change, run.is_rejected = None, False
                    self._note_lock(run.locked_until_ms)
                else:
                    run.is_rejected = False
                    run.set(_after_delivery(run, RecordState.AVAILABLE, limits))
        self.runs.merge_adjacent(self.start, self.end)
        self.advance()

    # Changes in the log.

    def advance_to_log_start(self, log_start: int) -> None:
        """Move the start offset up to the log start offset, and drop the in-flight records below it.

        The start offset stops at the first record that has yet to reach the dead letter queue.
        """
        if log_start > self.start:
            for run in self.runs.overlapping(self.start, log_start - 1):
                if RecordState.ARCHIVING in (run.state, run.change):
                    log_start = run.first
                    break
            self.runs.drop_before(log_start)
            self.start = log_start
            self.end = max(self.end, log_start)
            self.advance()

    def archive_gap(self, first: int, last: int) -> None:
        """Archive the AVAILABLE records from offset `first` to `last`, because they are no longer in the log."""
        if first >= self.end and not self.runs:
            self.start = self.end = max(last + 1, self.end)
            return
        if last >= self.end:
            self.extend(last)
        for run in self.runs.within(max(first, self.start), last):
            if run.state is RecordState.AVAILABLE:
                run.set(RecordState.ARCHIVED)
        self.runs.merge_adjacent(first, last)
        self.advance()

    def extend(self, last: int) -> None:
        """Extend the in-flight range up to offset `last`. The added records are AVAILABLE and not yet delivered."""
        self.runs.append(Run(self.end, last, RecordState.AVAILABLE))
        self.end = last + 1

    def archive(self, first: int, last: int) -> None:
        """Mark the records in an offset range as archived, so that they are never delivered.

        This is used for aborted transactions. Records that are complete, ARCHIVING or being acknowledged are skipped.
        """
        for run in self.runs.within(max(first, self.start), last):
            if run.change is None and run.state in (RecordState.AVAILABLE, RecordState.ACQUIRED):
                run.set(RecordState.ARCHIVED)
        self.runs.merge_adjacent(first, last)

    def lock(self, run: Run, member: str, until_ms: int) -> None:
        """Acquire a range of records for a member and increment their delivery count."""
        run.state, run.member = RecordState.ACQUIRED, member
        run.deliveries += 1
        self._lock(run, until_ms)

    def advance(self) -> None:
        """Advance the start offset past the leading records whose delivery is complete."""
        for run in self.runs:
            if run.change is not None or run.state not in TERMINAL:
                self.start = max(run.first, self.start)
                break
        else:
            self.start = self.end
        self.runs.drop_before(self.start)


def _after_delivery(run: Run, state: RecordState, limits: ShareGroupLimits) -> RecordState:
    """Return the state of a record after a delivery attempt has ended.

    A record that is released after its last allowed attempt is archived, through the dead letter queue if there is one.
    """
    if state is not RecordState.AVAILABLE or run.deliveries < limits.max_deliveries:
        return state
    return RecordState.ARCHIVING if limits.has_dead_letter_queue else RecordState.ARCHIVED


def _parts(acknowledgement: Acknowledgement) -> list[tuple[int, int, int]]:
    """Split an acknowledgement into (first, last, type) ranges that each have a single type."""
    if len(acknowledgement.kinds) == 1:
        return [(acknowledgement.first, acknowledgement.last, acknowledgement.kinds[0])]
    parts, first = [], acknowledgement.first
    for kind, same in groupby(acknowledgement.kinds):
        count = sum(1 for _ in same)
        parts.append((first, first + count - 1, kind))
        first += count
    return parts
