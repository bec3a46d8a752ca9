"""Bugs between two rooms, made on purpose: if no seed notices, it is the simulation that is broken.

Each is a function that patches one decision, with pytest's monkeypatch (or anything with its `setattr`).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol

from blumfeld.cluster.raft.core import election
from blumfeld.cluster.replica.partition import Partition
from blumfeld.coordinator.group.offsets import Offsets
from blumfeld.coordinator.runtime.coordinator_runtime import CoordinatorRuntime
from blumfeld.coordinator.runtime.replica_log import ReplicaLog
from blumfeld.protocol.batch import RecordBatch
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.log import appending, truncation
from blumfeld.storage.producer_state.state_manager import ProducerStates


class Patcher(Protocol):
    """pytest.MonkeyPatch, or whatever patches."""

    def setattr(self, target: Any, name: str, value: Any) -> None: ...


def acknowledge_what_one_replica_has(patch: Patcher) -> None:
    """Produce with acks=all is answered when the leader has written it."""

    def commit_state(self: Partition, offset: int) -> ErrorCode | None:
        return ErrorCode.NONE if self.is_leader else ErrorCode.NOT_LEADER_OR_FOLLOWER

    patch.setattr(Partition, "commit_state", commit_state)


def answer_before_the_log_is_committed(patch: Patcher) -> None:
    """Coordinators answer when they have written: a committed position may be gone with them."""
    patch.setattr(ReplicaLog, "high_watermark", property(lambda self: self._partition.log_end_offset))


def coordinate_without_loading(patch: Patcher) -> None:
    """A coordinator that is elected takes requests before it has read its log."""

    def elected(self: CoordinatorRuntime[Any], index: int, log: Any) -> None:
        if index not in self._shards:
            shard = self._shards[index] = self._new_shard(index, log)
            shard.activate()

    patch.setattr(CoordinatorRuntime, "elected", elected)


def show_what_may_be_truncated(patch: Patcher) -> None:
    """Consumers are given what the leader has, not what is below the high watermark."""

    def read(self: Partition, offset: int, max_bytes: int, upper: int | None, *rest: Any, **more: Any) -> Any:
        return original(self, offset, max_bytes, None, *rest, **more)

    original = Partition._read
    patch.setattr(Partition, "_read", read)


def forget_producers_with_the_leader(patch: Patcher) -> None:
    """Followers do not note who has written what: the next leader takes a repeated batch for a new one."""

    def stage(log: Any, batches: list[RecordBatch]) -> Any:
        staged = original(log, batches)
        for batch in batches:
            if not batch.is_transactional:
                staged.producers.pop(batch.producer_id, None)
        return staged

    original = appending._stage_fetched
    patch.setattr(appending, "_stage_fetched", stage)


def take_open_transactions_for_committed(patch: Patcher) -> None:
    """The last stable offset is the high watermark."""
    patch.setattr(ProducerStates, "first_unstable_offset", property(lambda self: -1))


def keep_producer_state_after_truncation(patch: Patcher) -> None:
    """A follower that truncates keeps the producer state of the removed batches."""
    patch.setattr(truncation, "rebuild_producers", lambda log, end: None)


def forget_votes(patch: Patcher) -> None:
    """A voter grants its vote without recording it, so it can vote again in the same epoch."""
    patch.setattr(election, "_vote_for", lambda core, candidate: None)


def accept_commits_of_zombie_members(patch: Patcher) -> None:
    """The group coordinator does not check the member or the generation of an offset commit."""
    patch.setattr(Offsets, "_commit_refusal", lambda self, request, version: ErrorCode.NONE)


PLANTS: dict[Callable[[Patcher], None], int] = {
    acknowledge_what_one_replica_has: 1,
    answer_before_the_log_is_committed: 0,
    coordinate_without_loading: 0,
    show_what_may_be_truncated: 0,
    forget_producers_with_the_leader: 1,
    take_open_transactions_for_committed: 0,
    keep_producer_state_after_truncation: 0,
    forget_votes: 0,
    accept_commits_of_zombie_members: 0,
}
"""And the first seed that notices each. What changes the order of events may have another one do so."""
