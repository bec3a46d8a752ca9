"""Plants bugs that span several components to verify that the full-cluster simulation detects them.

Each function patches one decision through pytest's monkeypatch, or any object with the same `setattr`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from blumfeld.broker.api import produce
from blumfeld.cluster.raft.core import election
from blumfeld.cluster.replica.partition import ACKS_ALL, Partition
from blumfeld.coordinator.group.offsets import Offsets
from blumfeld.coordinator.runtime.coordinator_runtime import CoordinatorRuntime
from blumfeld.coordinator.runtime.replica_log import ReplicaLog
from blumfeld.protocol.batch import RecordBatch
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.directories.quarantine import Quarantine
from blumfeld.storage.log import append, truncation
from blumfeld.storage.producer_state.state_manager import ProducerStates
from tests.sim.transactions.planted_bugs import Patcher


def acknowledge_before_replication(patch: Patcher) -> None:
    """Acknowledge an acks=all write as soon as the leader has appended it."""

    def commit_state(self: Partition, offset: int, acks: int) -> ErrorCode | None:
        return original(self, offset, 1)

    original = Partition.commit_state
    patch.setattr(Partition, "commit_state", commit_state)


def acknowledge_retries_before_flush(patch: Patcher) -> None:
    """Acknowledge the retry of a batch without waiting for the flush of the original."""

    def track_append(broker: Any, partition: Partition, result: Any, response: Any, acks: int, operation: Any) -> None:
        is_replicated = acks != ACKS_ALL or partition.high_watermark > result.last_offset
        if not (result.duplicate and is_replicated):
            original(broker, partition, result, response, acks, operation)

    original = produce._track_append
    patch.setattr(produce, "_track_append", track_append)


def respond_before_commit(patch: Patcher) -> None:
    """Let coordinators respond before their records are committed."""
    patch.setattr(ReplicaLog, "high_watermark", property(lambda self: self._partition.log_end_offset))


def coordinate_without_loading(patch: Patcher) -> None:
    """Let a newly elected coordinator serve requests without loading its log."""

    def elected(self: CoordinatorRuntime[Any], index: int, log: Any) -> None:
        if index not in self._shards:
            shard = self._shards[index] = self._new_shard(index, log)
            shard.activate()

    patch.setattr(CoordinatorRuntime, "elected", elected)


def read_above_high_watermark(patch: Patcher) -> None:
    """Serve consumers records above the high watermark."""

    def read(self: Partition, offset: int, max_bytes: int, upper: int | None, *rest: Any, **more: Any) -> Any:
        return original(self, offset, max_bytes, None, *rest, **more)

    original = Partition._read
    patch.setattr(Partition, "_read", read)


def forget_producers_with_the_leader(patch: Patcher) -> None:
    """Skip producer state on followers, so that the next leader appends a retried batch again."""

    def stage(log: Any, batches: list[RecordBatch]) -> Any:
        staged = original(log, batches)
        for batch in batches:
            if not batch.is_transactional:
                staged.producers.pop(batch.producer_id, None)
        return staged

    original = append._stage_fetched
    patch.setattr(append, "_stage_fetched", stage)


def take_open_transactions_for_committed(patch: Patcher) -> None:
    """Ignore open transactions in the last stable offset."""
    patch.setattr(ProducerStates, "first_unstable_offset", property(lambda self: -1))


def keep_producer_state_after_truncation(patch: Patcher) -> None:
    """Keep the producer state of batches that a follower truncates."""
    patch.setattr(truncation, "rebuild_producers", lambda log, end: None)


def forget_votes(patch: Patcher) -> None:
    """Grant a vote without recording it, which allows a second vote in the same epoch."""
    patch.setattr(election, "_vote_for", lambda core, candidate: None)


def accept_commits_of_zombie_members(patch: Patcher) -> None:
    """Accept offset commits without checking the member ID or generation."""
    patch.setattr(Offsets, "_validate_commit", lambda self, request, version: ErrorCode.NONE)


def truncate_without_a_copy(patch: Patcher) -> None:
    """Keep no copy of the batches that recovery cuts off a segment."""
    patch.setattr(Quarantine, "copy", lambda *arguments: None)


PLANTS: dict[Callable[[Patcher], None], int] = {
    acknowledge_before_replication: 1,
    acknowledge_retries_before_flush: 6,
    respond_before_commit: 1,
    coordinate_without_loading: 0,
    read_above_high_watermark: 0,
    forget_producers_with_the_leader: 1,
    take_open_transactions_for_committed: 0,
    keep_producer_state_after_truncation: 0,
    forget_votes: 0,
    accept_commits_of_zombie_members: 0,
    truncate_without_a_copy: 2,
}
"""Each planted bug and the first seed that detects it. A change in event order may change these seeds."""
