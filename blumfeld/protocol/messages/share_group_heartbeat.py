"""ShareGroupHeartbeat (key 76): join, stay in or leave a share group (KIP-932)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Int16, Int32, String, Uuid


class ShareGroupHeartbeatRequest(Request["ShareGroupHeartbeatResponse"], versions="1", flexible="0+"):
    """A heartbeat from a share group member. Null fields are unchanged since the last heartbeat.

    Member epoch 0 joins the group, and -1 leaves it.
    """

    group_id: String
    member_id: String
    member_epoch: Int32
    rack_id: String | None = None
    subscribed_topic_names: Array[String] | None = None


class ShareGroupHeartbeatResponse(Response, versions="1", flexible="0+"):
    """The member's epoch and assignment. A null assignment means that it is unchanged."""

    throttle_time_ms: Int32 = 0
    error_code: Int16
    error_message: String | None = None
    member_id: String | None = None
    member_epoch: Int32
    heartbeat_interval_ms: Int32
    assignment: Assignment | None = None

    class Assignment(Struct):
        topic_partitions: Array[TopicPartitions]

        class TopicPartitions(Struct):
            topic_id: Uuid
            partitions: Array[Int32]
