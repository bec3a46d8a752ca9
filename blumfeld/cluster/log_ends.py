"""Encodes and decodes the log end offsets that brokers report to the controller for leaderless partitions.

The controller compares the reports when no ISR or ELR member can lead (`controller/unclean_recovery.py`). A report is a
tagged field of BrokerHeartbeat that Apache Kafka does not define, so Apache Kafka controllers skip it. Heartbeats are
used because they are already authenticated and reach the controller before a broker is unfenced.

Invariants:
- Every heartbeat has the field, even when it is empty. A heartbeat without it comes from a broker that cannot report.
- An entry names the leader epoch in which the partition has no leader. No replica appends or truncates in that epoch,
  so the entry is valid for exactly as long as the partition stays in it.
- Partitions with one replica are not reported, because there is nothing to compare.
- A report has at most `MAX_ENTRIES` entries. The remaining partitions are included in later reports, as the reported
  ones get leaders.
"""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

LOG_ENDS_TAG: Final = 10_000
"""The number of the tagged field in BrokerHeartbeat that holds the broker's log end offsets.

It is far above Apache Kafka's tags, which count up from 0.
"""
UNUSABLE: Final = -2
"""The special last leader epoch with which a broker reports that a replica has lost records.

The `end_offset` of such a replica is its log end offset before the loss.
"""
NOT_EMPTY: Final = -2
"""The special `end_offset` of a replica that has lost records, if its log ended at an unknown offset above 0."""

MAX_ENTRIES: Final = 100_000
"""The maximum number of partitions whose log end offsets one heartbeat reports. That many entries take 3.6 MB."""

_ENTRY: Final = struct.Struct(">16siiiq")

PartitionKey = tuple[bytes, int]
"""A topic ID and a partition index."""


class LogEnd(NamedTuple):
    """The end of one replica's log.

    Attributes:
        leader_epoch: the partition's leader epoch when the report was made.
        last_epoch: the leader epoch of the last record, -1 for an empty log.
        end_offset: the log end offset.
    """

    leader_epoch: int
    last_epoch: int
    end_offset: int


def encode_log_end(key: PartitionKey, end: LogEnd) -> bytes:
    """Encode the log end of one partition. A heartbeat carries a concatenation of these entries."""
    return _ENTRY.pack(*key, *end)


def decode_log_ends(report: bytes) -> dict[PartitionKey, LogEnd] | None:
    """Decode the log ends that a heartbeat carries. Return None if the data is malformed or too large."""
    if len(report) % _ENTRY.size or len(report) > MAX_ENTRIES * _ENTRY.size:
        return None
    return {
        (topic_id, index): LogEnd(leader_epoch, last_epoch, end_offset)
        for topic_id, index, leader_epoch, last_epoch, end_offset in _ENTRY.iter_unpack(report)
    }
