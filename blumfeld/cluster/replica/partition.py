"""Implements the state machine of a partition's local replica: its role, its epochs, appends and reads.

A replica starts as OFFLINE and then switches between LEADER and FOLLOWER. This module has no timers and does no network
I/O. After changing a partition, the caller must call `ReplicaManager.notify_waiters`.

Invariants:
- The partition epoch never decreases. Metadata with an older epoch is ignored, because an AlterPartition response can
  arrive first. Metadata with the same epoch leaves a leader's ISR and pending proposal unchanged.
- A leader epoch is added to the log's epoch cache before records are appended in it, so that followers can detect
  divergence.
- A follower stores the leader's batches unchanged. Its high watermark is the leader's, capped at its own log end
  offset.
- A follower serves consumers only after the leader has confirmed its log in the current epoch. After a machine crash, a
  truncation may have been lost, leaving stale records below the checkpointed high watermark.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import asyncio
import logging
from enum import IntEnum
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.replica.corrupt_batches import STUCK_AFTER_FETCHES, check_on_leader
from blumfeld.cluster.replica.follower_state import NO_BROKER_EPOCH, Follower, Membership
from blumfeld.cluster.replica.leader_state import LeaderState
from blumfeld.cluster.replica.partition_listeners import NotifiedState, PartitionWatcher, Signal
from blumfeld.cluster.replica.read_result import PartitionReadResult, empty_result, error_result
from blumfeld.protocol.batch import RecordBatch
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.primitives import NO_LEADER
from blumfeld.storage.log.results import AppendResult, ReadResult
from blumfeld.storage.log.unified_log import MAX_LEADER_EPOCH

if TYPE_CHECKING:
    from collections.abc import Mapping

    from blumfeld.cluster.metadata.topics import PartitionRegistration
    from blumfeld.cluster.replica.isr import Isr
    from blumfeld.protocol.primitives import Records
    from blumfeld.storage.log.log_validator import Origin
    from blumfeld.storage.log.record_validator import ValidatedRecords
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.producer_state.state_manager import Verification

_log = logging.getLogger("blumfeld.cluster.partition")

ACKS_ALL: Final = -1
"""The `acks` value that waits for all in-sync replicas."""
HIGH_WATERMARK: Final = -1
"""The DeleteRecords offset that stands for the high watermark."""
_EMPTY_APPEND_RESULT: Final = AppendResult()


class Role(IntEnum):
    """The role of a replica according to the last applied metadata."""

    OFFLINE = 0
    FOLLOWER = 1
    LEADER = 2


# Globals are several times faster to read than enum members.
_NONE: Final = ErrorCode.NONE
_LEADER: Final = Role.LEADER
_FOLLOWER: Final = Role.FOLLOWER


class Partition:
    """The local replica of one partition. Callers must recheck its role after every await.

    Args:
        topic: The topic name.
        topic_id: The topic ID.
        index: The partition number.
        log: The replica's log.
        membership: This broker's view of the cluster's brokers, shared by all partitions.
        max_lag_s: The value of replica.lag.time.max.ms, in seconds.
        min_in_sync: The topic's min.insync.replicas.
    """

    __slots__ = (
        "__weakref__",
        "confirmed_epoch",
        "flush",
        "index",
        "isolated_offset",
        "leader_epoch",
        "leader_id",
        "leader_state",
        "log",
        "membership",
        "notified",
        "partition_epoch",
        "role",
        "topic",
        "topic_id",
        "watchers",
    )

    def __init__(
        self,
        topic: str,
        topic_id: bytes,
        index: int,
        log: Log,
        membership: Membership,
        *,
        max_lag_s: float = 30.0,
        min_in_sync: int = 1,
    ) -> None:
        self.topic = topic
        self.topic_id = topic_id
        self.index = index
        self.log = log
        self.membership = membership
        self.role = Role.OFFLINE
        self.leader_id = NO_LEADER
        self.leader_epoch = -1
        self.partition_epoch = -1
        self.confirmed_epoch = -1
        """The last leader epoch in which a fetch confirmed that this follower's log matches the leader's."""
        self.isolated_offset = 0
        """The end of the records that were removed between tests. A consumer skips them, as after compaction."""
        self.leader_state = LeaderState(self, membership, max_lag_s, min_in_sync)
        self.notified = NotifiedState()
        self.watchers: tuple[PartitionWatcher, ...] = ()
        self.flush: asyncio.Future[int] | None = None
        """The running flush that acknowledgements wait for (`acknowledgement.py`)."""

    def __repr__(self) -> str:
        return (
            f"Partition({self.topic}-{self.index}, {self.role.name.lower()} of epoch {self.leader_epoch}, "
            f"partition epoch {self.partition_epoch}, {self.isr}, {self.log.high_watermark}/{self.log.log_end_offset})"
        )

    @property
    def appended(self) -> Signal:
        """The purgatory key that is signalled when the log end offset or the leadership changes."""
        if self.notified.appended is None:
            self.notified.appended = Signal(f"{self.topic}-{self.index} appended")
        return self.notified.appended

    @property
    def committed(self) -> Signal:
        """The purgatory key that is signalled when the high watermark, the ISR or the leadership changes.

        It is also signalled when the last stable offset or a replica's log start offset changes, and when `flush` ends.
        """
        if self.notified.committed is None:
            self.notified.committed = Signal(f"{self.topic}-{self.index} committed")
        return self.notified.committed

    @property
    def is_leader(self) -> bool:
        """Whether this replica is the leader according to the last applied metadata."""
        return self.role is _LEADER

    @property
    def high_watermark(self) -> int:
        """The offset below which all records are committed."""
        return self.log.high_watermark

    @property
    def log_end_offset(self) -> int:
        """The offset that the next record gets."""
        return self.log.log_end_offset

    @property
    def log_start_offset(self) -> int:
        """The first offset that can be read."""
        return self.log.log_start_offset

    @property
    def last_stable_offset(self) -> int:
        """The offset below which records are visible to read_committed consumers."""
        return self.log.last_stable_offset

    @property
    def isr(self) -> Isr:
        """The ISR as known to this broker."""
        return self.leader_state.isr

    @property
    def followers(self) -> Mapping[int, Follower]:
        """The followers by broker ID. The mapping is empty unless this replica is the leader."""
        return self.leader_state.followers

    # Metadata changes

    def become_leader(self, registration: PartitionRegistration, now: float) -> bool:
        """Apply metadata that makes this replica the leader. Return whether a new leader epoch has started."""
        if registration.partition_epoch < self.partition_epoch:
            return False
        assert registration.leader == self.membership.node_id, "the metadata names another leader"
        leader_state, was_leader = self.leader_state, self.role is _LEADER
        new_epoch = registration.leader_epoch > self.leader_epoch
        is_consecutive = was_leader and registration.leader_epoch == self.leader_epoch + 1
        is_known = was_leader and registration.partition_epoch == self.partition_epoch
        if not is_known:
            leader_state.commit_isr(registration.isr)
        self.role = _LEADER
        self.leader_id = self.membership.node_id
        self.partition_epoch = registration.partition_epoch
        replicas_changed = leader_state.assign(registration)
        if is_known and not replicas_changed:
            return False  # An AlterPartition response has already applied this change.
        if new_epoch:
            self.leader_epoch = registration.leader_epoch
            end = self.log.log_end_offset
            self.log.assign_epoch(self.leader_epoch, end)
            assert self.log.latest_epoch == self.leader_epoch, "the epoch cache lacks the new leader epoch"
            leader_state.start_epoch(end, is_consecutive=is_consecutive, now=now)
        leader_state.advance_high_watermark(now)
        leader_state.maybe_expand_isr(now)
        return new_epoch

    def delete_isolated_records(self) -> None:
        """As a new leader, delete the records below `isolated_offset` that the previous leader has not deleted."""
        log, offset = self.log, self.isolated_offset
        is_due = self.role is _LEADER and log.log_start_offset < offset <= log.high_watermark
        if is_due and offset <= self.leader_state.epoch_start_offset:
            log.advance_log_start_offset(offset)

    def become_follower(self, registration: PartitionRegistration) -> bool:
        """Apply metadata that makes this replica a follower.

        Return whether the role or the leader epoch has changed, in which case fetching must be restarted.
        """
        if registration.partition_epoch < self.partition_epoch:
            return False
        assert registration.leader != self.membership.node_id, "a replica cannot follow itself"
        new_epoch = registration.leader_epoch > self.leader_epoch or self.role is not _FOLLOWER
        self.role = _FOLLOWER
        self.leader_id = registration.leader
        self.leader_epoch = registration.leader_epoch
        self.partition_epoch = registration.partition_epoch
        self.leader_state.resign(registration.isr)
        return new_epoch

    def retire(self) -> None:
        """Mark the replica as offline and clear its leader state.

        Code that still holds a reference to the partition then sees that it is no longer the leader.
        """
        self.role = Role.OFFLINE
        self.leader_id = NO_LEADER
        self.leader_state.resign(())
        # A reference cycle would keep the partition and its log in memory until a full garbage collection.
        self.leader_state.partition = None

    def replace_log(self, log: Log) -> None:
        """Continue with a copy of the log in another log directory."""
        self.log = self.leader_state.log = log

    def set_min_in_sync(self, min_in_sync: int, now: float) -> None:
        """Update min.insync.replicas. A lower value may allow the high watermark to advance."""
        self.leader_state.min_in_sync = min_in_sync
        if self.is_leader:
            self.leader_state.advance_high_watermark(now)

    # Leader operations

    def append_as_leader(
        self,
        records: Records,
        *,
        acks: int,
        now: float,
        now_ms: int,
        origin: Origin = "client",
        leader_epoch: int | None = None,
        verification: Verification | None = None,
        transaction_version: int = 0,
        validated: ValidatedRecords | None = None,
    ) -> AppendResult:
        """Append record batches as the leader. Errors are returned in the result, not raised.

        The caller must call `ReplicaManager.notify_waiters` afterwards.

        Args:
            acks: 0, 1 or -1. With -1, the append is rejected while `LeaderState.is_under_min_isr` is true.
            now: Monotonic time in seconds.
            now_ms: Wall-clock time.
            origin: The source of the batches, "client" or "coordinator", which determines how they are validated.
            leader_epoch: The expected leader epoch, or None to skip the check. A mismatch gives FENCED_LEADER_EPOCH or
                UNKNOWN_LEADER_EPOCH.
            verification: The result of `start_verification`, once the coordinator has verified the transaction.
            transaction_version: The transaction version, if the batch is a transaction marker.
            validated: The result of validating the batch's records in advance.
        """
        if self.role is not _LEADER:
            return AppendResult(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if leader_epoch is not None and leader_epoch != self.leader_epoch:
            return AppendResult(self.check_epoch(leader_epoch, must_lead=True))
        leader_state, log = self.leader_state, self.log
        if acks == ACKS_ALL and leader_state.is_under_min_isr:
            return AppendResult(
                ErrorCode.NOT_ENOUGH_REPLICAS,
                message=(
                    f"The ISR has {len(self.isr.committed)} replicas, but "
                    f"min.insync.replicas={leader_state.min_in_sync}"
                ),
            )
        end = log.log_end_offset
        result = log.append_as_leader(
            records,
            self.leader_epoch,
            now_ms=now_ms,
            origin=origin,
            verification=verification,
            transaction_version=transaction_version,
            validated=validated,
        )
        if result.error is _NONE:
            if leader_state.followers:
                leader_state.mark_caught_up(end)
            leader_state.advance_high_watermark(now)
        return result

    def start_verification(
        self, producer_id: int, epoch: int, sequence: int, now_ms: int, *, bumped: bool
    ) -> Verification | ErrorCode | None:
        """Start verifying that this partition is part of a producer's transaction (KIP-890).

        Return a `Verification` to pass to `append_as_leader`. Return an error code instead if this replica is not the
        leader or the producer is fenced. Return None if the transaction has already written to this partition and needs
        no verification. `bumped` is true if the producer's epoch increases with each transaction.
        """
        if self.role is not _LEADER:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        producers = self.log.producers
        if producers.is_fenced(producer_id, epoch):
            return ErrorCode.INVALID_PRODUCER_EPOCH
        return producers.start_verification(producer_id, epoch, sequence, now_ms, bumped=bumped)

    def acknowledgeable_offset(self, acks: int) -> int:
        """Return the offset up to which appends may be acknowledged.

        An acknowledgement must leave fewer than flush.messages records unflushed, up to and including its own. With
        acks=all, its records must also be below the high watermark.
        """
        log = self.log
        offset = log.high_watermark if acks == ACKS_ALL else log.log_end_offset
        flushed, flush_messages = log.recovery_point, log.config.flush_messages
        return offset if offset - flushed < flush_messages else flushed + flush_messages - 1

    def commit_state(self, offset: int, acks: int = ACKS_ALL) -> ErrorCode | None:
        """Return the error code for an append, or None if it must wait for a flush or for replication.

        `offset` is the offset after the append's last record. The code is NONE on success, and NOT_LEADER_OR_FOLLOWER
        if this replica has lost the leadership.
        """
        if self.role is not _LEADER:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        if offset > self.acknowledgeable_offset(acks):
            return None
        return self.leader_state.commit_state(offset) if acks == ACKS_ALL else _NONE

    def delete_records(self, offset: int) -> tuple[ErrorCode, int]:
        """Advance the log start offset to `offset`, or to the high watermark if `offset` is -1.

        Return an error code and the requested offset, with -1 resolved to the high watermark.
        """
        if self.role is not _LEADER:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER, -1
        if self.log.config.compact and not self.log.config.delete:
            return ErrorCode.POLICY_VIOLATION, -1
        target_offset = self.log.high_watermark if offset == HIGH_WATERMARK else offset
        if target_offset < 0:
            return ErrorCode.OFFSET_OUT_OF_RANGE, -1
        return self.log.advance_log_start_offset(target_offset), target_offset

    # Reads

    def check_epoch(self, current_leader_epoch: int, *, must_lead: bool) -> ErrorCode:
        """Validate the leader epoch in a client's request, and return an error code (KIP-320).

        An epoch of -1 is not checked. An error is also returned if the log directory or the replica is offline, or if
        `must_lead` is true and this replica is not the leader.
        """
        if self.log.log_dir.error is not None:
            return ErrorCode.KAFKA_STORAGE_ERROR
        if current_leader_epoch >= 0 and current_leader_epoch != self.leader_epoch:
            older = current_leader_epoch < self.leader_epoch
            return ErrorCode.FENCED_LEADER_EPOCH if older else ErrorCode.UNKNOWN_LEADER_EPOCH
        if self.role is _LEADER or (self.role is _FOLLOWER and not must_lead):
            return _NONE
        return ErrorCode.NOT_LEADER_OR_FOLLOWER

    def read_offsets(self, current_leader_epoch: int) -> PartitionReadResult:
        """Return a read result that has the log's current offsets and no records.

        The result has an error instead if `check_epoch` rejects the request, for example for a stale leader epoch.
        """
        error = self.check_epoch(current_leader_epoch, must_lead=False)
        return empty_result(self.log) if error is _NONE else error_result(error)

    def read_as_consumer(
        self,
        offset: int,
        max_bytes: int,
        *,
        current_leader_epoch: int,
        last_fetched_epoch: int,
        committed_only: bool,
        must_lead: bool,
        at_least_one: bool,
        in_file: bool = True,
    ) -> PartitionReadResult:
        """Read records for a consumer, up to the high watermark.

        If `committed_only` is true, the read ends at the last stable offset instead. If `in_file` is true, a large
        result may be returned as a file slice instead of being read into memory.
        """
        error = self.check_epoch(current_leader_epoch, must_lead=must_lead)
        if error is not _NONE:
            return error_result(error)
        if self.role is _FOLLOWER and self.confirmed_epoch != self.leader_epoch:
            return error_result(ErrorCode.OFFSET_NOT_AVAILABLE)
        log = self.log
        if 0 <= offset < self.isolated_offset <= log.high_watermark:
            offset = self.isolated_offset
        if last_fetched_epoch >= 0:
            diverged = self._check_divergence(offset, last_fetched_epoch)
            if diverged is not None:
                return diverged
        if not committed_only:
            return self._read(offset, max_bytes, log.high_watermark, at_least_one, in_file=in_file)
        read_result = self._read(offset, max_bytes, log.last_stable_offset, at_least_one, in_file=in_file)
        if read_result.error is _NONE:
            result = ReadResult(read_result.records, read_result.next_offset, blocking_read=read_result.blocking_read)
            read_result.blocking_read = log.preload_aborted(offset, result)
            if read_result.blocking_read is not None:
                read_result.records, read_result.next_offset = b"", offset
        return read_result

    def read_as_follower(
        self,
        replica_id: int,
        broker_epoch: int,
        offset: int,
        max_bytes: int,
        *,
        current_leader_epoch: int,
        last_fetched_epoch: int,
        log_start_offset: int,
        at_least_one: bool,
        now: float | None,
    ) -> PartitionReadResult:
        """Read records for a follower's Fetch request, up to this leader's log end offset.

        If `now` is given, the follower's progress is recorded. This can advance the high watermark or propose an ISR
        change, so the caller must call `ReplicaManager.notify_waiters`. Pass None when completing a delayed fetch,
        because the fetch offset may no longer reflect the follower's progress.
        """
        error = self._check_follower(replica_id, broker_epoch, current_leader_epoch)
        if error is not _NONE:
            return error_result(error)
        if last_fetched_epoch >= 0:
            diverged = self._check_divergence(offset, last_fetched_epoch)
            if diverged is not None:
                return diverged
        end = self.log.log_end_offset
        read_result = self._read(offset, max_bytes, None, at_least_one)
        if read_result.error is _NONE and now is not None:
            self.leader_state.record_fetch(replica_id, offset, log_start_offset, end, broker_epoch, now)
            read_result.high_watermark = self.log.high_watermark
            if offset < end and self.leader_state.followers[replica_id].repeated_fetches == STUCK_AFTER_FETCHES:
                check_on_leader(self, replica_id, offset)
        return read_result

    def _check_follower(self, replica_id: int, broker_epoch: int, current_leader_epoch: int) -> ErrorCode:
        error = self.check_epoch(current_leader_epoch, must_lead=True)
        if error is not _NONE:
            return error
        follower = self.leader_state.followers.get(replica_id)
        if follower is None:
            # The replica may have been added in metadata that is not applied yet, so make it retry.
            return ErrorCode.UNKNOWN_LEADER_EPOCH if current_leader_epoch >= 0 else ErrorCode.NOT_LEADER_OR_FOLLOWER
        is_stale = broker_epoch != NO_BROKER_EPOCH and (
            broker_epoch < self.membership.registered_epoch(replica_id)
            or (follower.broker_epoch is not None and broker_epoch < follower.broker_epoch)
        )
        return ErrorCode.NOT_LEADER_OR_FOLLOWER if is_stale else _NONE

    def _read(
        self, offset: int, max_bytes: int, upper: int | None, at_least_one: bool, *, in_file: bool = True
    ) -> PartitionReadResult:
        """Read records from the log, and return them together with the log's offsets.

        The offsets are captured before the read, so that a concurrent append is not missed.
        """
        log = self.log
        read_result = empty_result(log)
        if offset == log.log_end_offset:
            read_result.next_offset = offset
            return read_result
        result = log.read(offset, max_bytes, upper=upper, at_least_one=at_least_one, in_file=in_file)
        if result.error is not _NONE:
            return error_result(result.error)
        read_result.records = result.records
        read_result.next_offset = result.next_offset
        read_result.blocking_read = result.blocking_read
        return read_result

    def _check_divergence(self, offset: int, last_fetched_epoch: int) -> PartitionReadResult | None:
        """Check whether a fetcher's log has diverged from this replica's log (KIP-595).

        Return None if it has not. Otherwise return a result with the diverging epoch or OFFSET_OUT_OF_RANGE.
        """
        log = self.log
        if last_fetched_epoch == log.latest_epoch and log.log_start_offset <= offset <= log.log_end_offset:
            return None  # The common case needs no epoch cache lookup.
        epoch, end = log.end_offset_for_epoch(last_fetched_epoch)
        if epoch < 0 or end < 0 or offset < log.log_start_offset:
            return error_result(ErrorCode.OFFSET_OUT_OF_RANGE)
        if epoch < last_fetched_epoch or end < offset:
            read_result = empty_result(log)
            read_result.diverging = (epoch, end)
            return read_result
        return None

    # Follower operations

    @property
    def fetch_position(self) -> tuple[int, int]:
        """The fetch offset and the last fetched epoch for this follower's next fetch request.

        If the log has no leader epochs, the fetch starts at the high watermark.
        """
        log = self.log
        epoch = log.latest_epoch
        return (log.log_end_offset, epoch) if epoch >= 0 else (log.high_watermark, -1)

    def append_as_follower(
        self, records: Records, *, leader_high_watermark: int, leader_log_start: int, checks_epoch: bool = True
    ) -> AppendResult:
        """Append records fetched from the leader, and update the high watermark and log start offset.

        `records` may be empty. The high watermark is capped at the local log end offset. With `checks_epoch`, the
        append stops before a batch of a later leader epoch.
        """
        assert self.role is _FOLLOWER
        log = self.log
        self.confirmed_epoch = self.leader_epoch
        if len(records):
            max_epoch = self.leader_epoch if checks_epoch else MAX_LEADER_EPOCH
            result = log.append_as_follower(records, max_epoch)
            if result.error is ErrorCode.OFFSET_OUT_OF_RANGE and self._restart_at_straddling_batch(
                records, leader_log_start
            ):
                result = log.append_as_follower(records, max_epoch)
            if result.error is not _NONE:
                return result
        else:
            result = _EMPTY_APPEND_RESULT
        high_watermark = min(leader_high_watermark, log.log_end_offset)
        if high_watermark > log.high_watermark:
            log.update_high_watermark(high_watermark)
        if log.log_start_offset < leader_log_start <= log.high_watermark:
            log.advance_log_start_offset(leader_log_start)
        return result

    def _restart_at_straddling_batch(self, records: Records, leader_log_start: int) -> bool:
        """Discard the follower's log if its end offset lies inside the first fetched batch.

        The log then restarts at the base offset of that batch. Return whether the log was restarted.

        This happens when DeleteRecords has moved the log start offset of either replica into a batch. No records are
        lost, because the local log is empty or lies entirely below the leader's log start offset.
        """
        first, log = RecordBatch(records), self.log
        end = log.log_end_offset
        has_nothing_else = leader_log_start >= end or log.log_start_offset == end
        fits = first.base_offset < end < first.next_offset and has_nothing_else
        return fits and self.truncate_fully_and_start_at(first.base_offset)

    def truncate_to(self, offset: int) -> bool:
        """Truncate the follower's log to `offset`. Return False if the disk failed. May raise `NoRoomForCopy`."""
        assert self.role is _FOLLOWER
        log, high_watermark = self.log, self.log.high_watermark
        try:
            log.truncate_to(offset)
        except OSError:
            return False
        if offset < high_watermark and log.log_dir.keeps_strays:
            message = "Leader %d of %s lacks the committed offsets %d to %d. This replica has truncated them"
            _log.error(message, self.leader_id, log.topic_partition, offset, high_watermark - 1)
        return True

    def truncate_fully_and_start_at(self, offset: int) -> bool:
        """Discard the follower's log and restart it at `offset`. Return False if the disk failed."""
        assert self.role is _FOLLOWER
        try:
            self.log.truncate_and_start_at(offset)
        except OSError:
            return False
        return True
