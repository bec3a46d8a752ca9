"""AlterShareGroupOffsets (key 91): reset the start offsets of an empty share group (KIP-932)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Int16, Int32, Int64, String, Uuid


class AlterShareGroupOffsetsRequest(Request["AlterShareGroupOffsetsResponse"], versions="0", flexible="0+"):
    """The share group's new start offset for each partition."""

    group_id: String
    topics: Array[Topic]

    class Topic(Struct):
        topic_name: String
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            start_offset: Int64


class AlterShareGroupOffsetsResponse(Response, versions="0", flexible="0+"):
    throttle_time_ms: Int32 = 0
    error_code: Int16
    error_message: String | None = None
    responses: Array[Topic]

    class Topic(Struct):
        topic_name: String
        topic_id: Uuid
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            error_code: Int16
            error_message: String | None = None
