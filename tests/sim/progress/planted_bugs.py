"""Plants bugs that lose nothing, and that stop progress only while faults last or while a neighbour is busy.

Each function patches one decision through pytest's monkeypatch, or any object with the same `setattr`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import pytest

from blumfeld.broker.share.delivery_state import DeliveryState
from blumfeld.cluster.controller import partition_change_builder
from blumfeld.cluster.controller.heartbeat_manager import BrokerSessions
from blumfeld.cluster.membership.broker_lifecycle import BrokerLifecycle
from blumfeld.cluster.raft.core import voter_changes
from blumfeld.cluster.replica.alter_partition_manager import AlterPartitionQueue
from blumfeld.cluster.replica.leader_state import LeaderState
from blumfeld.coordinator.group.expiry import Expiry
from blumfeld.coordinator.group.group_metadata_manager import GroupMachine
from blumfeld.coordinator.group.rebalance import Rebalances
from blumfeld.coordinator.txn.marker_sender import MarkerSender
from blumfeld.coordinator.txn.transaction_state_manager import ABORT_KEY, EXPIRE_KEY, TransactionMachine
from blumfeld.protocol.errors import ErrorCode
from blumfeld.storage.cleaner.log_cleaner import LogCleaner
from blumfeld.storage.log import retention
from blumfeld.storage.producer_state.state_manager import ProducerStates
from tests.sim.progress.table import NoProgress, run
from tests.sim.transactions.planted_bugs import Patcher


def count_any_fetch_as_caught_up(patch: Patcher) -> None:
    """Keep a follower in the ISR as long as it fetches, however far behind it is."""

    def mark_caught_up(self, end_offset):
        for follower in self.followers.values():
            original(self, min(follower.log_end_offset, end_offset))

    original = LeaderState.mark_caught_up
    patch.setattr(LeaderState, "mark_caught_up", mark_caught_up)


def keep_isr_at_its_minimum(patch: Patcher) -> None:
    """Remove no lagging follower from an ISR that has only min.insync.replicas members."""

    def shrink(self, now):
        return len(self.isr.committed) > self.min_in_sync and original(self, now)

    original = LeaderState.shrink
    patch.setattr(LeaderState, "shrink", shrink)


def forget_rejected_topic_deletion(patch: Patcher) -> None:
    """Let a topic's deletion replace the tombstones that an earlier one has yet to write."""

    def on_topics_deleted(self, deleted):
        self._to_delete = {}
        return original(self, deleted)

    original = Expiry.on_topics_deleted
    patch.setattr(Expiry, "on_topics_deleted", on_topics_deleted)


def replace_replica_only_with_full_isr(patch: Patcher) -> None:
    """Let a reassignment that keeps the replication factor wait for the replicas that it does not change."""

    def complete_reassignment(replicas, isr, removing, adding):
        if len(adding) == len(removing) and not set(replicas) <= {*isr, *removing}:
            return None
        return original(replicas, isr, removing, adding)

    original = partition_change_builder.complete_reassignment
    patch.setattr(partition_change_builder, "complete_reassignment", complete_reassignment)


def delete_records_on_fenced_replicas_too(patch: Patcher) -> None:
    """Let DeleteRecords wait for the replicas on fenced brokers."""

    def low_watermark(self):
        return min(replica.log_start_offset for replica in (self.log, *self.followers.values()))

    patch.setattr(LeaderState, "low_watermark", property(low_watermark))


def shut_down_after_fenced_brokers_too(patch: Patcher) -> None:
    """Let a controlled shutdown wait until fenced brokers have the metadata."""

    def lowest_active_offset(self, cluster):
        return original(self, cluster) if all(not broker.fenced for broker in cluster.brokers.values()) else -1

    original = BrokerSessions.lowest_active_offset
    patch.setattr(BrokerSessions, "lowest_active_offset", lowest_active_offset)


def drop_isr_changes_that_time_out(patch: Patcher) -> None:
    """Do not repeat an AlterPartition request that no controller has answered."""

    def handle_failure(self, error):
        self._in_flight = {}
        return []

    patch.setattr(AlterPartitionQueue, "handle_failure", handle_failure)


def stop_writes_without_a_controller(patch: Patcher) -> None:
    """Take heartbeats that fail for a pause of the broker's process."""
    patch.setattr(BrokerLifecycle, "_extend_unbroken_lease", lambda self, sent_at: None)


def change_voters_only_if_all_fetch(patch: Patcher) -> None:
    """Reject a voter change while any voter is behind."""

    def check_change_allowed(core):
        others = [voter.key for voter in core.log.voters if voter.key != core.key]
        if any(core.now - core.role.voters[key.id].last_fetch > 1_000 for key in others):
            return ErrorCode.REQUEST_TIMED_OUT, "a voter is behind"
        return original(core)

    original = voter_changes._check_change_allowed
    patch.setattr(voter_changes, "_check_change_allowed", check_change_allowed)


def hold_markers_for_an_offline_partition(patch: Patcher) -> None:
    """Send no marker of a transaction until all of its partitions have leaders."""

    def route(self, pending, partitions):
        found = [self._replicas.image.topics.partition_by_name(*partition) for partition in partitions]
        if all(registration is None or registration.has_leader for registration in found):
            original(self, pending, partitions)
        else:
            self._schedule_retry(pending, set(partitions))

    original = MarkerSender._route
    patch.setattr(MarkerSender, "_route", route)


def retry_only_the_last_failed_markers(patch: Patcher) -> None:
    """Let the markers that fail at one leader replace those that already wait for a retry."""

    def schedule_retry(self, pending, partitions):
        pending.retrying = set()
        original(self, pending, partitions)

    original = MarkerSender._schedule_retry
    patch.setattr(MarkerSender, "_schedule_retry", schedule_retry)


def extend_rebalance_with_each_heartbeat(patch: Patcher) -> None:
    """Restart the rebalance timeout together with a member's session timeout."""

    def renew_session(self, group, member, timeout_ms=None):
        original(self, group, member, timeout_ms)
        if group.awaiting_join and group.generation:
            self._timers.schedule(("join", group.group_id), group.rebalance_timeout_ms)

    original = Rebalances.renew_session
    patch.setattr(Rebalances, "renew_session", renew_session)


# Bugs that need a busy neighbour


def _precede(patch: Patcher, owner: type, name: str, action: Callable) -> None:
    """Call `action` with the instance before each call of a method."""

    def method(self, *arguments):
        action(self)
        return original(self, *arguments)

    original = getattr(owner, name)
    patch.setattr(owner, name, method)


def postpone_aborts_with_each_transaction(patch: Patcher) -> None:
    """Restart the check for transaction timeouts whenever a producer adds a partition."""

    def restart_timer(self):
        self._timers.schedule(ABORT_KEY, self._config.abort_interval_ms)

    _precede(patch, TransactionMachine, "add_partitions", restart_timer)


def postpone_id_expiry_with_each_producer(patch: Patcher) -> None:
    """Restart the check for unused transactional IDs with each InitProducerId request."""

    def restart_timer(self):
        self._timers.schedule(EXPIRE_KEY, self._config.expiration_interval_ms)

    _precede(patch, TransactionMachine, "initialize", restart_timer)


def postpone_group_expiry_with_each_commit(patch: Patcher) -> None:
    """Restart the check for expired offsets and groups whenever any group commits."""
    _precede(patch, GroupMachine, "commit", lambda self: self._expiry.start())


def renew_all_locks_with_each_acquisition(patch: Patcher) -> None:
    """Give all acquired records of a share-partition the deadline of the latest lock."""

    def lock(self, run, member, until_ms):
        original(self, run, member, until_ms)
        for other in self.runs:
            if other.member:
                other.locked_until_ms = until_ms

    original = DeliveryState.lock
    patch.setattr(DeliveryState, "lock", lock)


def expire_producers_only_together(patch: Patcher) -> None:
    """Measure the idle time of each producer from the partition's latest write."""

    def expire(self, now_ms, after_ms):
        is_idle = all(now_ms - producer.last_timestamp >= after_ms for producer in self.by_id.values())
        return original(self, now_ms, after_ms) if is_idle else 0

    original = ProducerStates.expire
    patch.setattr(ProducerStates, "expire", expire)


def expire_segments_only_together(patch: Patcher) -> None:
    """Measure the age of each segment from the log's latest record."""

    def start_offset_by_time(log, now_ms, defer):
        start = original(log, now_ms, defer)
        return start if start == log.log_end_offset else 0

    original = retention._start_offset_by_time
    patch.setattr(retention, "_start_offset_by_time", start_offset_by_time)


def compact_only_the_first_dirty_log(patch: Patcher) -> None:
    """End the cleaner's search at the first log that needs compaction, and back off after each round."""

    def start_next(self, logs, now_ms, on_step):
        any(self.start([log], now_ms, on_step) for log in logs)
        return False

    patch.setattr(LogCleaner, "_start_next", start_next)


class Cell(NamedTuple):
    fault: str
    operation: str


BUSY = "neighbours_are_busy"
PLANTS: dict[Callable[[Patcher], None], Cell] = {
    count_any_fetch_as_caught_up: Cell("follower_is_slow", "shrink_isr_under_load"),
    keep_isr_at_its_minimum: Cell("follower_is_slow", "shrink_isr_under_load"),
    forget_rejected_topic_deletion: Cell("writes_are_rejected", "remove_offsets_of_deleted_topics"),
    replace_replica_only_with_full_isr: Cell("follower_is_down", "reassign_to.replace_follower"),
    delete_records_on_fenced_replicas_too: Cell("follower_is_down", "delete_records"),
    shut_down_after_fenced_brokers_too: Cell("follower_is_down", "restart_broker.stop"),
    drop_isr_changes_that_time_out: Cell("isr_changes_cannot_be_committed", "produce_with_acks_all"),
    stop_writes_without_a_controller: Cell("quorum_has_no_majority", "produce_with_acks_all"),
    change_voters_only_if_all_fetch: Cell("active_controller_has_no_power", "replace_voter"),
    hold_markers_for_an_offline_partition: Cell("follower_is_down", "commit_beside_an_unavailable_partition.offline"),
    retry_only_the_last_failed_markers: Cell("follower_is_down", "commit_to_two_unavailable_partitions"),
    extend_rebalance_with_each_heartbeat: Cell("follower_is_down", "replace_stuck_member.classic"),
    postpone_aborts_with_each_transaction: Cell(BUSY, "abort_abandoned_transactions"),
    postpone_id_expiry_with_each_producer: Cell(BUSY, "expire_transactional_id_beside_an_open_transaction"),
    postpone_group_expiry_with_each_commit: Cell(BUSY, "remove_group_of_dead_member.consumer"),
    renew_all_locks_with_each_acquisition: Cell(BUSY, "redeliver_records_of_stuck_member"),
    expire_producers_only_together: Cell(BUSY, "expire_producer_beside_an_open_transaction"),
    expire_segments_only_together: Cell(BUSY, "apply_retention.time"),
    compact_only_the_first_dirty_log: Cell(BUSY, "compact_up_to_an_open_transaction"),
}
"""Each planted bug, and a fault and an operation that detect it."""


def is_detected(plant: Callable[[Patcher], None]) -> bool:
    """Return whether the bug's operation completes its preparation, and then makes no progress."""
    fault, operation = PLANTS[plant]
    with pytest.MonkeyPatch.context() as patch:
        plant(patch)
        try:
            run(fault, only=[operation])
        except NoProgress as error:
            return operation in str(error) and "before the fault" not in str(error)
    return False
