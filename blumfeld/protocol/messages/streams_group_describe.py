"""StreamsGroupDescribe (key 89): describe the state, topology and members of streams groups (KIP-1071)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.messages.streams_group_topology_description_update import TopologyDescription
from blumfeld.protocol.primitives import Array, Bool, Int8, Int16, Int32, Int64, String, UInt16


class KeyValue(Struct):
    """A key-value pair, used for client tags and topic configs."""

    key: String
    value: String


class StreamsGroupDescribeRequest(Request["StreamsGroupDescribeResponse"], versions="0-1", flexible="0+"):
    group_ids: Array[String]
    include_authorized_operations: Bool
    include_topology_description: Bool = field(versions="1+", default=False)


class StreamsGroupDescribeResponse(Response, versions="0-1", flexible="0+"):
    """The described streams groups with their topologies and each member's tasks.

    Version 1 adds the topology description (KIP-1331) and the assignor's name (KIP-1357).
    """

    throttle_time_ms: Int32 = 0
    groups: Array[Group]

    class Group(Struct):
        error_code: Int16
        error_message: String | None = None
        group_id: String
        group_state: String
        group_epoch: Int32
        assignment_epoch: Int32
        topology: Topology | None = None
        members: Array[Member]
        authorized_operations: Int32 = -(2**31)  # not requested
        topology_description: TopologyDescription | None = field(versions="1+", default=None)
        topology_description_status: Int8 = field(versions="1+", default=0)  # not requested
        assignor_name: String | None = field(versions="1+", default=None, ignorable=True)

        class Topology(Struct):
            epoch: Int32
            subtopologies: Array[Subtopology] | None = None

            class Subtopology(Struct):
                subtopology_id: String
                source_topics: Array[String]
                repartition_sink_topics: Array[String]
                state_changelog_topics: Array[TopicInfo]
                repartition_source_topics: Array[TopicInfo]

                class TopicInfo(Struct):
                    name: String
                    partitions: Int32
                    replication_factor: Int16
                    topic_configs: Array[KeyValue]

        class Member(Struct):
            member_id: String
            member_epoch: Int32
            instance_id: String | None = None
            rack_id: String | None = None
            client_id: String
            client_host: String
            topology_epoch: Int32
            process_id: String
            user_endpoint: Endpoint | None = None
            client_tags: Array[KeyValue]
            task_offsets: Array[TaskOffset]
            task_end_offsets: Array[TaskOffset]
            assignment: Assignment
            target_assignment: Assignment
            is_classic: Bool

            class Endpoint(Struct):
                host: String
                port: UInt16

            class TaskOffset(Struct):
                subtopology_id: String
                partition: Int32
                offset: Int64

            class Assignment(Struct):
                active_tasks: Array[TaskIds]
                standby_tasks: Array[TaskIds]
                warmup_tasks: Array[TaskIds]

                class TaskIds(Struct):
                    subtopology_id: String
                    partitions: Array[Int32]
