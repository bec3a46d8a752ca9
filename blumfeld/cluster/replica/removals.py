"""Tracks which of this broker's replicas the metadata log has removed, so that their logs can be deleted.

A log is deleted only when a replayed record says that its topic was deleted or its replica reassigned. A topic that is
merely absent from an image proves nothing: the metadata may have been damaged or replaced. A snapshot does not contain
the removal records, so a broker that learns of a removal only from a snapshot keeps the log as a stray log (renamed,
not deleted).

Invariant: only removals of logs that are stored on this broker are remembered, which bounds the memory used.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.cluster.metadata.topics import RECOVERING

if TYPE_CHECKING:
    from collections.abc import Callable

    from blumfeld.cluster.metadata.topics import TopicsDelta
    from blumfeld.storage.directories.stored_logs import StoredLog


class RecordedRemovals:
    """Collects the removals of the broker's replicas from metadata deltas."""

    def __init__(self, node_id: int) -> None:
        self._node_id = node_id
        self._deleted_topics: set[bytes] = set()
        self._reassigned: dict[tuple[bytes, int], int] = {}
        """The replicas that were reassigned away from this broker, by topic id and partition.

        Each value is the last leader epoch in which this broker had the replica.
        """
        self._recreated: dict[tuple[bytes, int, bytes], int] = {}
        """The replicas that an unclean election recreated in another log directory.

        The key is the topic id, the partition and the old directory id. The value is the leader epoch of the election.
        """

    def record(self, delta: TopicsDelta, is_stored: Callable[[bytes], bool]) -> None:
        """Collect the topic deletions and replica removals in a metadata delta.

        Only the topics for which `is_stored` returns true are considered.
        """
        node_id = self._node_id
        self._deleted_topics.update(filter(is_stored, delta.removed_ids))
        self._deleted_topics.difference_update(delta.changed)  # restoring a test snapshot reuses topic ids
        for topic_id, index, before, after in delta.placement_changes:
            if not is_stored(topic_id):
                continue
            if node_id not in after.replicas:
                if node_id in before.replicas:
                    self._reassigned[topic_id, index] = before.leader_epoch
                continue
            self._reassigned.pop((topic_id, index), None)
            is_elected = before.leader != node_id == after.leader and after.leader_recovery_state == RECOVERING
            if is_elected and before.directory(node_id) != after.directory(node_id):
                self._recreated[topic_id, index, before.directory(node_id)] = after.leader_epoch

    def clear(self) -> None:
        """Discard the collected removals after they have been applied."""
        self._deleted_topics.clear()
        self._reassigned.clear()
        self._recreated.clear()

    def allows_deletion(self, stored: StoredLog) -> bool:
        """Return whether the metadata log recorded a removal that allows this replica's log to be deleted.

        The removal is either the deletion of the topic or the reassignment of the replica to other brokers. A
        reassignment does not count if the log contains a newer leader epoch than the one at the reassignment.
        """
        if stored.topic_id is None:
            return False
        if stored.topic_id in self._deleted_topics:
            return True
        last_epoch = self._reassigned.get((stored.topic_id, stored.partition))
        return last_epoch is not None and stored.latest_epoch <= last_epoch

    def was_abandoned(self, stored: StoredLog) -> bool:
        """Return whether a stored log is obsolete because its replica was recreated in another log directory.

        This happens if an unclean election makes the replica the leader while the directory with the old log is
        missing.
        """
        if stored.topic_id is None:
            return False
        epoch = self._recreated.get((stored.topic_id, stored.partition, stored.directory_id))
        return epoch is not None and stored.latest_epoch < epoch
