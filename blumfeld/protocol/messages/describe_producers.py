"""DescribeProducers (key 61): describe the active producers of partitions (KIP-664)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Int16, Int32, Int64, String


class DescribeProducersRequest(Request["DescribeProducersResponse"], versions="0", flexible="0+"):
    """The partitions to describe, which the receiving broker must lead."""

    topics: Array[Topic]

    class Topic(Struct):
        name: String
        partition_indexes: Array[Int32]


class DescribeProducersResponse(Response, versions="0", flexible="0+"):
    """The state of the active producers of each partition."""

    throttle_time_ms: Int32 = 0
    topics: Array[Topic]

    class Topic(Struct):
        name: String
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            error_code: Int16
            error_message: String | None = None
            active_producers: Array[ActiveProducer]

            class ActiveProducer(Struct):
                producer_id: Int64
                producer_epoch: Int32
                last_sequence: Int32 = -1
                last_timestamp: Int64 = -1
                coordinator_epoch: Int32
                current_txn_start_offset: Int64 = -1
