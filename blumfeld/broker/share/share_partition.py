"""One partition in one share group on this broker: its log, its deliveries, and the state that is kept elsewhere.

Owns the order of things: the state is read, then records are given out; what members say is written, then counts.

    LOADING ──state read, start known──▶ ready      any ──led elsewhere, fenced, state not to be had──▶ closed

Invariants
- Whoever acknowledges is answered when that is written, or with the reason why it could not be.
- Where a group begins is written before its first record is given out: another leader would find another place.
- A closed one answers everybody, and writes no more.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.broker.share.delivery_state import Deliveries, Saved, Word
from blumfeld.broker.share.limits import Limits
from blumfeld.cluster.replica.partition_listeners import Signal
from blumfeld.concurrency.executor import run_in_thread
from blumfeld.config.durations import milliseconds
from blumfeld.coordinator.runtime.shard import RequestTicket
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.write_share_group_state import WriteShareGroupStateRequest

if TYPE_CHECKING:
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.coordinator.share.machine import Read, Written
    from blumfeld.coordinator.share.persister import ShareStates
    from blumfeld.coordinator.share.state import ShareKey
    from blumfeld.env.clock import Clock
    from blumfeld.storage.log.results import LookUpResult

_Change: TypeAlias = WriteShareGroupStateRequest.Topic.Partition
Answer: TypeAlias = ErrorCode | asyncio.Future[ErrorCode]

NOWHERE: Final = -1
"""The group has not begun in this partition."""
BY_DURATION: Final = "by_duration:"
OUTDATED: Final = frozenset(
    {
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.FENCED_STATE_EPOCH,
        ErrorCode.GROUP_ID_NOT_FOUND,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.INVALID_REQUEST,
    }
)
"""What we know of the state is not true any more: read it again, if we lead at all."""


class SharedPartition:
    """See above.

    Args:
        key: the group and the partition.
        partition: the replica here, which leads.
        states: where the state is kept.
        limits: the group's, as they are now.
        wake: tells those who wait for this partition's `signal`.
        on_closed: it is of no use any more.
        on_lock: a lock runs out at that time (ms of the monotonic clock) or later.
        on_idle: there is nothing more to write.
    """

    def __init__(
        self,
        key: ShareKey,
        partition: Partition,
        states: ShareStates,
        clock: Clock,
        limits: Callable[[], Limits],
        *,
        wake: Callable[[Signal], None],
        on_closed: Callable[[SharedPartition], None],
        on_lock: Callable[[SharedPartition, int], None],
        on_idle: Callable[[SharedPartition], None],
    ) -> None:
        self.key = key
        self.partition = partition
        self.signal = Signal(f"{key.text} shared")
        """Purgatory key: records have become available, or the partition closed."""
        self.deliveries: Deliveries | None = None
        """None: not ready."""
        self.error = ErrorCode.NONE
        """Why it is closed."""
        self.is_reading = False
        """A thread loads records; who looks for them is told by `signal`."""
        self._leader_epoch = partition.leader_epoch
        self._state_epoch = 0
        self._states = states
        self._clock = clock
        self._limits = limits
        self._wake = wake
        self._on_closed = on_closed
        self._on_lock = on_lock
        self._on_idle = on_idle
        self._is_writing = False
        self._told_lock: int | None = None
        self._asking: list[RequestTicket[ErrorCode]] = []
        """Those whose word goes with the next write."""
        self._waiting: list[RequestTicket[ErrorCode]] = []
        """Those whose word is being written."""

    # --- the beginning ---------------------------------------------------------------------------------------------

    def load(self) -> None:
        """Read the state; `signal` tells when it is there, if that takes a while."""
        self._when(self._states.read(self.key, self._leader_epoch), self._loaded)

    def _loaded(self, state: Read) -> None:
        if state.error_code:
            self.close(_for_members(ErrorCode(state.error_code)))
            return
        self._state_epoch = state.state_epoch
        if state.start_offset != NOWHERE:
            self._begin(state.start_offset, state)
            return
        reset, log = self._limits().reset, self.partition.log
        if reset.startswith(BY_DURATION):
            since_ms = max(self._clock.time_ms() - milliseconds(reset.removeprefix(BY_DURATION)), 0)
            self._find(log.offset_for_timestamp(since_ms))
        else:
            self._begin_here(log.log_start_offset if reset == "earliest" else log.high_watermark)

    def _find(self, result: LookUpResult) -> None:
        if result.cold is not None:
            self._when(run_in_thread(result.cold), self._find)
        elif result.error is not ErrorCode.NONE:
            self.close(result.error)
        else:
            end = self.partition.high_watermark
            self._begin_here(end if result.found is None else min(result.found.offset, end))

    def _begin_here(self, start: int) -> None:
        """The group reads here for the first time."""

        def written(answer: Written) -> None:
            if answer.error_code:
                self.close(_for_members(ErrorCode(answer.error_code)))
            else:
                self._begin(start, None)

        self._when(self._states.write(self.key, self._change(start, 0, ())), written)

    def _begin(self, start: int, state: Read | None) -> None:
        batches = () if state is None else state.state_batches
        saved = [Saved(b.first_offset, b.last_offset, b.delivery_state, b.delivery_count) for b in batches]
        self.deliveries = Deliveries(start, saved)
        self.deliveries.begin_at(self.partition.log_start_offset)
        self._wake(self.signal)
        self._is_at_rest()

    # --- members ---------------------------------------------------------------------------------------------------

    def acknowledge(self, member: str, words: Iterable[Word]) -> Answer:
        """What a member says of its records: NONE when it is written."""
        if self.deliveries is None:
            return self.error or ErrorCode.INVALID_RECORD_STATE
        error = self.deliveries.acknowledge(member, words, self._limits(), self.now_ms)
        self.note_lock()
        return error or self._write_for_somebody()

    def load_records(self, work: Callable[[], object]) -> None:
        """Have a thread read what is not in memory, so that it is then."""

        def done(_: object) -> None:
            self.is_reading = False
            self._wake(self.signal)
            self._is_at_rest()

        self.is_reading = True
        self._when(run_in_thread(work), done)

    def release(self, member: str) -> None:
        """A member fetches here no more."""
        if self.deliveries is not None:
            self.deliveries.release(member, self._limits())
            self._write()

    def expire(self) -> None:
        """Locks may have run out."""
        self._told_lock = None
        if self.deliveries is not None:
            if self.deliveries.expire(self._limits(), self.now_ms):
                self._write()
                self._wake(self.signal)
            self.note_lock()

    def note_lock(self) -> None:
        """Have `expire` called in time."""
        due = None if self.deliveries is None else self.deliveries.next_lock_ms
        if due is not None and (self._told_lock is None or due < self._told_lock):
            self._told_lock = due
            self._on_lock(self, due)

    def _is_at_rest(self) -> None:
        if self.deliveries is not None and not (self._is_writing or self.is_reading):
            self._on_idle(self)

    def lead_on(self) -> None:
        """The partition is led here in another epoch: its state is as we know it if we led in the one before, too."""
        if self.partition.leader_epoch > self._leader_epoch + 1:
            self.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        self._leader_epoch = self.partition.leader_epoch

    def close(self, error: ErrorCode) -> None:
        """Answer everybody; what is under way counts for the next leader if it gets there."""
        if self.error:
            return
        self.error, self.deliveries = error, None
        for ticket in (*self._waiting, *self._asking):
            ticket.answer(error)
        self._waiting, self._asking = [], []
        self._on_closed(self)
        self._wake(self.signal)

    # --- writing ---------------------------------------------------------------------------------------------------

    def _write_for_somebody(self) -> Answer:
        assert self.deliveries is not None
        if not self.deliveries.has_changes:
            return ErrorCode.NONE
        ticket: RequestTicket[ErrorCode] = RequestTicket(lambda error: error)
        self._asking.append(ticket)
        self._write()
        return ticket.reply()

    def _write(self) -> None:
        """Write what has changed, unless a write is under way: then it goes on with that."""
        assert self.deliveries is not None
        change = self.deliveries.take_change()
        if change is None:
            self._is_at_rest()
            return
        self._waiting, self._asking = self._asking, []
        self._is_writing = True
        part = self._change(change.start_offset, change.complete_count, change.batches)
        self._when(self._states.write(self.key, part), self._written)

    def _written(self, answer: Written) -> None:
        self._is_writing = False
        if self.deliveries is None:
            return
        error = ErrorCode(answer.error_code)
        if error in OUTDATED:
            self.close(_for_members(error))
            return
        waiting, self._waiting = self._waiting, []
        self.deliveries.written(self._limits(), self.now_ms, succeeded=not error)
        self.note_lock()
        for ticket in waiting:
            ticket.answer(_for_members(error))
        self._wake(self.signal)
        if not error or self._asking or self.deliveries.has_words:
            self._write()

    def _change(self, start_offset: int, complete_count: int, batches: Iterable[Saved]) -> _Change:
        return _Change(
            partition=self.key.partition,
            state_epoch=self._state_epoch,
            leader_epoch=self._leader_epoch,
            start_offset=start_offset,
            delivery_complete_count=complete_count,
            state_batches=[
                _Change.StateBatch(first_offset=first, last_offset=last, delivery_state=state, delivery_count=count)
                for first, last, state, count in batches
            ],
        )

    def _when(self, reply: object, then: Callable[..., None]) -> None:
        """Go on with the answer: now, or when it is there, unless this is closed by then."""
        if not isinstance(reply, asyncio.Future):
            then(reply)
            return

        def done(future: asyncio.Future[object]) -> None:
            if future.cancelled():
                self.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)
            elif (failure := future.exception()) is not None:
                self.close(ErrorCode.UNKNOWN_SERVER_ERROR)
                raise failure
            elif not self.error:
                then(future.result())

        reply.add_done_callback(done)

    @property
    def now_ms(self) -> int:
        """By which locks are measured."""
        return int(self._clock.elapsed() * 1000)


def _for_members(error: ErrorCode) -> ErrorCode:
    """What members are told where their words could not be written."""
    return _MEANING.get(error, error)


_MEANING = {
    ErrorCode.NOT_COORDINATOR: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NETWORK_EXCEPTION: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.FENCED_LEADER_EPOCH: ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.FENCED_STATE_EPOCH: ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.INVALID_REQUEST: ErrorCode.UNKNOWN_SERVER_ERROR,
}
