"""Produce (key 0): append record batches."""
# mypyc compiles code that native_source.py generates from this module. See docs/internals/kernel.md.

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import ZERO_UUID, Array, Int16, Int32, Int64, Records, String, Uuid


class ProduceRequest(Request["ProduceResponse"], versions="3-13", flexible="9+"):
    """The record batches to append to partitions that the broker leads. With acks=0, no response is sent.

    Version 3 adds transactions and message format v2 (KIP-98). Version 7 allows zstd compression (KIP-110). Version 8
    adds per-record errors (KIP-467). Version 10 allows leader hints in the response (KIP-951). Version 11 can return
    TRANSACTION_ABORTABLE. Version 12 adds partitions to the transaction implicitly (KIP-890). Version 13 adds topic ids
    (KIP-516).
    """

    transactional_id: String | None = None
    acks: Int16  # -1: wait for the whole ISR, 1: wait for the leader, 0: send no response
    timeout_ms: Int32
    topic_data: Array[Topic]

    class Topic(Struct):
        name: String = field(versions="3-12", default="", ignorable=True)
        topic_id: Uuid = field(versions="13+", default=ZERO_UUID, ignorable=True)
        partition_data: Array[Partition]

        class Partition(Struct):
            index: Int32
            records: Records | None


class ProduceResponse(Response, versions="3-13", flexible="9+"):
    """The base offset or the error for each partition of a Produce request.

    Version 4 can return KAFKA_STORAGE_ERROR. Version 5 adds the log start offset. Version 8 adds per-record errors
    (KIP-467). Version 10 adds the current leader and its address as tagged fields (KIP-951). Version 11 can return
    TRANSACTION_ABORTABLE (KIP-890). Version 13 adds topic ids (KIP-516).
    """

    responses: Array[Topic]
    throttle_time_ms: Int32 = 0
    node_endpoints: Array[NodeEndpoint] = field(versions="10+", tag=0, default=[])

    class Topic(Struct):
        name: String = field(versions="3-12", default="", ignorable=True)
        topic_id: Uuid = field(versions="13+", default=ZERO_UUID, ignorable=True)
        partition_responses: Array[Partition]

        class Partition(Struct):
            class LeaderIdAndEpoch(Struct):
                leader_id: Int32 = -1
                leader_epoch: Int32 = -1

            index: Int32
            error_code: Int16
            base_offset: Int64
            log_append_time_ms: Int64 = -1  # -1 if the topic uses CreateTime
            log_start_offset: Int64 = field(versions="5+", default=-1, ignorable=True)
            record_errors: Array[RecordError] = field(versions="8+", default=[], ignorable=True)
            error_message: String | None = field(versions="8+", default=None, ignorable=True)
            current_leader: LeaderIdAndEpoch = field(versions="10+", tag=0, default_factory=LeaderIdAndEpoch)

            class RecordError(Struct):
                batch_index: Int32
                batch_index_error_message: String | None = None

    class NodeEndpoint(Struct):
        node_id: Int32
        host: String
        port: Int32
        rack: String | None = None


# Compiled modules use these names, because mypyc has no nested classes.
ProduceRequestTopic = ProduceRequest.Topic
ProduceRequestPartition = ProduceRequest.Topic.Partition
ProduceResponseTopic = ProduceResponse.Topic
ProduceResponsePartition = ProduceResponse.Topic.Partition
ProduceResponseLeaderIdAndEpoch = ProduceResponse.Topic.Partition.LeaderIdAndEpoch
ProduceResponseRecordError = ProduceResponse.Topic.Partition.RecordError
ProduceResponseNodeEndpoint = ProduceResponse.NodeEndpoint
