"""The share group records of Apache Kafka 4.4 (key types 10 to 15)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.coordinator.group.records import record, tombstone
from blumfeld.protocol.messages.offsets_log import (
    ShareGroupCurrentMemberAssignmentKey,
    ShareGroupCurrentMemberAssignmentValue,
    ShareGroupMemberMetadataKey,
    ShareGroupMemberMetadataValue,
    ShareGroupMetadataKey,
    ShareGroupMetadataValue,
    ShareGroupStatePartitionMetadataKey,
    ShareGroupStatePartitionMetadataValue,
    ShareGroupTargetAssignmentMemberKey,
    ShareGroupTargetAssignmentMemberValue,
    ShareGroupTargetAssignmentMetadataKey,
    ShareGroupTargetAssignmentMetadataValue,
)

if TYPE_CHECKING:
    from blumfeld.coordinator.group.modern.group import Assignment
    from blumfeld.coordinator.group.share.group import ShareMember, StatePartitionMetadata, StateTopics
    from blumfeld.coordinator.runtime.decision import LogRecord

_VERSION = 0
_STABLE = 0
_TargetTopic = ShareGroupTargetAssignmentMemberValue.TopicPartitions
_CurrentTopic = ShareGroupCurrentMemberAssignmentValue.TopicPartitions
_StateTopic = ShareGroupStatePartitionMetadataValue.TopicPartitions


def group_epoch(group_id: str, epoch: int, metadata_hash: int) -> LogRecord:
    """Return the record with the group epoch and the hash of the subscribed topics' metadata."""
    value = ShareGroupMetadataValue(epoch=epoch, metadata_hash=metadata_hash)
    return record(ShareGroupMetadataKey(group_id=group_id), value, _VERSION)


def group_tombstone(group_id: str) -> LogRecord:
    return tombstone(ShareGroupMetadataKey(group_id=group_id))


def member(group_id: str, member: ShareMember) -> LogRecord:
    """Return the metadata record of a member."""
    value = ShareGroupMemberMetadataValue(
        rack_id=member.rack_id,
        client_id=member.client_id,
        client_host=member.client_host,
        subscribed_topic_names=list(member.subscribed_topics),
    )
    return record(ShareGroupMemberMetadataKey(group_id=group_id, member_id=member.member_id), value, _VERSION)


def target(group_id: str, member_id: str, assignment: Assignment) -> LogRecord:
    """Return the target assignment record of a member."""
    topics = [_TargetTopic(topic_id=topic_id, partitions=list(parts)) for topic_id, parts in assignment.items()]
    key = ShareGroupTargetAssignmentMemberKey(group_id=group_id, member_id=member_id)
    return record(key, ShareGroupTargetAssignmentMemberValue(topic_partitions=topics), _VERSION)


def target_epoch(group_id: str, epoch: int, timestamp_ms: int) -> LogRecord:
    """Return the record with the group epoch for which the target assignment was computed."""
    value = ShareGroupTargetAssignmentMetadataValue(assignment_epoch=epoch, assignment_timestamp=timestamp_ms)
    return record(ShareGroupTargetAssignmentMetadataKey(group_id=group_id), value, _VERSION)


def current(group_id: str, member: ShareMember) -> LogRecord:
    """Return the current assignment record of a member."""
    value = ShareGroupCurrentMemberAssignmentValue(
        member_epoch=member.member_epoch,
        previous_member_epoch=member.previous_epoch,
        state=_STABLE,
        assigned_partitions=[
            _CurrentTopic(topic_id=topic_id, partitions=list(parts)) for topic_id, parts in member.assigned.items()
        ],
    )
    return record(ShareGroupCurrentMemberAssignmentKey(group_id=group_id, member_id=member.member_id), value, _VERSION)


def states(group_id: str, states: StatePartitionMetadata) -> LogRecord:
    """Return the record that lists the topics whose share state is initializing, initialized or being deleted."""
    value = ShareGroupStatePartitionMetadataValue(
        initializing_topics=_topics(states.initializing),
        initialized_topics=_topics(states.initialized),
        deleting_topics=[
            ShareGroupStatePartitionMetadataValue.Topic(topic_id=topic_id, topic_name=name)
            for topic_id, name in states.deleting.items()
        ],
    )
    return record(ShareGroupStatePartitionMetadataKey(group_id=group_id), value, _VERSION)


def states_tombstone(group_id: str) -> LogRecord:
    return tombstone(ShareGroupStatePartitionMetadataKey(group_id=group_id))


def _topics(topics: StateTopics) -> list[_StateTopic]:
    return [
        _StateTopic(topic_id=topic_id, topic_name=topic.name, partitions=sorted(topic.partitions))
        for topic_id, topic in topics.items()
    ]
