"""Matches the logs on disk with the replicas that the metadata assigns to this broker.

This module decides which log a replica uses, which logs are deleted or kept as strays, and what happens to a replica
that has lost records.

Invariants:
- A log is deleted only if the metadata log has recorded its removal. Every other unwanted log is kept as a stray log
  (renamed, not deleted), unless the broker keeps its logs in memory.
- A replica that has lost records is not opened, so it cannot lead or acknowledge anything. The replica can be opened
  again when another replica leads, when an unclean election accepts the loss, or when the files are restored. As an
  exception, a partition's only replica continues without the missing records if its log is missing or ends early, and
  the remaining files are undamaged (`IncompleteLog`).
- A damaged log is set aside only after the leader has confirmed that it has its own log (`leader_check.py`), and only
  when the controller no longer counts this replica as a possible leader.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.metadata.directories import LOST_DIRECTORY, RESERVED_DIRECTORIES, UNASSIGNED_DIRECTORY
from blumfeld.cluster.metadata.topics import RECOVERING
from blumfeld.cluster.replica.removals import RecordedRemovals
from blumfeld.storage.causes import DeletionCause, StrayCause
from blumfeld.storage.errors import IncompleteLog, StorageError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from blumfeld.cluster.metadata.topics import PartitionRegistration, TopicsDelta, TopicsImage
    from blumfeld.storage.directories.stored_logs import StoredLog
    from blumfeld.storage.log.unified_log import Log
    from blumfeld.storage.log_manager import LogManager

_log = logging.getLogger("blumfeld.cluster.replica_logs")

UNCLEAN_ELECTION: Final = "blumfeld elect-leaders --unclean --topic {topic} --partition {index}"


def recovery_advice(topic: str, index: int, registration: PartitionRegistration) -> str:
    """Return advice for the operator on how to recover a replica that cannot be opened."""
    command = UNCLEAN_ELECTION.format(topic=topic, index=index)
    accept = f"restore the files and restart this broker, or accept the loss with an unclean election: `{command}`"
    if len(registration.replicas) == 1:
        return f"The partition has no other replica: {accept}"
    return f"This broker copies the partition again once another replica leads. If no other replica can lead, {accept}"


class ReplicaLogs:
    """Opens and removes a broker's replica logs on behalf of the replica manager."""

    def __init__(
        self, logs: LogManager, node_id: int, is_leader_intact: Callable[[str, int, PartitionRegistration], bool]
    ) -> None:
        self._is_leader_intact = is_leader_intact
        self._logs = logs
        self._node_id = node_id
        self._removals = RecordedRemovals(node_id)
        self._is_starting = True
        """Whether the logs found at startup have yet to be matched with the metadata."""
        self._found_topic_ids: set[bytes | None] | None = None

    def record_removals(self, delta: TopicsDelta, has_replica: Callable[[bytes], bool]) -> None:
        """Collect the topic deletions and replica removals in a metadata delta.

        Call this for every delta, before the delta is applied to the replicas.
        """
        for directory in self._logs.directories if delta.removed_ids else ():
            directory.strays.expire_topics(set(delta.removed_ids))
        if not self._is_starting:
            self._removals.clear()
            self._removals.record(delta, has_replica)
            return
        if self._found_topic_ids is None:
            self._found_topic_ids = {stored.topic_id for stored in self._logs.stored_logs()}
        found = self._found_topic_ids
        self._removals.record(delta, lambda topic_id: topic_id in found or has_replica(topic_id))

    def open(
        self, topic: str, topic_id: bytes, index: int, registration: PartitionRegistration, overrides: Mapping[str, str]
    ) -> Log:
        """Return the log of a replica.

        A missing log is created empty, unless it may have held records that the partition still needs.

        Raises:
            StorageError: The replica has lost records, or its log directory is offline or missing.
            OSError: The disk failed.
        """
        logs, directory = self._logs, registration.directory(self._node_id)
        self._remove_other_logs(topic, topic_id, index, registration)
        if len(registration.replicas) > 1:
            logs.damaged.verify(
                topic, index, overrides, leader_epoch=registration.leader_epoch, was_lost=directory == LOST_DIRECTORY
            )
        if self.is_loss_accepted(registration):
            logs.damaged.accept_loss(topic, index)
            log = logs.create(topic, index, topic_id, overrides, directory_id=directory)
            if not log.is_on_disk:
                logs.damaged.mark_recreated(log, registration.leader_epoch)
            return log
        self._handle_loss(topic, index, registration)
        holds_data = self._holds_data(registration)
        return logs.create(topic, index, topic_id, overrides, directory_id=directory, holds_data=holds_data)

    def is_loss_accepted(self, registration: PartitionRegistration) -> bool:
        """Return whether this replica may be opened even though it has lost records.

        That is the case if an unclean election has made it the partition's leader and its log directory is online.
        """
        return (
            registration.leader == self._node_id
            and registration.leader_recovery_state == RECOVERING
            and registration.directory(self._node_id) in self._logs.directory_ids()
        )

    def _handle_loss(self, topic: str, index: int, registration: PartitionRegistration) -> None:
        """Handle a replica whose log has lost records.

        If another replica leads with an intact log and this one cannot lead, the log is renamed to a stray log and the
        partition is replicated again from the leader. If this is the only replica and its log lacks files but is
        otherwise undamaged, the replica continues without the lost records. Otherwise the replica cannot be opened.
        """
        logs, node_id = self._logs, self._node_id
        is_replicated = len(registration.replicas) > 1
        damage = logs.damaged.damage_of(topic, index)
        if damage is None:
            was_lost = registration.directory(node_id) == LOST_DIRECTORY and logs.get(topic, index) is None
            if was_lost and is_replicated and not registration.has_leader:
                raise StorageError(f"the log of {topic}-{index} was lost before this broker started")
        elif registration.has_leader and not self._may_lead(registration):
            if not self._is_leader_intact(topic, index, registration):
                raise damage
            for stored in logs.stored_logs((topic, index)):
                if stored.log is None:
                    logs.damaged.set_aside(stored, StrayCause.DAMAGED_LOG)
            _log.warning("Copying %s-%d from broker %d again: %s", topic, index, registration.leader, damage)
        elif not is_replicated and isinstance(damage, IncompleteLog):
            _log.error(
                "%s-%d has lost records and has no other replica to restore them from; continuing without them: %s",
                topic,
                index,
                damage,
            )
            logs.damaged.accept_loss(topic, index)

    def _holds_data(self, registration: PartitionRegistration) -> bool:
        """Return whether this replica's existing log may hold records that the partition still needs.

        Such a replica must not be recreated with an empty log while its log directory is offline or missing.
        """
        directory = registration.directory(self._node_id)
        if directory == UNASSIGNED_DIRECTORY and registration.partition_epoch == 0:
            return False  # the partition is just being created
        is_assigned = int.from_bytes(directory, "big") >= RESERVED_DIRECTORIES
        return self._may_lead(registration) or (is_assigned and not registration.has_leader)

    def _may_lead(self, registration: PartitionRegistration) -> bool:
        return self._node_id in (*registration.isr, *registration.elr, *registration.last_known_elr)

    def _remove_other_logs(self, topic: str, topic_id: bytes, index: int, registration: PartitionRegistration) -> None:
        """Remove the stale logs that have the same topic name and partition number as this replica.

        An example is the log of an earlier topic with the same name.
        """
        logs, directory = self._logs, registration.directory(self._node_id)
        for stored in logs.stored_logs((topic, index)):
            if stored.topic_id not in (None, topic_id):
                self._remove(stored, StrayCause.WRONG_TOPIC_ID)
                # The id itself may be corrupt. An empty log must not lead in place of the records that were set aside.
                is_in_doubt = not self._removals.allows_deletion(stored) and stored.directory_id == directory
                if is_in_doubt and len(registration.replicas) > 1 and self._may_lead(registration):
                    logs.damaged.mark_lost(
                        stored, f"the log of {topic}-{index} had the wrong topic ID and is now a stray log"
                    )
            elif stored.directory_id != directory and self._removals.was_abandoned(stored):
                logs.remove(stored, StrayCause.SUPERSEDED)
        if logs.has_futures:
            logs.futures.choose(topic, index, topic_id, directory)
        # A power failure can lose partition.metadata but keep the records. A possible leader keeps serving them.
        current = logs.get(topic, index)
        if current is not None and current.topic_id is None and not self._may_lead(registration):
            for stored in logs.stored_logs((topic, index)):
                if stored.log is current:
                    logs.damaged.set_aside(stored, StrayCause.WRONG_TOPIC_ID)

    def remove(self, topic: str, index: int) -> None:
        """Remove the logs of a replica that the metadata no longer assigns to this broker.

        A log is deleted if the metadata log recorded its removal, and kept as a stray log otherwise.
        """
        for stored in self._logs.stored_logs((topic, index)):
            self._remove(stored, StrayCause.UNASSIGNED)

    def remove_unassigned(self, topics: TopicsImage) -> int:
        """Remove the unassigned logs that were found at startup, and return their number.

        A log is unassigned if it belongs to no replica of this broker. It is deleted if the metadata log recorded its
        removal, and kept as a stray log otherwise.
        """
        count = 0
        for stored in self._logs.stored_logs():
            registration = topics.partition_by_name(stored.topic, stored.partition)
            if registration is None or self._node_id not in registration.replicas:
                self._remove(stored, StrayCause.UNASSIGNED)
                count += 1
        self._is_starting, self._found_topic_ids = False, None
        return count

    def _remove(self, stored: StoredLog, cause_to_keep: StrayCause) -> None:
        if not self._removals.allows_deletion(stored):
            self._logs.remove(stored, cause_to_keep)
            return
        if self._is_starting:
            _log.info(
                "Deleting the log of %s-%d because the cluster metadata shows that this replica was removed",
                stored.topic,
                stored.partition,
            )
        self._logs.remove(stored, DeletionCause.REMOVED_REPLICA)
