"""StreamsGroupHeartbeat (key 88): join, stay in or leave a streams group (KIP-1071)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Bool, Int8, Int16, Int32, Int64, String, UInt16


class TaskIds(Struct):
    """The tasks of one subtopology."""

    subtopology_id: String
    partitions: Array[Int32]


class Endpoint(Struct):
    """The address at which a Streams application serves interactive queries."""

    host: String
    port: UInt16


class KeyValue(Struct):
    """A key-value pair, used for client tags and topic configs."""

    key: String
    value: String


class StreamsGroupHeartbeatRequest(Request["StreamsGroupHeartbeatResponse"], versions="0-1", flexible="0+"):
    """A heartbeat from a streams group member. Null fields are unchanged since the last heartbeat.

    Member epoch 0 joins the group, -1 leaves it, and -2 leaves it temporarily as a static member. A joining member
    sends its topology.
    """

    group_id: String
    member_id: String
    member_epoch: Int32
    endpoint_information_epoch: Int32
    instance_id: String | None = None
    rack_id: String | None = None
    rebalance_timeout_ms: Int32 = -1
    topology: Topology | None = None
    active_tasks: Array[TaskIds] | None = None
    standby_tasks: Array[TaskIds] | None = None
    warmup_tasks: Array[TaskIds] | None = None
    process_id: String | None = None
    user_endpoint: Endpoint | None = None
    client_tags: Array[KeyValue] | None = None
    task_offsets: Array[TaskOffset] | None = None
    task_end_offsets: Array[TaskOffset] | None = None
    shutdown_application: Bool = False

    class Topology(Struct):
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
                partitions: Int32  # 0: derived from the topology
                replication_factor: Int16  # 0: the broker's default
                topic_configs: Array[KeyValue]

            class CopartitionGroup(Struct):
                """A set of topics that must be copartitioned, given as indexes into the subtopology's topic arrays."""

                source_topics: Array[Int16]
                source_topic_regex: Array[Int16]
                repartition_source_topics: Array[Int16]

    class TaskOffset(Struct):
        subtopology_id: String
        partition: Int32
        offset: Int64


class StreamsGroupHeartbeatResponse(Response, versions="0-1", flexible="0+"):
    """The member's epoch and assigned tasks. Null task lists mean that the assignment is unchanged.

    Version 1 widens the acceptable recovery lag, can ask for a topology description (KIP-1331), and can return the
    status MISSING_CLIENT_TAGS.
    """

    throttle_time_ms: Int32 = 0
    error_code: Int16
    error_message: String | None = None
    member_id: String
    member_epoch: Int32
    heartbeat_interval_ms: Int32
    acceptable_recovery_lag_legacy: Int32 = field(versions="0", default=0)
    task_offset_interval_ms: Int32 = 0
    acceptable_recovery_lag: Int64 = field(versions="1+", default=-1, ignorable=True)
    status: Array[Status] | None
    active_tasks: Array[TaskIds] | None = None
    standby_tasks: Array[TaskIds] | None = None
    warmup_tasks: Array[TaskIds] | None = None
    topology_description_required: Bool = field(versions="1+", default=False)
    endpoint_information_epoch: Int32 = 0
    partitions_by_user_endpoint: Array[EndpointToPartitions] | None = None

    class Status(Struct):
        status_code: Int8
        status_detail: String

    class EndpointToPartitions(Struct):
        user_endpoint: Endpoint
        active_partitions: Array[TopicPartition]
        standby_partitions: Array[TopicPartition]

        class TopicPartition(Struct):
            topic: String
            partitions: Array[Int32]
