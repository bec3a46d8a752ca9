"""DeleteRecords (key 21): delete records by advancing the log start offsets of partitions (KIP-107)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Int16, Int32, Int64, String


class DeleteRecordsRequest(Request["DeleteRecordsResponse"], versions="0-2", flexible="2+"):
    """The new log start offset of each partition; -1 means the high watermark."""

    topics: Array[Topic]
    timeout_ms: Int32

    class Topic(Struct):
        name: String
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            offset: Int64


class DeleteRecordsResponse(Response, versions="0-2", flexible="2+"):
    """The low watermark of each partition after the deletion."""

    throttle_time_ms: Int32 = 0
    topics: Array[Topic]

    class Topic(Struct):
        name: String
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            low_watermark: Int64  # the lowest log start offset among the replicas
            error_code: Int16
