"""A share-partition: one partition of one share group, on the partition's leader.

It connects the log, the delivery state machine and the share coordinator. The state is loaded before any record is
delivered, and an acknowledgement is persisted before it takes effect.

    loading ──state read, start offset known──▶ ready
    any state ──leadership lost, fenced, state unavailable──▶ closed

Invariants:
- An acknowledgement gets its response when it is persisted, or an error if the write fails.
- The initial start offset is persisted before the first delivery, because a later leader could otherwise choose a
  different start offset.
- A share-partition is not idle while it writes to the dead letter queue, so the write outlasts the group's members.
- Closing fails all pending requests, and nothing is written afterwards.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.broker.share.delivery_state import Acknowledgement, DeadLetters, DeliveryState
from blumfeld.broker.share.limits import ShareGroupLimits
from blumfeld.cluster.replica.partition_listeners import Signal
from blumfeld.concurrency.executor import run_in_thread
from blumfeld.config.durations import milliseconds
from blumfeld.coordinator.runtime.shard import RequestTicket
from blumfeld.coordinator.share.batches import StateBatch
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.write_share_group_state import WriteShareGroupStateRequest

if TYPE_CHECKING:
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.coordinator.share.machine import ReadResult, WriteResult
    from blumfeld.coordinator.share.persister import SharePersister
    from blumfeld.coordinator.share.state import ShareKey
    from blumfeld.env.clock import Clock
    from blumfeld.storage.log.results import LookupResult
    from blumfeld.storage.log.results import ReadResult as LogReadResult

_Change: TypeAlias = WriteShareGroupStateRequest.Topic.Partition
AcknowledgeResult: TypeAlias = ErrorCode | asyncio.Future[ErrorCode]
WriteDeadLetters: TypeAlias = "Callable[[str, Partition, Sequence[DeadLetters]], asyncio.Future[int]]"
"""The signature of `DeadLetterQueues.write`."""

NO_START_OFFSET: Final = -1
"""The start offset of a share-partition that the group has not consumed yet."""
BY_DURATION: Final = "by_duration:"
STALE_STATE_ERRORS: Final = frozenset(
    {
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.FENCED_STATE_EPOCH,
        ErrorCode.GROUP_ID_NOT_FOUND,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.INVALID_REQUEST,
    }
)
"""The share coordinator errors which mean that the local share state is stale and must be reloaded."""


class ColdRead:
    """The result of a read in a worker thread, with its start offset and isolation level."""

    __slots__ = ("committed_only", "offset", "result")

    def __init__(self, offset: int, committed_only: bool, result: LogReadResult) -> None:
        self.offset = offset
        self.committed_only = committed_only
        self.result = result


class SharePartition:
    """One partition of one share group, on the partition's leader.

    Args:
        key: The group and partition.
        partition: The local leader replica.
        states: The persister for share-partition state.
        limits: A function that returns the group's current settings.
        write_dead_letters: A function that starts a write to the group's dead letter queue.
        wake: A callback that wakes the requests waiting in the purgatory for this share-partition's `signal` key.
        on_closed: A callback for when the share-partition closes.
        on_lock: A callback that schedules a lock expiry check at a monotonic time in milliseconds.
        on_idle: A callback for when no read or write is pending.
    """

    def __init__(
        self,
        key: ShareKey,
        partition: Partition,
        states: SharePersister,
        clock: Clock,
        limits: Callable[[], ShareGroupLimits],
        *,
        write_dead_letters: WriteDeadLetters,
        wake: Callable[[Signal], None],
        on_closed: Callable[[SharePartition], None],
        on_lock: Callable[[SharePartition, int], None],
        on_idle: Callable[[SharePartition], None],
    ) -> None:
        self.key = key
        self.partition = partition
        self.signal = Signal(f"{key.text} shared")
        """The purgatory key that fires when records become available or the share-partition closes."""
        self.deliveries: DeliveryState | None = None
        """The delivery state, or None while loading and after closing."""
        self.error = ErrorCode.NONE
        """The reason why the share-partition closed, or NONE while it is open."""
        self.is_reading = False
        """True while a worker thread loads records from disk. Waiting fetches are woken when the thread finishes."""
        self.cold_read: ColdRead | None = None
        """The last read of a worker thread, until a fetch uses it.

        Reading again would not do: without `RWF_NOWAIT`, older records never count as cached.
        """
        self._leader_epoch = partition.leader_epoch
        self._state_epoch = 0
        self._states = states
        self._clock = clock
        self._limits = limits
        self._write_dead_letters = write_dead_letters
        self._archiving: asyncio.Future[int] | None = None
        """The write to the dead letter queue that is in progress."""
        self._wake = wake
        self._on_closed = on_closed
        self._on_lock = on_lock
        self._on_idle = on_idle
        self._is_writing = False
        self._scheduled_expiry_ms: int | None = None
        self._queued: list[RequestTicket[ErrorCode]] = []
        """The requests whose acknowledgements go into the next write to the share coordinator."""
        self._waiting: list[RequestTicket[ErrorCode]] = []
        """The requests whose acknowledgements are being written to the share coordinator."""

    # Loading.

    def load(self) -> None:
        """Start loading the state from the share coordinator. Waiting fetches are woken once the state is loaded."""
        self._when(self._states.read(self.key, self._leader_epoch), self._loaded)

    def _loaded(self, state: ReadResult) -> None:
        if state.error_code:
            self.close(_member_error(ErrorCode(state.error_code)))
            return
        self._state_epoch = state.state_epoch
        if state.start_offset != NO_START_OFFSET:
            if state.start_offset < self.partition.log_start_offset and not state.state_batches:
                # The lag is computed from the stored offset, and would count deleted records until the next delivery.
                self._initialize_start(self.partition.log_start_offset)
            else:
                self._begin(state.start_offset, state)
            return
        reset, log = self._limits().reset, self.partition.log
        if reset.startswith(BY_DURATION):
            since_ms = max(self._clock.time_ms() - milliseconds(reset.removeprefix(BY_DURATION)), 0)
            self._find(log.offset_for_timestamp(since_ms))
        else:
            self._initialize_start(log.log_start_offset if reset == "earliest" else log.high_watermark)

    def _find(self, result: LookupResult) -> None:
        if result.blocking_read is not None:
            self._when(run_in_thread(result.blocking_read), self._find)
        elif result.error is not ErrorCode.NONE:
            self.close(result.error)
        else:
            end = self.partition.high_watermark
            self._initialize_start(end if result.found is None else min(result.found.offset, end))

    def _initialize_start(self, start: int) -> None:
        """Persist the group's initial start offset for this partition, then start delivering."""

        def written(result: WriteResult) -> None:
            if result.error_code:
                self.close(_member_error(ErrorCode(result.error_code)))
            else:
                self._begin(start, None)

        self._when(self._states.write(self.key, self._change(start, 0, ())), written)

    def _begin(self, start: int, state: ReadResult | None) -> None:
        batches = () if state is None else state.state_batches
        saved = [StateBatch(b.first_offset, b.last_offset, b.delivery_state, b.delivery_count) for b in batches]
        self.deliveries = DeliveryState(start, saved)
        self.deliveries.advance_to_log_start(self.partition.log_start_offset)
        self._archive()
        self._wake(self.signal)
        self._notify_if_idle()

    # Member requests.

    def acknowledge(self, member: str, acknowledgements: Iterable[Acknowledgement]) -> AcknowledgeResult:
        """Apply a member's acknowledgements, and return an error code or a future of one.

        Success is reported only after the acknowledgements have been persisted.
        """
        if self.deliveries is None:
            return self.error or ErrorCode.INVALID_RECORD_STATE
        error = self.deliveries.acknowledge(member, acknowledgements, self._limits(), self.now_ms)
        self.schedule_lock_expiry()
        return error or self._write_and_wait()

    def load_records(self, offset: int, committed_only: bool, read: Callable[[], LogReadResult]) -> None:
        """Run a blocking read in a worker thread, and keep its result in `cold_read` for the next fetch."""

        def done(result: LogReadResult) -> None:
            self.is_reading = False
            if len(result.records) or result.error:  # An empty result means that the read must be repeated.
                self.cold_read = ColdRead(offset, committed_only, result)
            self._wake(self.signal)
            self._notify_if_idle()

        self.is_reading = True
        self._when(run_in_thread(read), done)

    def release(self, member: str) -> None:
        """Release the records of a member whose share session has ended."""
        if self.deliveries is not None:
            self.deliveries.release(member, self._limits())
            self._write()

    def expire(self) -> None:
        """Release the records whose acquisition locks have expired."""
        self._scheduled_expiry_ms = None
        if self.deliveries is not None:
            if self.deliveries.expire(self._limits(), self.now_ms):
                self._archive()
                self._write()
                self._wake(self.signal)
            self.schedule_lock_expiry()

    def schedule_lock_expiry(self) -> None:
        """Set the timer that calls `expire` when the earliest acquisition lock expires."""
        due = None if self.deliveries is None else self.deliveries.next_lock_ms
        if due is not None and (self._scheduled_expiry_ms is None or due < self._scheduled_expiry_ms):
            self._scheduled_expiry_ms = due
            self._on_lock(self, due)

    def _notify_if_idle(self) -> None:
        if self.deliveries is not None and self._archiving is None and not (self._is_writing or self.is_reading):
            self._on_idle(self)

    def update_leader_epoch(self) -> None:
        """Adopt the partition's new leader epoch, or close the share-partition if an epoch was skipped.

        Another broker may have been the leader during the skipped epoch.
        """
        if self.partition.leader_epoch > self._leader_epoch + 1:
            self.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        self._leader_epoch = self.partition.leader_epoch

    def close(self, error: ErrorCode) -> None:
        """Close the share-partition and fail all pending requests.

        A state write that is in flight may still succeed, in which case the next leader sees it.
        """
        if self.error:
            return
        self.error, self.deliveries = error, None
        if self._archiving is not None:
            self._archiving.cancel()
        for ticket in (*self._waiting, *self._queued):
            ticket.respond(error)
        self._waiting, self._queued = [], []
        self._on_closed(self)
        self._wake(self.signal)

    # The dead letter queue.

    def _archive(self) -> None:
        """Write the ARCHIVING records to the dead letter queue, after any write that is already in progress."""
        if self.deliveries is None or self._archiving is not None:
            return
        letters = self.deliveries.dead_letters(self._limits())
        if letters:
            self._archiving = self._write_dead_letters(self.key.group_id, self.partition, letters)
            self._when(self._archiving, partial(self._archived, letters))

    def _archived(self, letters: list[DeadLetters], last_offset: int) -> None:
        assert self.deliveries is not None
        self._archiving = None
        self.deliveries.archive_dead_letters(letters, last_offset)
        self._archive()
        self._write()
        self._wake(self.signal)

    # Persistence.

    def _write_and_wait(self) -> AcknowledgeResult:
        assert self.deliveries is not None
        if not self.deliveries.has_changes:
            return ErrorCode.NONE
        ticket: RequestTicket[ErrorCode] = RequestTicket(lambda error: error)
        self._queued.append(ticket)
        self._write()
        return ticket.reply()

    def _write(self) -> None:
        """Write the pending state changes to the share coordinator, after any write that is already in flight."""
        assert self.deliveries is not None
        change = self.deliveries.take_change()
        if change is None:
            self._notify_if_idle()
            return
        self._waiting, self._queued = self._queued, []
        self._is_writing = True
        part = self._change(change.start_offset, change.complete_count, change.batches)
        self._when(self._states.write(self.key, part), self._written)

    def _written(self, result: WriteResult) -> None:
        self._is_writing = False
        if self.deliveries is None:
            return
        error = ErrorCode(result.error_code) if result.error_code else ErrorCode.NONE
        if error in STALE_STATE_ERRORS:
            self.close(_member_error(error))
            return
        waiting, self._waiting = self._waiting, []
        self.deliveries.complete_write(self._limits(), self.now_ms, succeeded=not error)
        self._archive()
        self.schedule_lock_expiry()
        for ticket in waiting:
            ticket.respond(_member_error(error))
        self._wake(self.signal)
        if not error or self._queued or self.deliveries.has_acknowledgements:
            self._write()

    def _change(self, start_offset: int, complete_count: int, batches: Iterable[StateBatch]) -> _Change:
        return _Change(
            partition=self.key.partition,
            state_epoch=self._state_epoch,
            leader_epoch=self._leader_epoch,
            start_offset=start_offset,
            delivery_complete_count=complete_count,
            state_batches=[
                _Change.StateBatch(
                    first_offset=b.first, last_offset=b.last, delivery_state=b.state, delivery_count=b.deliveries
                )
                for b in batches
            ],
        )

    def _when(self, reply: object, then: Callable[..., None]) -> None:
        """Call `then` with the result of `reply`. If `reply` is a future, make the call once the future completes.

        The call is skipped if the share-partition closes while the future is pending.
        """
        if isinstance(reply, asyncio.Future):
            reply.add_done_callback(partial(self._done, then))
        else:
            then(reply)

    def _done(self, then: Callable[..., None], future: asyncio.Future[object]) -> None:
        if future.cancelled():
            self.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        elif (failure := future.exception()) is not None:
            self.close(ErrorCode.UNKNOWN_SERVER_ERROR)
            raise failure
        elif not self.error:
            then(future.result())

    @property
    def now_ms(self) -> int:
        """The current time on the clock used for acquisition locks, in milliseconds."""
        return int(self._clock.elapsed() * 1000)


def _member_error(error: ErrorCode) -> ErrorCode:
    """Map a share coordinator error to the error that members receive."""
    return _MEMBER_ERRORS.get(error, error)


_MEMBER_ERRORS: Final = {
    ErrorCode.NOT_COORDINATOR: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NETWORK_EXCEPTION: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.FENCED_LEADER_EPOCH: ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.FENCED_STATE_EPOCH: ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.INVALID_REQUEST: ErrorCode.UNKNOWN_SERVER_ERROR,
}
