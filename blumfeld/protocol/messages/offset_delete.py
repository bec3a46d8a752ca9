"""OffsetDelete (key 47): delete a group's committed offsets for topics that it no longer consumes (KIP-496)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Int16, Int32, String


class OffsetDeleteRequest(Request["OffsetDeleteResponse"], versions="0"):
    group_id: String
    topics: Array[Topic]

    class Topic(Struct):
        name: String
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32


class OffsetDeleteResponse(Response, versions="0"):
    error_code: Int16
    throttle_time_ms: Int32 = 0
    topics: Array[Topic]

    class Topic(Struct):
        name: String
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            error_code: Int16
