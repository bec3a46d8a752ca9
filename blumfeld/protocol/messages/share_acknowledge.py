"""ShareAcknowledge (key 79): acknowledge records that were acquired with ShareFetch (KIP-932)."""
# mypyc compiles code that native_source.py generates from this module. See docs/internals/kernel.md.

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Bool, Int8, Int16, Int32, Int64, String, Uuid


class ShareAcknowledgeRequest(Request["ShareAcknowledgeResponse"], versions="1-2", flexible="0+"):
    """A request to acknowledge records without fetching more.

    Version 2 adds lock renewal (KIP-1222).
    """

    group_id: String | None = None
    member_id: String | None
    share_session_epoch: Int32
    is_renew_ack: Bool = field(versions="2+", default=False)
    topics: Array[Topic]

    class Topic(Struct):
        topic_id: Uuid
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            acknowledgement_batches: Array[AcknowledgementBatch]

            class AcknowledgementBatch(Struct):
                first_offset: Int64
                last_offset: Int64
                acknowledge_types: Array[Int8]  # 0 gap, 1 accept, 2 release, 3 reject, 4 renew


class ShareAcknowledgeResponse(Response, versions="1-2", flexible="0+"):
    """The result of the acknowledgements for each partition.

    Version 2 adds the duration of a renewed lock (KIP-1222).
    """

    throttle_time_ms: Int32 = 0
    error_code: Int16
    error_message: String | None = None
    acquisition_lock_timeout_ms: Int32 = field(versions="2+", default=0, ignorable=True)
    responses: Array[Topic]
    node_endpoints: Array[NodeEndpoint]

    class Topic(Struct):
        topic_id: Uuid
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            error_code: Int16
            error_message: String | None = None
            current_leader: LeaderIdAndEpoch

            class LeaderIdAndEpoch(Struct):
                leader_id: Int32
                leader_epoch: Int32

    class NodeEndpoint(Struct):
        node_id: Int32
        host: String
        port: Int32
        rack: String | None = None


# Compiled modules use these names, because mypyc has no nested classes.
ShareAcknowledgeRequestTopic = ShareAcknowledgeRequest.Topic
ShareAcknowledgeRequestPartition = ShareAcknowledgeRequest.Topic.Partition
ShareAcknowledgeRequestAcknowledgementBatch = ShareAcknowledgeRequest.Topic.Partition.AcknowledgementBatch
ShareAcknowledgeResponseTopic = ShareAcknowledgeResponse.Topic
ShareAcknowledgeResponsePartition = ShareAcknowledgeResponse.Topic.Partition
ShareAcknowledgeResponseLeaderIdAndEpoch = ShareAcknowledgeResponse.Topic.Partition.LeaderIdAndEpoch
ShareAcknowledgeResponseNodeEndpoint = ShareAcknowledgeResponse.NodeEndpoint
