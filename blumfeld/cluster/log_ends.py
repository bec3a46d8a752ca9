"""Log end reports: a broker tells the controller where its logs of leaderless partitions end.

The controller compares the reports when no ISR or ELR member can lead (`controller/unclean_recovery.py`). A report is
a tagged field of BrokerHeartbeat that Apache Kafka does not define, so other controllers skip it. Heartbeats are used
because they are already authenticated and reach the controller before a broker is unfenced.

Invariants
- Every heartbeat has the field, even when it is empty. A heartbeat without it comes from a broker that cannot report.
- An entry names the leader epoch in which the partition has no leader. No replica appends or truncates in that epoch,
  so the entry is valid for exactly as long as the partition stays in it.
- Partitions with one replica are not reported, because there is nothing to compare.
- A report has at most `MAX_ENTRIES` entries. The remaining partitions follow as the reported ones get leaders.
"""

from __future__ import annotations

import struct
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.cluster.image.topics import NO_LEADER

if TYPE_CHECKING:
    from blumfeld.cluster.image.delta import MetadataDelta
    from blumfeld.cluster.image.topics import PartitionRegistration
    from blumfeld.cluster.replicas import ReplicaManager
    from blumfeld.storage.log import Log

LOG_ENDS_TAG: Final = 10_000
"""Far above the tags that Apache Kafka assigns, which count up from 0."""
UNUSABLE: Final = -2
"""`LogEnd.last_epoch` of a replica that lost records. Its `end_offset` is where the log ended before the loss."""

MAX_ENTRIES: Final = 100_000
"""Limits a report to 3.6 MB."""

_ENTRY: Final = struct.Struct(">16siiiq")

PartitionKey = tuple[bytes, int]
"""Topic id and partition index."""


class LogEnd(NamedTuple):
    """The end of one replica's log.

    Attributes:
        leader_epoch: the partition's leader epoch when the report was made.
        last_epoch: the leader epoch of the last record, -1 for a blank log.
        end_offset: the log end offset.
    """

    leader_epoch: int
    last_epoch: int
    end_offset: int


def encode_log_end(key: PartitionKey, end: LogEnd) -> bytes:
    """Encode one entry. A report is a concatenation of entries."""
    return _ENTRY.pack(*key, *end)


def decode_log_ends(report: bytes) -> dict[PartitionKey, LogEnd] | None:
    """Decode a report. Return None if it is malformed or too large."""
    if len(report) % _ENTRY.size or len(report) > MAX_ENTRIES * _ENTRY.size:
        return None
    return {
        (topic_id, index): LogEnd(leader_epoch, last_epoch, end_offset)
        for topic_id, index, leader_epoch, last_epoch, end_offset in _ENTRY.iter_unpack(report)
    }


class LogEndReporter:
    """Keeps the report of one broker up to date with its metadata."""

    def __init__(self, replicas: ReplicaManager) -> None:
        self._replicas = replicas
        self._entries: dict[PartitionKey, bytes] | None = None

    def report(self) -> bytes:
        """Return the current report. The first call must come after the replica manager has begun."""
        if self._entries is None:
            self._entries = {}
            for topic in self._replicas.image.topics.by_id.values():
                for index, registration in topic.partitions.items():
                    if registration.leader == NO_LEADER:
                        self._update(self._entries, topic.name, (topic.id, index), registration)
        return b"".join(islice(self._entries.values(), MAX_ENTRIES))

    def apply(self, delta: MetadataDelta) -> bool:
        """Follow a delta that the replica manager has applied. Return whether the report has new entries."""
        entries = self._entries
        if entries is None or delta.topics is None:
            return False
        for deleted in delta.topics.deleted.values() if entries else ():
            for index in deleted.partitions:
                entries.pop((deleted.id, index), None)
        has_news = False
        for topic, index, registration in delta.topics.changed_partitions():
            if registration.leader == NO_LEADER:
                has_news |= self._update(entries, topic.name, (topic.id, index), registration)
            elif entries:
                entries.pop((topic.id, index), None)
        return has_news

    def _update(
        self, entries: dict[PartitionKey, bytes], topic: str, key: PartitionKey, registration: PartitionRegistration
    ) -> bool:
        before = entries.pop(key, None)
        end = self._log_end(topic, key, registration)
        if end is None:
            return False
        entries[key] = encode_log_end(key, end)
        return entries[key] != before

    def _log_end(self, topic: str, key: PartitionKey, registration: PartitionRegistration) -> LogEnd | None:
        replicas = self._replicas
        if len(registration.replicas) == 1 or replicas.membership.node_id not in registration.replicas:
            return None
        partition = replicas.find(*key)
        if partition is None:
            return LogEnd(registration.leader_epoch, UNUSABLE, replicas.lost_end_offset(topic, key[1]))
        if partition.leader_epoch != registration.leader_epoch:
            return None  # the replica manager is in the middle of a delta; `apply` follows
        return LogEnd(partition.leader_epoch, _last_epoch(partition.log), partition.log_end_offset)


def _last_epoch(log: Log) -> int:
    """Return the epoch of the last record. An epoch without records says nothing about what the log holds."""
    if log.log_end_offset == 0:
        return -1
    return log.epochs.epoch_at(max(log.log_end_offset - 1, log.log_start_offset))
