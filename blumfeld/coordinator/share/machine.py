"""The state machine of one `__share_group_state` partition, which handles share state requests, timers and replay.

Partition leaders write share state and are fenced by leader epoch. The group coordinator initializes and resets share
state and is fenced by state epoch. The machine does no I/O; see `coordinator.runtime.decision`.

Initializing a share partition writes a snapshot record. Each later change appends an update record, or a new snapshot
once enough updates have accumulated. Deletion writes a tombstone. The topic is not compacted, so the machine
periodically prunes the log. It keeps each share partition's latest snapshot and deletes all records before the oldest
of those. Idle share partitions get new snapshots so that they do not block pruning. A busy log is pruned early: once
its history exceeds both `MIN_HISTORY_BYTES` and the live state, every share partition gets a new snapshot.

Invariant: replaying the log reproduces `states`.

The machine differs from Apache Kafka in two ways. It rejects a state batch with an invalid offset range. It also keeps
the existing state if an initialization repeats the current state epoch and has no start offset.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar

from blumfeld.concurrency import budgets
from blumfeld.coordinator.runtime.decision import NOTHING, Completion, Decision, LogRecord, Ticket, Timers
from blumfeld.coordinator.share import records
from blumfeld.coordinator.share.batches import NO_OFFSET, StateBatch, overlay
from blumfeld.coordinator.share.state import UNKNOWN_COUNT, ShareKey, ShareState
from blumfeld.protocol.batch import HEADER_SIZE
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.delete_share_group_state import DeleteShareGroupStateResponse
from blumfeld.protocol.messages.initialize_share_group_state import (
    InitializeShareGroupStateRequest,
    InitializeShareGroupStateResponse,
)
from blumfeld.protocol.messages.read_share_group_state import ReadShareGroupStateResponse
from blumfeld.protocol.messages.read_share_group_state_summary import ReadShareGroupStateSummaryResponse
from blumfeld.protocol.messages.share_state_log import ShareSnapshotValue, ShareUpdateValue
from blumfeld.protocol.messages.write_share_group_state import (
    WriteShareGroupStateRequest,
    WriteShareGroupStateResponse,
)
from blumfeld.storage.coordinator_logs import MIN_HISTORY_BYTES
from blumfeld.storage.schedule import is_due

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from blumfeld.coordinator.share.config import ShareStateConfig

WriteResult = WriteShareGroupStateResponse.Topic.Partition
ReadResult = ReadShareGroupStateResponse.Topic.Partition
SummaryResult = ReadShareGroupStateSummaryResponse.Topic.Partition
InitializeResult = InitializeShareGroupStateResponse.Topic.Partition
DeleteResult = DeleteShareGroupStateResponse.Topic.Partition

R = TypeVar("R", bound=WriteResult | ReadResult | SummaryResult | InitializeResult | DeleteResult)

_ERROR_DEFAULTS: dict[type, dict[str, Any]] = {
    WriteResult: {},
    ReadResult: {"state_epoch": 0, "start_offset": 0, "state_batches": []},
    SummaryResult: {"state_epoch": 0, "leader_epoch": 0, "start_offset": 0},
    InitializeResult: {},
    DeleteResult: {},
}

PRUNE_KEY: Final = ("prune",)
EARLY_PRUNE_KEY: Final = ("early-prune",)
SNAPSHOT_KEY: Final = ("snapshot",)
DELETION_KEY: Final = ("topic-deletion",)
NO_EPOCH: Final = -1
SLICE_INTERVAL_MS: Final = 10
RETRY_MS: Final = 1_000
"""The delay before a failed write of an early pruning or of a topic's deletion is retried."""


class ShardContext(Protocol):
    """The broker services that the share state machine uses."""

    def has_partition(self, topic_id: bytes, partition: int) -> bool:
        """Return whether the topic exists and has this partition."""
        ...

    def delete_before(self, offset: int) -> None:
        """Delete the records below `offset` in this `__share_group_state` partition."""
        ...


class ShareMachine:
    """The share states stored in one `__share_group_state` partition.

    Args:
        timers: The timers of this state machine.
        config: The share coordinator's settings.
        context: Access to topic metadata and log pruning.
    """

    def __init__(self, timers: Timers, config: ShareStateConfig, context: ShardContext) -> None:
        self.states: dict[ShareKey, ShareState] = {}
        self._timers = timers
        self._config = config
        self._context = context
        self._leader_epochs: dict[ShareKey, int] = {}
        """The highest leader epoch seen for each share partition.

        It is kept apart from the state, because resetting the state writes leader epoch 0.
        """
        self._updates: dict[ShareKey, int] = {}
        """The number of updates since each share partition's last periodic snapshot."""
        self._snapshot_offsets: dict[ShareKey, int] = {}
        self._pruned = 0
        self._is_loaded = False
        self._end_offset = 0
        self._early_prune_offset = 0
        """The end offset at which the latest early pruning began."""
        self._log_bytes = 0
        """The estimated size of the records from `_early_prune_offset` on."""
        self._live_bytes = 0
        """The part of `_log_bytes` that the snapshots of the early pruning take."""
        self._timers_running = False
        """Whether the prune and snapshot timers are running. They stop while no share partition has state."""

    # --- Requests ---

    def write(
        self, key: ShareKey, request: WriteShareGroupStateRequest.Topic.Partition, ticket: Ticket, now_ms: int
    ) -> Decision:
        """Handle WriteShareGroupState for one partition."""
        current = self.states.get(key)
        error, message = self._validate_leader(key, current, request.leader_epoch)
        if not error:
            error, message = _validate_state_epoch(current, request.state_epoch)
        batches = records.batches_of(request)
        if not error and any(not 0 <= batch.first <= batch.last for batch in batches):
            error, message = ErrorCode.INVALID_REQUEST, "A state batch has an invalid offset range."
        if error:
            return _respond(ticket, error_result(WriteResult, key.partition, error, message))
        assert current is not None
        # A late write must not undo progress. A count is valid only together with its own start offset.
        start, complete_count = max(
            (request.start_offset, request.delivery_complete_count), (current.start_offset, current.complete_count)
        )
        record = self._change(key, current, start, complete_count, current.leader_epoch, batches, now_ms)
        return Decision([record], [Completion(ticket, WriteResult(partition=key.partition, error_code=ErrorCode.NONE))])

    def read(self, key: ShareKey, leader_epoch: int, ticket: Ticket, now_ms: int) -> Decision:
        """Handle ReadShareGroupState for one partition. A new leader epoch is persisted to fence earlier leaders."""
        current = self.states.get(key)
        error, message = self._validate_leader(key, current, leader_epoch)
        if error:
            return _respond(ticket, error_result(ReadResult, key.partition, error, message))
        assert current is not None
        response = ReadResult(
            partition=key.partition,
            error_code=ErrorCode.NONE,
            state_epoch=current.state_epoch,
            start_offset=current.start_offset,
            state_batches=[
                ReadResult.StateBatch(
                    first_offset=b.first, last_offset=b.last, delivery_state=b.state, delivery_count=b.deliveries
                )
                for b in current.batches
            ],
        )
        if leader_epoch == self._leader_epochs.get(key):
            return Decision(
                responses=[Completion(ticket, response)], await_commit=True
            )  # The epoch must be committed first.
        record = self._change(key, current, current.start_offset, current.complete_count, leader_epoch, (), now_ms)
        return Decision([record], [Completion(ticket, response)])

    def summarize(self, key: ShareKey, ticket: Ticket) -> Decision:
        """Handle ReadShareGroupStateSummary for one partition."""
        error, message = self._validate_partition(key)
        if error:
            return _respond(ticket, error_result(SummaryResult, key.partition, error, message))
        current = self.states.get(key) or ShareState(0, 0)
        response = SummaryResult(
            partition=key.partition,
            error_code=ErrorCode.NONE,
            state_epoch=current.state_epoch,
            leader_epoch=current.leader_epoch,
            start_offset=current.start_offset,
            delivery_complete_count=current.complete_count,
        )
        return _respond(ticket, response)

    def initialize(
        self, key: ShareKey, request: InitializeShareGroupStateRequest.Topic.Partition, ticket: Ticket, now_ms: int
    ) -> Decision:
        """Handle InitializeShareGroupState for one partition, which creates or resets its state."""
        current = self.states.get(key)
        error, message = self._validate_partition(key)
        if not error:
            error, message = _validate_state_epoch(current, request.state_epoch)
        if error:
            return _respond(ticket, error_result(InitializeResult, key.partition, error, message))
        response = InitializeResult(partition=key.partition, error_code=ErrorCode.NONE)
        if current is not None and (request.state_epoch, request.start_offset) == (current.state_epoch, NO_OFFSET):
            return _respond(ticket, response)
        state = ShareState(
            snapshot_epoch=0 if current is None else current.snapshot_epoch + 1,
            state_epoch=request.state_epoch,
            start_offset=request.start_offset,
            complete_count=UNKNOWN_COUNT if request.start_offset == NO_OFFSET else 0,
            created_ms=now_ms,
            written_ms=now_ms,
        )
        return Decision([records.snapshot(key, state)], [Completion(ticket, response)], then=self._start_timers)

    def delete(self, key: ShareKey, ticket: Ticket) -> Decision:
        """Handle DeleteShareGroupState for one partition. Missing state is not an error."""
        error, message = self._validate_partition(key)
        if error:
            return _respond(ticket, error_result(DeleteResult, key.partition, error, message))
        response = DeleteResult(partition=key.partition, error_code=ErrorCode.NONE)
        if key not in self.states:
            return _respond(ticket, response)
        return Decision([records.tombstone(key)], [Completion(ticket, response)])

    def on_topics_deleted(self, topic_ids: Collection[bytes]) -> Decision:
        """Delete the share state of deleted topics. A timer deletes the state that a failed write has left."""
        tombstones = [records.tombstone(key) for key in self.states if key.topic_id in topic_ids]
        if tombstones:
            self._timers.schedule(DELETION_KEY, RETRY_MS)
        return Decision(tombstones, atomic=False)

    # --- Timers ---

    def on_loaded(self, now_ms: int) -> Decision:
        """Start the timers and delete the state of deleted topics.

        This covers topics that were deleted before this broker became the coordinator.
        """
        self._is_loaded = True
        self._start_timers()
        self._prune_early_if_due()
        return self._remove_missing_topics()

    def _remove_missing_topics(self) -> Decision:
        topic_ids = {key.topic_id for key in self.states}
        return self.on_topics_deleted({i for i in topic_ids if not self._context.has_partition(i, 0)})

    def expire(self, key: tuple[str, ...], now_ms: int) -> Decision:
        """Handle an expired timer by pruning the log, rewriting old snapshots or deleting the state of topics."""
        if key == DELETION_KEY:
            return self._remove_missing_topics()
        if key == EARLY_PRUNE_KEY:
            return self._prune_early(now_ms)
        if not self.states:
            self._timers_running = False
            return NOTHING
        if key == SNAPSHOT_KEY:
            return self._renew_snapshots(now_ms)
        assert key == PRUNE_KEY
        self._timers.schedule(PRUNE_KEY, self._config.prune_interval_ms)
        return self._prune()

    def _start_timers(self) -> Decision:
        if self.states and not self._timers_running:
            self._timers_running = True
            self._timers.schedule(PRUNE_KEY, self._config.prune_interval_ms)
            self._timers.schedule(SNAPSHOT_KEY, self._config.snapshot_interval_ms)
        return NOTHING

    def _prune(self) -> Decision:
        """Delete the records at the start of this `__share_group_state` partition that are no longer needed.

        Each share partition's latest snapshot is kept, and all records before the oldest of those snapshots are
        deleted. The deletion waits until the snapshots are committed.
        """
        oldest = min(self._snapshot_offsets.values(), default=self._end_offset)
        if oldest <= self._pruned:
            return NOTHING
        self._pruned = oldest
        return Decision(committed=lambda: self._context.delete_before(oldest))

    def _prune_early_if_due(self) -> None:
        if self._is_loaded and self._log_bytes - self._live_bytes > max(MIN_HISTORY_BYTES, self._live_bytes):
            self._early_prune_offset, self._log_bytes, self._live_bytes = self._end_offset, 0, 0
            self._timers.schedule(EARLY_PRUNE_KEY, 0)

    def _prune_early(self, now_ms: int) -> Decision:
        """Renew some of the snapshots below `_early_prune_offset`, or prune the log if there are none left."""
        old = (key for key in self.states if self._snapshot_offsets.get(key, -1) < self._early_prune_offset)
        snapshots = [self._renewed(key, now_ms) for key in islice(old, budgets.SHARE_SNAPSHOTS)]
        if not snapshots:
            return self._prune()

        def continue_later() -> Decision:
            self._timers.schedule(EARLY_PRUNE_KEY, SLICE_INTERVAL_MS)
            return NOTHING

        self._timers.schedule(EARLY_PRUNE_KEY, RETRY_MS)  # Applies only if the write fails.
        return Decision(snapshots, atomic=False, then=continue_later)

    def _renewed(self, key: ShareKey, now_ms: int) -> LogRecord:
        state = self.states[key]
        return records.snapshot(key, state._replace(snapshot_epoch=state.snapshot_epoch + 1, written_ms=now_ms))

    def _renew_snapshots(self, now_ms: int) -> Decision:
        """Append a new snapshot for each share partition whose latest snapshot is old, so that the log can be pruned.

        Nothing is written if this method already wrote the latest snapshot of every share partition. Without this
        check, an idle coordinator would rewrite the same snapshots forever.
        """
        old: list[LogRecord] = []
        if any(state.created_ms == state.written_ms for state in self.states.values()):
            for key, state in self.states.items():
                if is_due(now_ms, state.written_ms, self._config.snapshot_interval_ms):
                    old.append(self._renewed(key, now_ms))
                    if len(old) == budgets.SHARE_SNAPSHOTS:
                        break
        is_done = len(old) < budgets.SHARE_SNAPSHOTS
        self._timers.schedule(SNAPSHOT_KEY, self._config.snapshot_interval_ms if is_done else SLICE_INTERVAL_MS)
        return Decision(old, atomic=False)

    # --- Replay ---

    def decode(self, key: bytes, value: bytes | None) -> LogRecord | None:
        """Decode a log record, or return None if its type is unknown."""
        return records.decode(key, value)

    def replay(self, record: LogRecord, offset: int, producer_id: int = -1) -> None:
        """Apply a record that was just written or was loaded from the log."""
        self._end_offset = offset + 1
        self._log_bytes += _size_of(record)
        value = record.value
        key = ShareKey(record.key.group_id, record.key.topic_id, record.key.partition)
        if isinstance(value, ShareSnapshotValue) and self._snapshot_offsets.get(key, offset) < self._early_prune_offset:
            self._live_bytes += _size_of(record)
        self._prune_early_if_due()
        if value is None:
            for mapping in (self.states, self._leader_epochs, self._updates, self._snapshot_offsets):
                mapping.pop(key, None)
            return
        current = self.states.get(key)
        self._leader_epochs[key] = max(self._leader_epochs.get(key, value.leader_epoch), value.leader_epoch)
        if isinstance(value, ShareSnapshotValue):
            self.states[key] = ShareState(
                value.snapshot_epoch,
                value.state_epoch,
                value.leader_epoch,
                value.start_offset,
                value.delivery_complete_count,
                value.create_timestamp,
                value.write_timestamp,
                tuple(records.batches_of(value)),
            )
            self._snapshot_offsets[key] = offset
            if self._updates.get(key, 0) >= self._config.updates_per_snapshot:
                self._updates[key] = 0
            return
        assert isinstance(value, ShareUpdateValue)
        self._updates[key] = self._updates.get(key, 0) + 1
        if current is None:
            current = ShareState(value.snapshot_epoch, 0)
        start = current.start_offset if value.start_offset == NO_OFFSET else value.start_offset
        self.states[key] = ShareState(
            current.snapshot_epoch,
            current.state_epoch,
            current.leader_epoch if value.leader_epoch == NO_EPOCH else value.leader_epoch,
            start,
            value.delivery_complete_count,
            current.created_ms,
            current.written_ms,
            tuple(overlay(current.batches, records.batches_of(value), start)),
        )

    def replay_end_transaction(self, producer_id: int, *, committed: bool) -> None:
        """Do nothing, because `__share_group_state` has no transactional records."""

    # --- Records and validation ---

    def _change(
        self,
        key: ShareKey,
        current: ShareState,
        start_offset: int,
        complete_count: int,
        leader_epoch: int,
        batches: Sequence[StateBatch],
        now_ms: int,
    ) -> LogRecord:
        """Return the record that persists a change to a share partition's state.

        This is normally an update record. It is a full snapshot record if the number of updates since the last snapshot
        has reached the configured limit.
        """
        if self._updates.get(key, 0) < self._config.updates_per_snapshot:
            return records.update(
                key,
                snapshot_epoch=current.snapshot_epoch,
                leader_epoch=leader_epoch,
                start_offset=start_offset,
                complete_count=complete_count,
                batches=overlay((), batches, start_offset),
            )
        start = current.start_offset if start_offset == NO_OFFSET else start_offset
        state = ShareState(
            snapshot_epoch=current.snapshot_epoch + 1,
            state_epoch=current.state_epoch,
            leader_epoch=leader_epoch,
            start_offset=start,
            complete_count=complete_count,
            created_ms=now_ms,
            written_ms=now_ms,
            batches=tuple(overlay(current.batches, batches, start)),
        )
        return records.snapshot(key, state)

    def _validate_leader(
        self, key: ShareKey, current: ShareState | None, leader_epoch: int
    ) -> tuple[ErrorCode, str | None]:
        """Validate a partition leader's request to read or write share state.

        Return an error code, which is NONE for a valid request, and an optional message. The checks run in the same
        order as in Apache Kafka.
        """
        if key.partition < 0:
            return self._validate_partition(key)
        if leader_epoch < 0:
            return ErrorCode.INVALID_REQUEST, "The leader epoch must not be negative."
        if current is None:
            return ErrorCode.INVALID_REQUEST, "The share partition is not initialized."
        if leader_epoch < self._leader_epochs.get(key, NO_EPOCH):
            return ErrorCode.FENCED_LEADER_EPOCH, None
        return self._validate_partition(key)

    def _validate_partition(self, key: ShareKey) -> tuple[ErrorCode, str | None]:
        if key.partition < 0:
            return ErrorCode.INVALID_REQUEST, "The partition id cannot be a negative number."
        exists = self._context.has_partition(key.topic_id, key.partition)
        return (ErrorCode.NONE if exists else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION), None


def error_result(result_type: type[R], partition: int, error: ErrorCode, message: str | None = None) -> R:
    """Return the error result of the given type for one partition."""
    create: Callable[..., R] = result_type
    return create(
        partition=partition, error_code=error, error_message=message or error.text, **_ERROR_DEFAULTS[result_type]
    )


def _size_of(record: LogRecord) -> int:
    """Estimate the size of a record in the log. Most records have a batch of their own."""
    return HEADER_SIZE + len(record.key_bytes) + len(record.value_bytes or b"")


def _validate_state_epoch(current: ShareState | None, state_epoch: int) -> tuple[ErrorCode, str | None]:
    if current is not None and state_epoch == current.state_epoch:
        return ErrorCode.NONE, None  # Checked first, because releases up to 0.4.0 could store a negative epoch.
    if state_epoch < 0:
        return ErrorCode.INVALID_REQUEST, "The state epoch must not be negative."
    is_stale = current is not None and state_epoch < current.state_epoch
    return ErrorCode.FENCED_STATE_EPOCH if is_stale else ErrorCode.NONE, None


def _respond(ticket: Ticket, response: object) -> Decision:
    """Return a `Decision` that sends a response once all earlier writes are committed."""
    return Decision(responses=[Completion(ticket, response)], await_commit=True)
