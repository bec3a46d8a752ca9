"""ShareFetch (key 78): acquire records for a share group member and acknowledge earlier ones (KIP-932)."""
# mypyc compiles code that native_source.py generates from this module. See docs/internals/kernel.md.

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Bool, Int8, Int16, Int32, Int64, Records, String, Uuid


class ShareFetchRequest(Request["ShareFetchResponse"], versions="1-2", flexible="0+"):
    """A request to acquire records and to acknowledge previously acquired ones.

    Session epoch 0 opens a share session, and -1 closes it.

    Version 2 adds the acquire mode (KIP-1206) and lock renewal (KIP-1222).
    """

    group_id: String | None = None
    member_id: String | None
    share_session_epoch: Int32
    max_wait_ms: Int32
    min_bytes: Int32
    max_bytes: Int32 = 0x7FFFFFFF
    max_records: Int32
    batch_size: Int32
    share_acquire_mode: Int8 = field(versions="2+", default=0, ignorable=True)  # 1: max_records is strict
    is_renew_ack: Bool = field(versions="2+", default=False)
    topics: Array[Topic]
    forgotten_topics_data: Array[ForgottenTopic]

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

    class ForgottenTopic(Struct):
        topic_id: Uuid
        partitions: Array[Int32]


class ShareFetchResponse(Response, versions="1-2", flexible="0+"):
    """The record batches of each partition, with the offset ranges that the member has acquired."""

    throttle_time_ms: Int32 = 0
    error_code: Int16
    error_message: String | None = None
    acquisition_lock_timeout_ms: Int32
    responses: Array[Topic]
    node_endpoints: Array[NodeEndpoint]

    class Topic(Struct):
        topic_id: Uuid
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            error_code: Int16
            error_message: String | None = None
            acknowledge_error_code: Int16
            acknowledge_error_message: String | None = None
            current_leader: LeaderIdAndEpoch
            records: Records
            acquired_records: Array[AcquiredRecords]

            class LeaderIdAndEpoch(Struct):
                leader_id: Int32
                leader_epoch: Int32

            class AcquiredRecords(Struct):
                first_offset: Int64
                last_offset: Int64
                delivery_count: Int16

    class NodeEndpoint(Struct):
        node_id: Int32
        host: String
        port: Int32
        rack: String | None = None


# Compiled modules use these names, because mypyc has no nested classes.
ShareFetchRequestTopic = ShareFetchRequest.Topic
ShareFetchRequestPartition = ShareFetchRequest.Topic.Partition
ShareFetchRequestAcknowledgementBatch = ShareFetchRequest.Topic.Partition.AcknowledgementBatch
ShareFetchRequestForgottenTopic = ShareFetchRequest.ForgottenTopic
ShareFetchResponseTopic = ShareFetchResponse.Topic
ShareFetchResponsePartition = ShareFetchResponse.Topic.Partition
ShareFetchResponseLeaderIdAndEpoch = ShareFetchResponse.Topic.Partition.LeaderIdAndEpoch
ShareFetchResponseAcquiredRecords = ShareFetchResponse.Topic.Partition.AcquiredRecords
ShareFetchResponseNodeEndpoint = ShareFetchResponse.NodeEndpoint
