"""OffsetCommit (key 8): commit a group's offsets."""
# mypyc compiles code that native_source.py generates from this module. See docs/internals/kernel.md.

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import ZERO_UUID, Array, Int16, Int32, Int64, String, Uuid


class OffsetCommitRequest(Request["OffsetCommitResponse"], versions="2-10", flexible="8+"):
    """The offsets to commit for one group.

    A client that is not a member of the group commits with a negative generation and an empty member id.

    Version 5 removes the retention time (KIP-211). Version 6 adds the leader epoch of the last consumed record
    (KIP-320). Version 7 adds static membership (KIP-345). Version 9 adds member epochs of the consumer protocol
    (KIP-848). Version 10 adds topic ids (KIP-848).
    """

    group_id: String
    generation_id_or_member_epoch: Int32 = -1
    member_id: String
    group_instance_id: String | None = field(versions="7+", default=None)
    retention_time_ms: Int64 = field(versions="2-4", default=-1, ignorable=True)
    topics: Array[Topic]

    class Topic(Struct):
        name: String = field(versions="2-9", default="", ignorable=True)
        topic_id: Uuid = field(versions="10+", default=ZERO_UUID, ignorable=True)
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            committed_offset: Int64
            committed_leader_epoch: Int32 = field(versions="6+", default=-1, ignorable=True)
            committed_metadata: String | None


class OffsetCommitResponse(Response, versions="2-10", flexible="8+"):
    """The result of the offset commit for each partition.

    Version 3 adds the throttle time. Version 9 can return STALE_MEMBER_EPOCH and GROUP_ID_NOT_FOUND (KIP-848). Version
    10 adds topic ids (KIP-848).
    """

    throttle_time_ms: Int32 = field(versions="3+", default=0, ignorable=True)
    topics: Array[Topic]

    class Topic(Struct):
        name: String = field(versions="2-9", default="", ignorable=True)
        topic_id: Uuid = field(versions="10+", default=ZERO_UUID, ignorable=True)
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            error_code: Int16


# Compiled modules use these names, because mypyc has no nested classes.
OffsetCommitRequestTopic = OffsetCommitRequest.Topic
OffsetCommitRequestPartition = OffsetCommitRequest.Topic.Partition
OffsetCommitResponseTopic = OffsetCommitResponse.Topic
OffsetCommitResponsePartition = OffsetCommitResponse.Topic.Partition
