"""The implementation of `ShardLog` on top of this broker's `ReplicaManager`.

The partition is checked on every use, because it may be removed during any await.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.replica.acknowledgement import flush_if_due
from blumfeld.cluster.replica.partition import Role
from blumfeld.concurrency.executor import run_in_thread
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.log.results import AppendResult

if TYPE_CHECKING:
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.env.clock import Clock
    from blumfeld.protocol.primitives import Buffer, Bytes
    from blumfeld.storage.producer_state.state_manager import Verification

_ALL_IN_SYNC: Final = -1
_OFFLINE: Final = Role.OFFLINE
_MAX_READ_ATTEMPTS: Final = 10
"""A read in a thread returns no records if compaction has replaced its segment or left a gap at the segment's end."""


class ReplicaLog:
    """The log of one internal topic partition that this broker leads."""

    def __init__(self, replicas: ReplicaManager, partition: Partition, clock: Clock) -> None:
        self._replicas = replicas
        self._replica = partition
        self._clock = clock
        self._on_commit: Callable[[], None] | None = None
        self._is_closed = False

    @property
    def log_start_offset(self) -> int:
        return self._partition.log_start_offset

    @property
    def log_end_offset(self) -> int:
        return self._partition.log_end_offset

    @property
    def high_watermark(self) -> int:
        partition = self._partition
        flush_if_due(self._replicas, partition)  # A new leader can have unflushed records that it did not append.
        return partition.acknowledgeable_offset(_ALL_IN_SYNC)

    @property
    def leader_epoch(self) -> int:
        return self._partition.leader_epoch

    @property
    def max_batch_bytes(self) -> int:
        return self._partition.log.config.max_message_bytes

    def append(
        self, batch: Bytes, now_ms: int, *, verification: Verification | None = None, transaction_version: int = 0
    ) -> AppendResult:
        partition = self._find()
        if partition is None:
            return AppendResult(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        result = partition.append_as_leader(
            bytearray(batch),  # the log sets the offset in place, which is faster than writing two buffers
            acks=_ALL_IN_SYNC,
            now=self._clock.monotonic(),
            now_ms=now_ms,
            origin="coordinator",
            verification=verification,
            transaction_version=transaction_version,
        )
        flush_if_due(self._replicas, partition)
        return result

    def notify_waiters(self) -> None:
        partition = self._find()
        if partition is not None:
            self._replicas.notify_waiters(partition)

    async def read(self, offset: int, max_bytes: int) -> Buffer:
        for _ in range(_MAX_READ_ATTEMPTS):
            partition = self._find()
            if partition is None:
                raise OSError("the replica was removed")
            result = partition.log.read(offset, max_bytes)
            if result.blocking_read is None:
                break
            result = await run_in_thread(result.blocking_read)
            if len(result.records) or result.error is not ErrorCode.NONE:
                break
        if result.error is not ErrorCode.NONE:
            raise OSError(f"reading at offset {offset} failed: {result.error.name}")
        return result.records

    def delete_before(self, offset: int) -> None:
        partition = self._find()
        if partition is not None:
            partition.delete_records(min(offset, partition.high_watermark))
            self._replicas.notify_waiters(partition)

    def watch(self, on_commit: Callable[[], None]) -> None:
        self._on_commit = on_commit
        self._replicas.watch(self._partition, self)

    def close(self) -> None:
        self._is_closed = True
        self._replicas.unwatch(self._replica, self)
        self._on_commit = None

    # --- PartitionWatcher interface ---

    def on_append(self, partition: Partition) -> None:
        """Do nothing, because a coordinator waits only for records to be committed, not for appends."""

    def on_commit(self, partition: Partition) -> None:
        """Call the callback registered with `watch`, because more records may be committed."""
        if self._on_commit is not None:
            self._on_commit()

    def on_leadership(self, partition: Partition) -> None:
        """Do nothing, because the coordinator service already passes leadership changes to `CoordinatorRuntime`."""

    @property
    def _partition(self) -> Partition:
        partition = self._find()
        assert partition is not None, "the coordinator used a partition that was removed from this broker"
        return partition

    def _find(self) -> Partition | None:
        return None if self._is_closed or self._replica.role is _OFFLINE else self._replica
