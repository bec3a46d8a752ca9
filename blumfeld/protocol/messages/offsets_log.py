"""The record types of `__consumer_offsets`: committed offsets and the state of all kinds of groups.

The classes are ordered by key type. `coordinator_log.py` encodes and decodes the records.
"""

from __future__ import annotations

from blumfeld.protocol.declare import Record, Struct, field
from blumfeld.protocol.messages.coordinator_log import RecordTypes
from blumfeld.protocol.messages.offset_commit_record import OffsetCommitKey as OffsetCommitKey
from blumfeld.protocol.messages.offset_commit_record import OffsetCommitValue as OffsetCommitValue
from blumfeld.protocol.primitives import Array, Bytes, Int8, Int16, Int32, Int64, String, UInt16, Uuid


class LegacyOffsetCommitKey(Record, key=0, versions="0"):
    """The key of a committed offset in the format of very old brokers (type 0)."""

    group: String
    topic: String
    partition: Int32


class LegacyOffsetCommitValue(Record, key=0, versions="0"):
    """A committed offset in the format of very old brokers."""

    offset: Int64
    metadata: String
    commit_timestamp: Int64


class GroupMetadataKey(Record, key=2, versions="0"):
    """The key of a classic group's metadata (type 2)."""

    group: String


class GroupMetadataValue(Record, key=2, versions="0-4", flexible="4+"):
    """The stored state of a classic group in one generation. A coordinator restores the group from this record.

    Version 1 adds the rebalance timeout (KIP-62). Version 2 adds the timestamp of the current state (KIP-211). Version
    3 adds static membership (KIP-345). Version 4 is flexible (KIP-915).
    """

    protocol_type: String
    generation: Int32
    protocol: String | None
    leader: String | None
    current_state_timestamp: Int64 = field(versions="2+", default=-1, ignorable=True)
    members: Array[Member]

    class Member(Struct):
        member_id: String
        group_instance_id: String | None = field(versions="3+", default=None, ignorable=True)
        client_id: String
        client_host: String
        rebalance_timeout: Int32 = field(versions="1+", default=-1, ignorable=True)
        session_timeout: Int32
        subscription: Bytes
        assignment: Bytes


class ConsumerGroupMetadataKey(Record, key=3, versions="0"):
    """The key of a consumer group's epoch (type 3, KIP-848)."""

    group_id: String


class ConsumerGroupMetadataValue(Record, key=3, versions="0", flexible="0+"):
    """A consumer group's epoch."""

    epoch: Int32
    metadata_hash: Int64 = field(tag=0, default=0)


class ConsumerGroupPartitionMetadataKey(Record, key=4, versions="0"):
    """The key of a consumer group's subscribed topic metadata (type 4).

    KIP-1101 replaced this record with a metadata hash.
    """

    group_id: String


class ConsumerGroupPartitionMetadataValue(Record, key=4, versions="0", flexible="0+"):
    """The topics that a consumer group subscribes to, with their partition counts and racks."""

    topics: Array[Topic]

    class Topic(Struct):
        topic_id: Uuid
        topic_name: String
        num_partitions: Int32
        partition_metadata: Array[PartitionMetadata]

        class PartitionMetadata(Struct):
            partition: Int32
            racks: Array[String]


class ConsumerGroupMemberMetadataKey(Record, key=5, versions="0"):
    """The key of a consumer group member's metadata (type 5, KIP-848)."""

    group_id: String
    member_id: String


class ConsumerGroupMemberMetadataValue(Record, key=5, versions="0", flexible="0+"):
    """A consumer group member and its subscription.

    While the group migrates between the classic and consumer protocols, the member may use the classic protocol.

    For a member that does not use the classic protocol, pass `classic_member_metadata=None` explicitly, because None is
    not the default.
    """

    class ClassicMemberMetadata(Struct):
        session_timeout_ms: Int32 = 0
        supported_protocols: Array[SupportedProtocol] = field(default=[])

        class SupportedProtocol(Struct):
            name: String
            metadata: Bytes

    instance_id: String | None
    rack_id: String | None
    client_id: String
    client_host: String
    subscribed_topic_names: Array[String]
    subscribed_topic_regex: String | None
    rebalance_timeout_ms: Int32 = -1
    server_assignor: String | None
    classic_member_metadata: ClassicMemberMetadata | None = field(tag=0, default_factory=ClassicMemberMetadata)


class ConsumerGroupTargetAssignmentMetadataKey(Record, key=6, versions="0"):
    """The key of a consumer group's target assignment epoch (type 6, KIP-848)."""

    group_id: String


class ConsumerGroupTargetAssignmentMetadataValue(Record, key=6, versions="0", flexible="0+"):
    """The epoch of a consumer group's target assignment."""

    assignment_epoch: Int32
    assignment_timestamp: Int64 = field(tag=0, default=0)


class ConsumerGroupTargetAssignmentMemberKey(Record, key=7, versions="0"):
    """The key of a consumer group member's target assignment (type 7, KIP-848)."""

    group_id: String
    member_id: String


class ConsumerGroupTargetAssignmentMemberValue(Record, key=7, versions="0", flexible="0+"):
    """The target assignment of a consumer group member."""

    topic_partitions: Array[TopicPartition]

    class TopicPartition(Struct):
        topic_id: Uuid
        partitions: Array[Int32]


class ConsumerGroupCurrentMemberAssignmentKey(Record, key=8, versions="0"):
    """The key of a consumer group member's current assignment (type 8, KIP-848)."""

    group_id: String
    member_id: String


class ConsumerGroupCurrentMemberAssignmentValue(Record, key=8, versions="0", flexible="0+"):
    """A consumer group member's epochs, assigned partitions and partitions pending revocation.

    Each partition has an assignment epoch, except in records from older releases.
    """

    member_epoch: Int32
    previous_member_epoch: Int32
    state: Int8  # 0 stable, 1 unrevoked partitions, 2 unreleased partitions
    assigned_partitions: Array[TopicPartitions]
    partitions_pending_revocation: Array[TopicPartitions]

    class TopicPartitions(Struct):
        topic_id: Uuid
        partitions: Array[Int32]
        assignment_epochs: Array[Int32] | None = field(tag=0, default=[])


class ShareGroupMemberMetadataKey(Record, key=10, versions="0"):
    """The key of a share group member's metadata (type 10, KIP-932)."""

    group_id: String
    member_id: String


class ShareGroupMemberMetadataValue(Record, key=10, versions="0", flexible="0+"):
    """A share group member and its subscription."""

    rack_id: String | None
    client_id: String
    client_host: String
    subscribed_topic_names: Array[String]


class ShareGroupMetadataKey(Record, key=11, versions="0"):
    """The key of a share group's epoch (type 11, KIP-932)."""

    group_id: String


class ShareGroupMetadataValue(Record, key=11, versions="0", flexible="0+"):
    """A share group's epoch."""

    epoch: Int32
    metadata_hash: Int64


class ShareGroupTargetAssignmentMetadataKey(Record, key=12, versions="0"):
    """The key of a share group's target assignment epoch (type 12, KIP-932)."""

    group_id: String


class ShareGroupTargetAssignmentMetadataValue(Record, key=12, versions="0", flexible="0+"):
    """The epoch of a share group's target assignment."""

    assignment_epoch: Int32
    assignment_timestamp: Int64 = field(tag=0, default=0, ignorable=True)


class ShareGroupTargetAssignmentMemberKey(Record, key=13, versions="0"):
    """The key of a share group member's target assignment (type 13, KIP-932)."""

    group_id: String
    member_id: String


class ShareGroupTargetAssignmentMemberValue(Record, key=13, versions="0", flexible="0+"):
    """The target assignment of a share group member."""

    topic_partitions: Array[TopicPartitions]

    class TopicPartitions(Struct):
        topic_id: Uuid
        partitions: Array[Int32]


class ShareGroupCurrentMemberAssignmentKey(Record, key=14, versions="0"):
    """The key of a share group member's current assignment (type 14, KIP-932)."""

    group_id: String
    member_id: String


class ShareGroupCurrentMemberAssignmentValue(Record, key=14, versions="0", flexible="0+"):
    """A share group member's epoch and assigned partitions."""

    member_epoch: Int32
    previous_member_epoch: Int32
    state: Int8
    assigned_partitions: Array[TopicPartitions]

    class TopicPartitions(Struct):
        topic_id: Uuid
        partitions: Array[Int32]


class ShareGroupStatePartitionMetadataKey(Record, key=15, versions="0"):
    """The key of the record that tracks which partitions of a share group have stored state (type 15, KIP-932)."""

    group_id: String


class ShareGroupStatePartitionMetadataValue(Record, key=15, versions="0", flexible="0+"):
    """The partitions of a share group whose state is initializing, initialized or being deleted."""

    initializing_topics: Array[TopicPartitions]
    initialized_topics: Array[TopicPartitions]
    deleting_topics: Array[Topic]

    class TopicPartitions(Struct):
        topic_id: Uuid
        topic_name: String
        partitions: Array[Int32]

    class Topic(Struct):
        topic_id: Uuid
        topic_name: String


class ConsumerGroupRegularExpressionKey(Record, key=16, versions="0"):
    """The key of a regular expression that consumer group members subscribe to (type 16, KIP-848)."""

    group_id: String
    regular_expression: String


class ConsumerGroupRegularExpressionValue(Record, key=16, versions="0", flexible="0+"):
    """The topics that a regular expression matched when it was last resolved."""

    topics: Array[String]
    version: Int64
    timestamp: Int64


class StreamsGroupMetadataKey(Record, key=17, versions="0"):
    """The key of a streams group's epoch (type 17, KIP-1071)."""

    group_id: String


class StreamsGroupMetadataValue(Record, key=17, versions="0", flexible="0+"):
    """A streams group's epoch, its last validated topology epoch and the configs of its last assignment."""

    epoch: Int32
    metadata_hash: Int64
    validated_topology_epoch: Int32 = field(tag=0, default=-1)
    last_assignment_configs: Array[LastAssignmentConfig] | None = field(tag=1, default=[])
    stored_description_topology_epoch: Int32 = field(tag=2, default=-1)
    failed_description_topology_epoch: Int32 = field(tag=3, default=-1)

    class LastAssignmentConfig(Struct):
        key: String
        value: String


class StreamsGroupMemberMetadataKey(Record, key=19, versions="0"):
    """The key of a streams group member's metadata (type 19, KIP-1071)."""

    group_id: String
    member_id: String


class StreamsGroupMemberMetadataValue(Record, key=19, versions="0", flexible="0+"):
    """The metadata that a streams group member has reported. A member is one thread of a Kafka Streams application."""

    instance_id: String | None
    rack_id: String | None
    client_id: String
    client_host: String
    rebalance_timeout_ms: Int32 = -1
    topology_epoch: Int32
    process_id: String
    user_endpoint: Endpoint | None = None
    client_tags: Array[KeyValue]

    class Endpoint(Struct):
        host: String
        port: UInt16

    class KeyValue(Struct):
        key: String
        value: String


class StreamsGroupTargetAssignmentMetadataKey(Record, key=20, versions="0"):
    """The key of a streams group's target assignment epoch (type 20, KIP-1071)."""

    group_id: String


class StreamsGroupTargetAssignmentMetadataValue(Record, key=20, versions="0", flexible="0+"):
    """The epoch of a streams group's target assignment."""

    assignment_epoch: Int32
    assignment_timestamp: Int64 = field(tag=0, default=0, ignorable=True)


class StreamsGroupTargetAssignmentMemberKey(Record, key=21, versions="0"):
    """The key of a streams group member's target assignment (type 21, KIP-1071)."""

    group_id: String
    member_id: String


class StreamsGroupTargetAssignmentMemberValue(Record, key=21, versions="0", flexible="0+"):
    """The tasks in a streams group member's target assignment."""

    active_tasks: Array[TaskIds]
    standby_tasks: Array[TaskIds]
    warmup_tasks: Array[TaskIds]

    class TaskIds(Struct):
        subtopology_id: String
        partitions: Array[Int32]


class StreamsGroupCurrentMemberAssignmentKey(Record, key=22, versions="0"):
    """The key of a streams group member's current assignment (type 22, KIP-1071)."""

    group_id: String
    member_id: String


class StreamsGroupCurrentMemberAssignmentValue(Record, key=22, versions="0", flexible="0+"):
    """The current assignment of a streams group member.

    It lists the member's assigned tasks, its tasks pending revocation, and the epochs of its active tasks.
    """

    member_epoch: Int32
    previous_member_epoch: Int32
    state: Int8
    active_tasks: Array[TaskIds]
    standby_tasks: Array[TaskIds]
    warmup_tasks: Array[TaskIds]
    active_tasks_pending_revocation: Array[TaskIds]
    standby_tasks_pending_revocation: Array[TaskIds]
    warmup_tasks_pending_revocation: Array[TaskIds]

    class TaskIds(Struct):
        subtopology_id: String
        partitions: Array[Int32]
        assignment_epochs: Array[Int32] | None = field(tag=0, default=[])


class StreamsGroupTopologyKey(Record, key=23, versions="0"):
    """The key of a streams group's topology (type 23, KIP-1071)."""

    group_id: String


class StreamsGroupTopologyValue(Record, key=23, versions="0", flexible="0+"):
    """The topology of a streams group, as sent by its first member."""

    epoch: Int32
    subtopologies: Array[Subtopology]

    class Subtopology(Struct):
        subtopology_id: String
        source_topics: Array[String]
        source_topic_regex: Array[String]
        state_changelog_topics: Array[TopicInfo]
        repartition_sink_topics: Array[String]
        repartition_source_topics: Array[TopicInfo]
        copartition_groups: Array[CopartitionGroup]

        class TopicInfo(Struct):
            name: String
            partitions: Int32
            replication_factor: Int16
            topic_configs: Array[TopicConfig]

            class TopicConfig(Struct):
                key: String
                value: String

        class CopartitionGroup(Struct):
            source_topics: Array[Int16]
            source_topic_regex: Array[Int16]
            repartition_source_topics: Array[Int16]


RECORD_TYPES = RecordTypes(
    {
        0: (LegacyOffsetCommitKey, LegacyOffsetCommitValue),
        1: (OffsetCommitKey, OffsetCommitValue),
        2: (GroupMetadataKey, GroupMetadataValue),
        3: (ConsumerGroupMetadataKey, ConsumerGroupMetadataValue),
        4: (ConsumerGroupPartitionMetadataKey, ConsumerGroupPartitionMetadataValue),
        5: (ConsumerGroupMemberMetadataKey, ConsumerGroupMemberMetadataValue),
        6: (ConsumerGroupTargetAssignmentMetadataKey, ConsumerGroupTargetAssignmentMetadataValue),
        7: (ConsumerGroupTargetAssignmentMemberKey, ConsumerGroupTargetAssignmentMemberValue),
        8: (ConsumerGroupCurrentMemberAssignmentKey, ConsumerGroupCurrentMemberAssignmentValue),
        10: (ShareGroupMemberMetadataKey, ShareGroupMemberMetadataValue),
        11: (ShareGroupMetadataKey, ShareGroupMetadataValue),
        12: (ShareGroupTargetAssignmentMetadataKey, ShareGroupTargetAssignmentMetadataValue),
        13: (ShareGroupTargetAssignmentMemberKey, ShareGroupTargetAssignmentMemberValue),
        14: (ShareGroupCurrentMemberAssignmentKey, ShareGroupCurrentMemberAssignmentValue),
        15: (ShareGroupStatePartitionMetadataKey, ShareGroupStatePartitionMetadataValue),
        16: (ConsumerGroupRegularExpressionKey, ConsumerGroupRegularExpressionValue),
        17: (StreamsGroupMetadataKey, StreamsGroupMetadataValue),
        19: (StreamsGroupMemberMetadataKey, StreamsGroupMemberMetadataValue),
        20: (StreamsGroupTargetAssignmentMetadataKey, StreamsGroupTargetAssignmentMetadataValue),
        21: (StreamsGroupTargetAssignmentMemberKey, StreamsGroupTargetAssignmentMemberValue),
        22: (StreamsGroupCurrentMemberAssignmentKey, StreamsGroupCurrentMemberAssignmentValue),
        23: (StreamsGroupTopologyKey, StreamsGroupTopologyValue),
    }
)
"""The record types of `__consumer_offsets`, for decoding keys and values."""
