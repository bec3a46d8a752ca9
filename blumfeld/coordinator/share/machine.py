"""The state machine of one `__share_group_state` partition, which handles share state requests, timers and replay.

Partition leaders write share state and are fenced by leader epoch. The group coordinator initializes and resets it and
is fenced by state epoch. The machine does no I/O; see `coordinator.runtime.decision`.

Initialization writes a snapshot. Writes append updates, with a new snapshot at intervals. Deletion writes a tombstone.
The topic is not compacted, so records before the oldest current snapshot are pruned periodically. Idle share partitions
get new snapshots so that they do not block pruning.

Invariant: replaying the log reproduces `states`.

Unlike Apache Kafka, the machine rejects a batch with an invalid offset range, and a repeated initialization keeps the
existing state.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from blumfeld.concurrency import budgets
from blumfeld.coordinator.runtime.decision import NOTHING, Answer, Decision, LogRecord, Ticket, Timers
from blumfeld.coordinator.share import records
from blumfeld.coordinator.share.batches import NO_OFFSET, StateBatch, overlay
from blumfeld.coordinator.share.state import UNKNOWN_COUNT, ShareKey, ShareState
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

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from blumfeld.coordinator.share.config import ShareStateConfig

Written = WriteShareGroupStateResponse.Topic.Partition
Read = ReadShareGroupStateResponse.Topic.Partition
Summary = ReadShareGroupStateSummaryResponse.Topic.Partition
Initialized = InitializeShareGroupStateResponse.Topic.Partition
Deleted = DeleteShareGroupStateResponse.Topic.Partition

R = TypeVar("R", Written, Read, Summary, Initialized, Deleted)

_NOTHING_ELSE: dict[type, dict[str, Any]] = {
    Written: {},
    Read: {"state_epoch": 0, "start_offset": 0, "state_batches": []},
    Summary: {"state_epoch": 0, "leader_epoch": 0, "start_offset": 0},
    Initialized: {},
    Deleted: {},
}

PRUNE_KEY = ("prune",)
SNAPSHOT_KEY = ("snapshot",)
NO_EPOCH = -1
NEXT_TURN_MS = 10


class Surroundings(Protocol):
    """The broker services that the share state machine uses."""

    def has_partition(self, topic_id: bytes, partition: int) -> bool:
        """Return whether the topic exists and has this partition."""
        ...

    def delete_before(self, offset: int) -> None:
        """Delete the records below `offset` in this shard's log."""
        ...


class ShareMachine:
    """The share states stored in one `__share_group_state` partition.

    Args:
        timers: The timers of this shard.
        config: The share coordinator's settings.
        context: Access to topic metadata and log pruning.
    """

    def __init__(self, timers: Timers, config: ShareStateConfig, surroundings: Surroundings) -> None:
        self.states: dict[ShareKey, ShareState] = {}
        self._timers = timers
        self._config = config
        self._surroundings = surroundings
        self._leader_epochs: dict[ShareKey, int] = {}
        """The highest leader epoch seen per share partition. Kept separately because a reset writes epoch 0."""
        self._updates: dict[ShareKey, int] = {}
        """The number of updates since each share partition's last periodic snapshot."""
        self._snapshot_offsets: dict[ShareKey, int] = {}
        self._pruned = 0
        self._is_watching = False
        """Whether the periodic timers are running. They stop while there are no states."""

    # --- Requests ---

    def write(
        self, key: ShareKey, request: WriteShareGroupStateRequest.Topic.Partition, ticket: Ticket, now_ms: int
    ) -> Decision:
        """Handle WriteShareGroupState for one partition."""
        found = self.states.get(key)
        error, message = self._why_not(key, found, request.leader_epoch)
        if not error and found is not None and NO_EPOCH != request.state_epoch < found.state_epoch:
            error = ErrorCode.FENCED_STATE_EPOCH
        batches = [
            StateBatch(b.first_offset, b.last_offset, b.delivery_state, b.delivery_count) for b in request.state_batches
        ]
        if not error and any(not 0 <= batch.first <= batch.last for batch in batches):
            error, message = ErrorCode.INVALID_REQUEST, "A state batch has an invalid offset range."
        if error:
            return _answer(ticket, refused(Written, key.partition, error, message))
        assert found is not None
        start = max(request.start_offset, found.start_offset)  # A late write must not move the start offset back.
        record = self._change(key, found, start, request.delivery_complete_count, found.leader_epoch, batches, now_ms)
        return Decision([record], [Answer(ticket, Written(partition=key.partition, error_code=ErrorCode.NONE))])

    def read(self, key: ShareKey, leader_epoch: int, ticket: Ticket, now_ms: int) -> Decision:
        """Handle ReadShareGroupState for one partition. A new leader epoch is persisted to fence earlier leaders."""
        found = self.states.get(key)
        error, message = self._why_not(key, found, leader_epoch)
        if error:
            return _answer(ticket, refused(Read, key.partition, error, message))
        assert found is not None
        response = Read(
            partition=key.partition,
            error_code=ErrorCode.NONE,
            state_epoch=found.state_epoch,
            start_offset=found.start_offset,
            state_batches=[
                Read.StateBatch(first_offset=first, last_offset=last, delivery_state=state, delivery_count=count)
                for first, last, state, count in found.batches
            ],
        )
        if leader_epoch in (NO_EPOCH, self._leader_epochs.get(key)):
            return Decision(answers=[Answer(ticket, response)], settled=True)  # The epoch must be committed first.
        record = self._change(key, found, found.start_offset, found.complete_count, leader_epoch, (), now_ms)
        return Decision([record], [Answer(ticket, response)])

    def summarize(self, key: ShareKey, ticket: Ticket) -> Decision:
        """Handle ReadShareGroupStateSummary for one partition."""
        error, message = self._why_unknown(key)
        if error:
            return _answer(ticket, refused(Summary, key.partition, error, message))
        found = self.states.get(key) or ShareState(0, 0)
        response = Summary(
            partition=key.partition,
            error_code=ErrorCode.NONE,
            state_epoch=found.state_epoch,
            leader_epoch=found.leader_epoch,
            start_offset=found.start_offset,
            delivery_complete_count=found.complete_count,
        )
        return _answer(ticket, response)

    def initialize(
        self, key: ShareKey, request: InitializeShareGroupStateRequest.Topic.Partition, ticket: Ticket, now_ms: int
    ) -> Decision:
        """Handle InitializeShareGroupState for one partition, which creates or resets its state."""
        found = self.states.get(key)
        error, message = self._why_unknown(key)
        if not error and found is not None and NO_EPOCH != request.state_epoch < found.state_epoch:
            error = ErrorCode.FENCED_STATE_EPOCH
        if error:
            return _answer(ticket, refused(Initialized, key.partition, error, message))
        response = Initialized(partition=key.partition, error_code=ErrorCode.NONE)
        if found is not None and (request.state_epoch, request.start_offset) == (found.state_epoch, NO_OFFSET):
            return _answer(ticket, response)
        state = ShareState(
            snapshot_epoch=0 if found is None else found.snapshot_epoch + 1,
            state_epoch=request.state_epoch,
            start_offset=request.start_offset,
            complete_count=UNKNOWN_COUNT if request.start_offset == NO_OFFSET else 0,
            created_ms=now_ms,
            written_ms=now_ms,
        )
        return Decision([records.snapshot(key, state)], [Answer(ticket, response)], then=self._watch)

    def delete(self, key: ShareKey, ticket: Ticket) -> Decision:
        """Handle DeleteShareGroupState for one partition. Missing state is not an error."""
        error, message = self._why_unknown(key)
        if error:
            return _answer(ticket, refused(Deleted, key.partition, error, message))
        response = Deleted(partition=key.partition, error_code=ErrorCode.NONE)
        if key not in self.states:
            return _answer(ticket, response)
        return Decision([records.tombstone(key)], [Answer(ticket, response)])

    def forget_topics(self, topic_ids: Collection[bytes]) -> Decision:
        """Delete the share state of deleted topics."""
        return Decision([records.tombstone(key) for key in self.states if key.topic_id in topic_ids], atomic=False)

    # --- Timers ---

    def on_loaded(self, now_ms: int) -> Decision:
        """Start the timers, and delete the state of topics that were deleted while the shard had no coordinator."""
        self._watch()
        topic_ids = {key.topic_id for key in self.states}
        return self.forget_topics({i for i in topic_ids if not self._surroundings.has_partition(i, 0)})

    def expire(self, key: tuple[str, ...], now_ms: int) -> Decision:
        """Handle an expired "prune" or "snapshot" timer."""
        if not self.states:
            self._is_watching = False
            return NOTHING
        if key == SNAPSHOT_KEY:
            return self._renew_snapshots(now_ms)
        assert key == PRUNE_KEY
        self._timers.schedule(PRUNE_KEY, self._config.prune_interval_ms)
        return self._prune()

    def _watch(self) -> Decision:
        if self.states and not self._is_watching:
            self._is_watching = True
            self._timers.schedule(PRUNE_KEY, self._config.prune_interval_ms)
            self._timers.schedule(SNAPSHOT_KEY, self._config.snapshot_interval_ms)
        return NOTHING

    def _prune(self) -> Decision:
        """Delete the records before the oldest current snapshot, once all snapshots are committed."""
        oldest = min(self._snapshot_offsets.values())
        if oldest <= self._pruned:
            return NOTHING
        self._pruned = oldest
        return Decision(committed=lambda: self._surroundings.delete_before(oldest))

    def _renew_snapshots(self, now_ms: int) -> Decision:
        """Rewrite old snapshots, unless every snapshot is already a rewrite of an idle share partition."""
        oldest_ms = now_ms - self._config.snapshot_interval_ms
        old: list[LogRecord] = []
        if any(state.created_ms == state.written_ms for state in self.states.values()):
            for key, state in self.states.items():
                if state.written_ms <= oldest_ms:
                    renewed = state._replace(snapshot_epoch=state.snapshot_epoch + 1, written_ms=now_ms)
                    old.append(records.snapshot(key, renewed))
                    if len(old) == budgets.SHARE_SNAPSHOTS:
                        break
        is_all = len(old) < budgets.SHARE_SNAPSHOTS
        self._timers.schedule(SNAPSHOT_KEY, self._config.snapshot_interval_ms if is_all else NEXT_TURN_MS)
        return Decision(old, atomic=False)

    # --- Replay ---

    def decode(self, key: bytes, value: bytes | None) -> LogRecord | None:
        """Decode a log record, or return None if its type is unknown."""
        return records.decode(key, value)

    def replay(self, record: LogRecord, offset: int, producer_id: int = -1) -> None:
        """Apply a record that was just written or was loaded from the log."""
        value = record.value
        key = ShareKey(record.key.group_id, record.key.topic_id, record.key.partition)
        if value is None:
            for known in (self.states, self._leader_epochs, self._updates, self._snapshot_offsets):
                known.pop(key, None)
            return
        found = self.states.get(key)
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
                records.batches_of(value),
            )
            self._snapshot_offsets[key] = offset
            if self._updates.get(key, 0) >= self._config.updates_per_snapshot:
                self._updates[key] = 0
            return
        assert isinstance(value, ShareUpdateValue)
        self._updates[key] = self._updates.get(key, 0) + 1
        if found is None:
            found = ShareState(value.snapshot_epoch, 0)
        start = found.start_offset if value.start_offset == NO_OFFSET else value.start_offset
        self.states[key] = found._replace(
            leader_epoch=found.leader_epoch if value.leader_epoch == NO_EPOCH else value.leader_epoch,
            start_offset=start,
            complete_count=value.delivery_complete_count,
            batches=tuple(overlay(found.batches, records.batches_of(value), start)),
        )

    def replay_end_transaction(self, producer_id: int, *, committed: bool) -> None:
        """Do nothing, because this log has no transactions."""

    # --- Records and validation ---

    def _change(
        self,
        key: ShareKey,
        found: ShareState,
        start_offset: int,
        complete_count: int,
        leader_epoch: int,
        batches: Sequence[StateBatch],
        now_ms: int,
    ) -> LogRecord:
        """Return an update record, or a snapshot record if enough updates have accumulated."""
        if self._updates.get(key, 0) < self._config.updates_per_snapshot:
            return records.update(
                key,
                snapshot_epoch=found.snapshot_epoch,
                leader_epoch=leader_epoch,
                start_offset=start_offset,
                complete_count=complete_count,
                batches=overlay((), batches, start_offset),
            )
        start = found.start_offset if start_offset == NO_OFFSET else start_offset
        state = ShareState(
            snapshot_epoch=found.snapshot_epoch + 1,
            state_epoch=found.state_epoch,
            leader_epoch=leader_epoch,
            start_offset=start,
            complete_count=complete_count,
            created_ms=now_ms,
            written_ms=now_ms,
            batches=tuple(overlay(found.batches, batches, start)),
        )
        return records.snapshot(key, state)

    def _why_not(self, key: ShareKey, found: ShareState | None, leader_epoch: int) -> tuple[ErrorCode, str | None]:
        """Validate a leader's read or write, checking in the same order as Apache Kafka."""
        if key.partition < 0:
            return self._why_unknown(key)
        if found is None:
            return ErrorCode.INVALID_REQUEST, "The share partition is not initialized."
        if NO_EPOCH != leader_epoch < self._leader_epochs.get(key, NO_EPOCH):
            return ErrorCode.FENCED_LEADER_EPOCH, None
        return self._why_unknown(key)

    def _why_unknown(self, key: ShareKey) -> tuple[ErrorCode, str | None]:
        if key.partition < 0:
            return ErrorCode.INVALID_REQUEST, "The partition id cannot be a negative number."
        known = self._surroundings.has_partition(key.topic_id, key.partition)
        return (ErrorCode.NONE if known else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION), None


def refused(kind: type[R], partition: int, error: ErrorCode, message: str | None = None) -> R:
    """Return the error result of the given type for one partition."""
    return kind(partition=partition, error_code=error, error_message=message or error.text, **_NOTHING_ELSE[kind])


def _answer(ticket: Ticket, response: object) -> Decision:
    """Return a decision that sends a response once all earlier writes are committed."""
    return Decision(answers=[Answer(ticket, response)], settled=True)
