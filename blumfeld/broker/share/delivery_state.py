"""One partition in one share group: which record is whose, and what became of it. Pure.

Owns the records in flight, from the first that is not done with to the last that was ever delivered. Must never know
logs, connections or the share coordinator: it says what is to be written, and is told whether it was.

    AVAILABLE ──acquired──▶ ACQUIRED ──accepted──▶ ACKNOWLEDGED
        ▲                      ├──rejected, a gap, or released after the last delivery──▶ ARCHIVED
        └─released, lock over──┘

Invariants
- What a member says of a record takes effect when it is written; until then the record is nobody else's. Where it
  cannot be written the member has the record as before, for as long as its lock holds.
- One write is under way at a time, so that none can overtake another; what comes meanwhile goes with the next.
- Who speaks of a record below the start is confirmed when that start is written: another leader's log may have it yet.
- A lock that runs out takes effect at once; its write is for the next leader to know, and may fail.
- The records lie one behind the other from `start` to `end`. What the state did not speak of when this leader began
  may have been delivered, and is available.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.broker.share.in_flight_records import TERMINAL, RecordState, Run, Runs
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.broker.share.limits import Limits

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
"""What a member says of a record."""
_BECOMES: Final = {
    GAP: RecordState.ARCHIVED,
    ACCEPT: RecordState.ACKNOWLEDGED,
    RELEASE: RecordState.AVAILABLE,
    REJECT: RecordState.ARCHIVED,
}


class Saved(NamedTuple):
    """Records in one state, as they are written."""

    first: int
    last: int
    state: int
    deliveries: int


class Change(NamedTuple):
    """What is to be written now."""

    start_offset: int
    complete_count: int
    batches: list[Saved]


class Word(NamedTuple):
    """What a member says of the records from `first` to `last`: one kind for all, or one for each."""

    first: int
    last: int
    kinds: Sequence[int]


class Deliveries:
    """The machine.

    Args:
        start: the first record that is not done with.
        saved: what the share coordinator has of records from there on.
    """

    def __init__(self, start: int, saved: Iterable[Saved] = ()) -> None:
        self.start = start
        self.end = start
        """The first record that was never delivered."""
        self.runs = Runs()
        self.next_lock_ms: int | None = None
        """When to look for locks that have run out: not later than the first of them does."""
        self._waiting: list[Saved] = []
        """What is to be written next."""
        self._expired: list[Saved] = []
        """The same of records whose change has taken effect."""
        self._under_way: list[Saved] | None = None
        self._expired_under_way: list[Saved] = []
        self._kept_start = start
        """The start that the next leader is sure to know."""
        self._start_under_way = start
        self._owes_start = False
        """Somebody spoke of records that are done with here, and maybe not for the next leader."""
        for first, last, state, deliveries in saved:
            if first > self.end:
                self.extend(first - 1)
            if last >= self.end:
                run = Run(self.end, last, RecordState.AVAILABLE, deliveries, batch=(first, last))
                run.set(RecordState(state))
                self.runs.append(run)
                self.end = last + 1
        self.advance()

    # --- what there is ---------------------------------------------------------------------------------------------

    @property
    def in_flight(self) -> int:
        """How many records lie between the first that is not done with and the last that was delivered."""
        return self.end - self.start

    @property
    def locked(self) -> int:
        """How many records are members'."""
        return sum(len(run) for run in self.runs if run.state is RecordState.ACQUIRED)

    @property
    def complete_count(self) -> int:
        """How many records in flight nobody will get again."""
        return sum(len(run) for run in self.runs if run.is_complete)

    def next_offset(self, limits: Limits) -> int | None:
        """Where to read for the next member; None where no more may be in flight."""
        for run in self.runs:
            if run.state is RecordState.AVAILABLE:
                return run.first
        return self.end if self.in_flight < limits.max_in_flight else None

    # --- what members say ------------------------------------------------------------------------------------------

    def acknowledge(self, member: str, words: Iterable[Word], limits: Limits, now_ms: int) -> ErrorCode:
        """Take all of it or nothing. NONE: what is to be written waits for `take_change`."""
        parts: list[tuple[int, int, int]] = []
        is_late = False
        for word in words:
            is_late = is_late or self._kept_start < min(word.last + 1, self.start)
            if word.last < self.start:
                continue
            if not self.runs:
                return ErrorCode.INVALID_RECORD_STATE
            if word.last >= self.end:
                return ErrorCode.INVALID_REQUEST
            for first, last, kind in _parts(word):
                first = max(first, self.start)
                if first > last:
                    continue
                if kind == RENEW and not limits.may_renew:
                    return ErrorCode.INVALID_RECORD_STATE
                if parts and first <= parts[-1][1]:
                    return ErrorCode.INVALID_RECORD_STATE  # it was spoken of already
                for run in self.runs.around(first, last):
                    if run.state is not RecordState.ACQUIRED or run.change is not None or run.member != member:
                        return ErrorCode.INVALID_RECORD_STATE
                parts.append((first, last, kind))
        for first, last, kind in parts:
            for run in self.runs.within(first, last):
                if run.state is not RecordState.ACQUIRED:
                    continue
                if kind == RENEW:
                    self._lock(run, now_ms + limits.lock_duration_ms)
                else:
                    self._begin_change(run, _BECOMES[kind], limits)
        if parts:
            self.runs.tidy(parts[0][0], parts[-1][1])
        self._owes_start = self._owes_start or is_late
        return ErrorCode.NONE

    def release(self, member: str, limits: Limits) -> None:
        """A member is gone: what it has is available again."""
        for run in self.runs:
            if run.member == member and run.state is RecordState.ACQUIRED and run.change is None:
                self._begin_change(run, RecordState.AVAILABLE, limits)
        self.runs.tidy(self.start, self.end)

    def _begin_change(self, run: Run, state: RecordState, limits: Limits) -> None:
        run.change = _after_delivery(run, state, limits)
        self._waiting.append(Saved(run.first, run.last, run.change, run.deliveries))

    # --- locks -----------------------------------------------------------------------------------------------------

    def expire(self, limits: Limits, now_ms: int) -> bool:
        """Take records from members whose time is up; whether there were any."""
        self.next_lock_ms, expired = None, False
        for run in self.runs:
            if run.state is not RecordState.ACQUIRED or run.change is not None:
                continue
            if run.locked_until_ms > now_ms:
                self._note_lock(run.locked_until_ms)
                continue
            expired = True
            state = _after_delivery(run, RecordState.AVAILABLE, limits)
            self._expired.append(Saved(run.first, run.last, state, run.deliveries))
            run.set(state)
        if expired:
            self.runs.tidy(self.start, self.end)
            self.advance()
        return expired

    def _lock(self, run: Run, until_ms: int) -> None:
        run.locked_until_ms = until_ms
        self._note_lock(until_ms)

    def _note_lock(self, until_ms: int) -> None:
        self.next_lock_ms = until_ms if self.next_lock_ms is None else min(self.next_lock_ms, until_ms)

    # --- writing ---------------------------------------------------------------------------------------------------

    @property
    def has_changes(self) -> bool:
        """Whether something waits to be written."""
        return bool(self._waiting or self._expired or self._owes_start)

    @property
    def has_words(self) -> bool:
        """Whether something waits that takes effect only when it is written."""
        return bool(self._waiting)

    def take_change(self) -> Change | None:
        """What is to be written, if there is anything and no other write is under way."""
        if self._under_way is not None or not self.has_changes:
            return None
        change = Change(self.start, self.complete_count, self._expired + self._waiting)
        self._under_way, self._expired_under_way = self._waiting, self._expired
        self._waiting, self._expired, self._owes_start = [], [], False
        self._start_under_way = self.start
        return change

    def written(self, limits: Limits, now_ms: int, *, succeeded: bool) -> None:
        """The change that was taken is kept now, or could not be."""
        assert self._under_way is not None
        saved, self._under_way = self._under_way, None
        if succeeded:
            self._kept_start = self._start_under_way
        else:
            self._expired = [batch for batch in self._expired_under_way if batch.last >= self.start] + self._expired
        for batch in saved:
            if batch.last < self.start:
                continue
            for run in self.runs.within(max(batch.first, self.start), batch.last):
                assert run.change is not None
                if succeeded:
                    run.set(run.change)
                elif run.locked_until_ms > now_ms:
                    run.change = None
                    self._note_lock(run.locked_until_ms)
                else:
                    run.set(_after_delivery(run, RecordState.AVAILABLE, limits))
        self.runs.tidy(self.start, self.end)
        self.advance()

    # --- the log ---------------------------------------------------------------------------------------------------

    def begin_at(self, log_start: int) -> None:
        """The log begins there now: what lay before it is gone."""
        if log_start > self.start:
            self.runs.drop_before(log_start)
            self.start = log_start
            self.end = max(self.end, log_start)
            self.advance()

    def note_gap(self, first: int, last: int) -> None:
        """There are no such records any more, as far as nobody has them."""
        if first >= self.end and not self.runs:
            self.start = self.end = max(last + 1, self.end)
            return
        if last >= self.end:
            self.extend(last)
        for run in self.runs.within(max(first, self.start), last):
            if run.state is RecordState.AVAILABLE:
                run.set(RecordState.ARCHIVED)
        self.runs.tidy(first, last)
        self.advance()

    def extend(self, last: int) -> None:
        """Look after the records up to `last`, too; they are available, and were not delivered yet."""
        self.runs.append(Run(self.end, last, RecordState.AVAILABLE))
        self.end = last + 1

    def archive(self, first: int, last: int) -> None:
        """Nobody is to have these records: their transaction was aborted."""
        for run in self.runs.within(max(first, self.start), last):
            if run.change is None and run.state not in TERMINAL:
                run.set(RecordState.ARCHIVED)
        self.runs.tidy(first, last)

    def lock(self, run: Run, member: str, until_ms: int) -> None:
        """One more delivery."""
        run.state, run.member = RecordState.ACQUIRED, member
        run.deliveries += 1
        self._lock(run, until_ms)

    def advance(self) -> None:
        """Let go of the first records that are done with."""
        for run in self.runs:
            if run.change is not None or run.state not in TERMINAL:
                self.start = max(run.first, self.start)
                break
        else:
            self.start = self.end
        self.runs.drop_before(self.start)


def _after_delivery(run: Run, state: RecordState, limits: Limits) -> RecordState:
    """What is released after its last delivery is given up."""
    given_up = state is RecordState.AVAILABLE and run.deliveries >= limits.max_deliveries
    return RecordState.ARCHIVED if given_up else state


def _parts(word: Word) -> Iterable[tuple[int, int, int]]:
    """(first, last, kind) of the records about which a member says the same."""
    if len(word.kinds) == 1:
        return [(word.first, word.last, word.kinds[0])]
    parts, first = [], word.first
    for kind, same in groupby(word.kinds):
        count = sum(1 for _ in same)
        parts.append((first, first + count - 1, kind))
        first += count
    return parts
