"""ShareGroupDescribe (key 77): describe the state and members of share groups (KIP-932)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Bool, Int16, Int32, String, Uuid


class ShareGroupDescribeRequest(Request["ShareGroupDescribeResponse"], versions="1", flexible="0+"):
    group_ids: Array[String]
    include_authorized_operations: Bool


class ShareGroupDescribeResponse(Response, versions="1", flexible="0+"):
    """The described share groups with their members' assignments."""

    throttle_time_ms: Int32 = 0
    groups: Array[Group]

    class Group(Struct):
        error_code: Int16
        error_message: String | None = None
        group_id: String
        group_state: String
        group_epoch: Int32
        assignment_epoch: Int32
        assignor_name: String
        members: Array[Member]
        authorized_operations: Int32 = -(2**31)  # not requested

        class Member(Struct):
            member_id: String
            rack_id: String | None = None
            member_epoch: Int32
            client_id: String
            client_host: String
            subscribed_topic_names: Array[String]
            assignment: Assignment

            class Assignment(Struct):
                topic_partitions: Array[TopicPartitions]

                class TopicPartitions(Struct):
                    topic_id: Uuid
                    topic_name: String
                    partitions: Array[Int32]
