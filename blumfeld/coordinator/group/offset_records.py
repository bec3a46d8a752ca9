"""Committed offsets and their `__consumer_offsets` records.

As in Apache Kafka 4.x, offsets are written as version 4, or as version 1 if the client set a retention time.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from functools import lru_cache
from struct import Struct
from typing import Final

from blumfeld.coordinator.runtime.decision import LogRecord
from blumfeld.protocol.messages.coordinator_log import encode_key, encode_value
from blumfeld.protocol.messages.offset_commit_record import OffsetCommitKey, OffsetCommitValue
from blumfeld.protocol.primitives import ZERO_UUID

OFFSET_VERSION: Final = 4
EXPIRING_OFFSET_VERSION: Final = 1
_PARTITION: Final = Struct(">i")
_VALUE_START: Final = Struct(">hqiB")
"""A version 4 value up to its metadata: the version, the offset, the leader epoch and the metadata's size plus 1."""
_MAX_SHORT_METADATA_BYTES: Final = 126
"""The longest metadata whose size prefix, a varint, has one byte."""
_TIMESTAMP: Final = Struct(">q")
_NO_TAGS: Final = b"\x00"
_TOPIC_ID_TAG: Final = b"\x01\x00\x10"  # One tagged field, whose tag is 0 and whose size is 16.


class CommittedOffset:
    """A committed offset with its metadata."""

    __slots__ = (
        "commit_timestamp_ms",
        "expire_timestamp_ms",
        "leader_epoch",
        "metadata",
        "offset",
        "record_offset",
        "topic_id",
    )

    def __init__(
        self,
        offset: int,
        leader_epoch: int,
        metadata: str,
        commit_timestamp_ms: int,
        expire_timestamp_ms: int = -1,
        topic_id: bytes = ZERO_UUID,
        record_offset: int = -1,
    ) -> None:
        self.offset = offset
        self.leader_epoch = leader_epoch
        self.metadata = metadata
        self.commit_timestamp_ms = commit_timestamp_ms
        self.expire_timestamp_ms = expire_timestamp_ms
        """The expiry time that the client requested (OffsetCommit up to version 4).

        The value -1 means that the broker's offset retention applies.
        """
        self.topic_id = topic_id
        self.record_offset = record_offset
        """The log offset of the commit record. Of two commits, the one with the later record wins (KIP-447)."""

    def __eq__(self, other: object) -> bool:
        return isinstance(other, CommittedOffset) and self._fields() == other._fields()

    def __hash__(self) -> int:
        return hash(self._fields())

    def __repr__(self) -> str:
        return f"CommittedOffset{self._fields()}"

    def _fields(self) -> tuple[int, int, str, int, int, bytes, int]:
        return (
            self.offset,
            self.leader_epoch,
            self.metadata,
            self.commit_timestamp_ms,
            self.expire_timestamp_ms,
            self.topic_id,
            self.record_offset,
        )


def offset_commit(group_id: str, topic: str, partition: int, committed: CommittedOffset) -> LogRecord:
    """Return the record of a committed offset.

    An offset with an expiry time is written as version 1, which has no leader epoch or topic ID.
    """
    expires = committed.expire_timestamp_ms != -1
    key = OffsetCommitKey(group=group_id, topic=topic, partition=partition)
    value = OffsetCommitValue(
        offset=committed.offset,
        leader_epoch=-1 if expires else committed.leader_epoch,
        metadata=committed.metadata,
        commit_timestamp=committed.commit_timestamp_ms,
        expire_timestamp=committed.expire_timestamp_ms,
        topic_id=ZERO_UUID if expires else committed.topic_id,
    )
    key_bytes = _key_prefix(group_id, topic) + _PARTITION.pack(partition)
    metadata = value.metadata.encode()
    if expires or len(metadata) > _MAX_SHORT_METADATA_BYTES:
        version = EXPIRING_OFFSET_VERSION if expires else OFFSET_VERSION
        return LogRecord(key, value, key_bytes, encode_value(value, version))
    # Almost every commit has this form, for which the generic encoder takes three times as long.
    start = _VALUE_START.pack(OFFSET_VERSION, value.offset, value.leader_epoch, len(metadata) + 1)
    tags = _NO_TAGS if value.topic_id == ZERO_UUID else _TOPIC_ID_TAG + value.topic_id
    return LogRecord(key, value, key_bytes, start + metadata + _TIMESTAMP.pack(value.commit_timestamp) + tags)


@lru_cache(maxsize=1024)
def _key_prefix(group_id: str, topic: str) -> bytes:
    """Encode the key of a committed offset without its last field, the partition."""
    return encode_key(OffsetCommitKey(group=group_id, topic=topic, partition=0))[: -_PARTITION.size]


def offset_tombstone(group_id: str, topic: str, partition: int) -> LogRecord:
    """Return the tombstone that deletes a committed offset."""
    key = OffsetCommitKey(group=group_id, topic=topic, partition=partition)
    return LogRecord(key, None, encode_key(key), None)


def committed_offset(value: OffsetCommitValue, record_offset: int) -> CommittedOffset:
    """Return the committed offset that the record at `record_offset` stores."""
    return CommittedOffset(
        value.offset,
        value.leader_epoch,
        value.metadata,
        value.commit_timestamp,
        value.expire_timestamp,
        value.topic_id,
        record_offset,
    )
