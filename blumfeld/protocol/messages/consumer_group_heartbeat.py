"""ConsumerGroupHeartbeat (key 68): join, stay in or leave a consumer group (KIP-848)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Int16, Int32, String, Uuid


class ConsumerGroupHeartbeatRequest(Request["ConsumerGroupHeartbeatResponse"], versions="0-1", flexible="0+"):
    """A heartbeat from a consumer group member. Null fields are unchanged since the last heartbeat.

    Member epoch 0 joins the group, -1 leaves it, and -2 leaves it temporarily as a static member.

    Version 1 adds regex subscriptions and client-generated member ids (KIP-1082).
    """

    group_id: String
    member_id: String
    member_epoch: Int32
    instance_id: String | None = None
    rack_id: String | None = None
    rebalance_timeout_ms: Int32 = -1
    subscribed_topic_names: Array[String] | None = None
    subscribed_topic_regex: String | None = field(versions="1+", default=None)
    server_assignor: String | None = None
    topic_partitions: Array[TopicPartitions] | None = None

    class TopicPartitions(Struct):
        topic_id: Uuid
        partitions: Array[Int32]


class ConsumerGroupHeartbeatResponse(Response, versions="0-1", flexible="0+"):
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
