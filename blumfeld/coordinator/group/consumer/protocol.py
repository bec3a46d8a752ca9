"""Decode subscriptions and encode assignments for the classic members of a consumer group."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.coordinator.group.modern.errors import RequestRejected
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.messages.consumer_protocol import ConsumerProtocolAssignment, ConsumerProtocolSubscription
from blumfeld.protocol.messages.coordinator_log import encode_versioned

if TYPE_CHECKING:
    from blumfeld.coordinator.group.modern.group import Assignment
    from blumfeld.coordinator.group.modern.metadata import Metadata

LATEST_VERSION = 3


def _version(data: bytes) -> int:
    """Return the version prefix of an encoded subscription, capped at `LATEST_VERSION`.

    Newer versions only add fields, so a newer subscription can be decoded as `LATEST_VERSION`.
    """
    if len(data) < 2:
        raise ProtocolError("the consumer protocol data has no version prefix")
    version = int.from_bytes(data[:2], "big", signed=True)
    if version < 0:
        raise ProtocolError(f"invalid consumer protocol version {version}")
    return min(version, LATEST_VERSION)


def subscription(metadata: bytes) -> ConsumerProtocolSubscription:
    """Decode a consumer's subscription. Raise ProtocolError if it is malformed."""
    return ConsumerProtocolSubscription.decode(memoryview(metadata)[2:], _version(metadata))


def assigned_topics(data: bytes) -> set[str]:
    """Return the topics in a classic member's assignment. The result is empty if the assignment is malformed."""
    try:
        decoded = ConsumerProtocolAssignment.decode(memoryview(data)[2:], _version(data))
    except ProtocolError:
        return set()
    return {part.topic for part in decoded.assigned_partitions if part.partitions}


def partitions(metadata: Metadata, data: bytes) -> dict[bytes, tuple[int, ...]]:
    """Decode a classic member's assignment and return its partitions by topic ID.

    Partitions that do not exist are left out. Raise RequestRejected if the assignment contains user data.
    """
    if not data:
        return {}
    decoded = ConsumerProtocolAssignment.decode(memoryview(data)[2:], _version(data))
    if decoded.user_data:
        raise RequestRejected(
            ErrorCode.GROUP_ID_NOT_FOUND,
            "Cannot upgrade the classic group to a consumer group: its assignor uses custom user data, "
            "which would be lost.",
        )
    by_topic_id = {}
    for part in decoded.assigned_partitions:
        topic = metadata.topic(part.topic)
        existing = (
            () if topic is None else tuple(sorted({p for p in part.partitions if 0 <= p < topic.partition_count}))
        )
        if topic is not None and existing:
            by_topic_id[topic.id] = existing
    return by_topic_id


def assignment(metadata: Metadata, target: Assignment, subscription: bytes) -> bytes:
    """Encode an assignment in the same protocol version as the member's subscription."""
    parts = [
        ConsumerProtocolAssignment.TopicPartition(topic=topic.name, partitions=list(partitions))
        for topic_id, partitions in target.items()
        if (topic := metadata.topic_by_id(topic_id)) is not None
    ]
    return encode_versioned(ConsumerProtocolAssignment(assigned_partitions=parts), _version(subscription))
