"""The consumer group records of Apache Kafka 4.4 (key types 3 to 8 and 16)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.coordinator.group.records import record, tombstone
from blumfeld.protocol.messages.offsets_log import (
    ConsumerGroupCurrentMemberAssignmentKey,
    ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupMemberMetadataKey,
    ConsumerGroupMemberMetadataValue,
    ConsumerGroupMetadataKey,
    ConsumerGroupMetadataValue,
    ConsumerGroupPartitionMetadataKey,
    ConsumerGroupRegularExpressionKey,
    ConsumerGroupRegularExpressionValue,
    ConsumerGroupTargetAssignmentMemberKey,
    ConsumerGroupTargetAssignmentMemberValue,
    ConsumerGroupTargetAssignmentMetadataKey,
    ConsumerGroupTargetAssignmentMetadataValue,
)

if TYPE_CHECKING:
    from blumfeld.coordinator.group.consumer.group import ResolvedRegex
    from blumfeld.coordinator.group.consumer.member import ConsumerMember, Owned
    from blumfeld.coordinator.group.modern.group import Assignment
    from blumfeld.coordinator.runtime.decision import LogRecord

_VERSION = 0
_Classic = ConsumerGroupMemberMetadataValue.ClassicMemberMetadata
_OwnedTopic = ConsumerGroupCurrentMemberAssignmentValue.TopicPartitions
_TargetTopic = ConsumerGroupTargetAssignmentMemberValue.TopicPartition


def group_epoch(group_id: str, epoch: int, metadata_hash: int) -> LogRecord:
    """Return the record with the group epoch and the hash of the subscribed topics' metadata."""
    value = ConsumerGroupMetadataValue(epoch=epoch, metadata_hash=metadata_hash)
    return record(ConsumerGroupMetadataKey(group_id=group_id), value, _VERSION)


def group_tombstone(group_id: str) -> LogRecord:
    return tombstone(ConsumerGroupMetadataKey(group_id=group_id))


def subscription_metadata_tombstone(group_id: str) -> LogRecord:
    """Return a tombstone for the group's subscription metadata, a record type that Kafka wrote before version 4.1."""
    return tombstone(ConsumerGroupPartitionMetadataKey(group_id=group_id))


def member(group_id: str, member: ConsumerMember) -> LogRecord:
    """Return the metadata record of a member."""
    classic = member.classic
    value = ConsumerGroupMemberMetadataValue(
        instance_id=member.instance_id,
        rack_id=member.rack_id,
        client_id=member.client_id,
        client_host=member.client_host,
        subscribed_topic_names=list(member.subscribed_topics),
        subscribed_topic_regex=member.subscribed_regex,
        rebalance_timeout_ms=member.rebalance_timeout_ms,
        server_assignor=member.server_assignor,
        classic_member_metadata=None
        if classic is None
        else _Classic(
            session_timeout_ms=classic.session_timeout_ms,
            supported_protocols=[
                _Classic.SupportedProtocol(name=name, metadata=metadata) for name, metadata in classic.protocols
            ],
        ),
    )
    return record(ConsumerGroupMemberMetadataKey(group_id=group_id, member_id=member.member_id), value, _VERSION)


def target(group_id: str, member_id: str, assignment: Assignment) -> LogRecord:
    """Return the target assignment record of a member."""
    value = ConsumerGroupTargetAssignmentMemberValue(
        topic_partitions=[
            _TargetTopic(topic_id=topic_id, partitions=list(partitions)) for topic_id, partitions in assignment.items()
        ]
    )
    return record(ConsumerGroupTargetAssignmentMemberKey(group_id=group_id, member_id=member_id), value, _VERSION)


def target_epoch(group_id: str, epoch: int, timestamp_ms: int) -> LogRecord:
    """Return the record with the group epoch for which the target assignment was computed."""
    value = ConsumerGroupTargetAssignmentMetadataValue(assignment_epoch=epoch, assignment_timestamp=timestamp_ms)
    return record(ConsumerGroupTargetAssignmentMetadataKey(group_id=group_id), value, _VERSION)


def current(group_id: str, member: ConsumerMember) -> LogRecord:
    """Return the current assignment record of a member."""
    value = ConsumerGroupCurrentMemberAssignmentValue(
        member_epoch=member.member_epoch,
        previous_member_epoch=member.previous_epoch,
        state=member.state,
        assigned_partitions=_topics(member.owned),
        partitions_pending_revocation=_topics(member.revoking),
    )
    key = ConsumerGroupCurrentMemberAssignmentKey(group_id=group_id, member_id=member.member_id)
    return record(key, value, _VERSION)


def regex(group_id: str, pattern: str, resolved: ResolvedRegex) -> LogRecord:
    """Return the record with the topics that a regular expression matches."""
    value = ConsumerGroupRegularExpressionValue(
        topics=sorted(resolved.topics), version=resolved.version, timestamp=resolved.timestamp_ms
    )
    return record(ConsumerGroupRegularExpressionKey(group_id=group_id, regular_expression=pattern), value, _VERSION)


def regex_tombstone(group_id: str, pattern: str) -> LogRecord:
    return tombstone(ConsumerGroupRegularExpressionKey(group_id=group_id, regular_expression=pattern))


def _topics(owned: Owned) -> list[_OwnedTopic]:
    return [
        _OwnedTopic(topic_id=topic_id, partitions=list(epochs), assignment_epochs=list(epochs.values()))
        for topic_id, epochs in owned.items()
    ]
