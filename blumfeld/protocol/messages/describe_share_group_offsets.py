"""DescribeShareGroupOffsets (key 90): describe the start offsets and lag of share groups (KIP-932)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Int16, Int32, Int64, String, Uuid

IN_DELIVERY_TAG = 20_932
"""The tag of a Blumfeld-specific field that a broker sends only to Blumfeld's own client.

The field holds the number of records that members have currently acquired, for a partition that this broker leads.
"""


class DescribeShareGroupOffsetsRequest(Request["DescribeShareGroupOffsetsResponse"], versions="0-1", flexible="0+"):
    """A request for the start offsets of share groups in the given partitions.

    If a group's `topics` is null, all of its partitions are described.
    """

    groups: Array[Group]

    class Group(Struct):
        group_id: String
        topics: Array[Topic] | None

        class Topic(Struct):
            topic_name: String
            partitions: Array[Int32]


class DescribeShareGroupOffsetsResponse(Response, versions="0-1", flexible="0+"):
    """The start offset of each share group in each of its partitions.

    Version 1 adds the lag (KIP-1226).
    """

    throttle_time_ms: Int32 = 0
    groups: Array[Group]

    class Group(Struct):
        group_id: String
        topics: Array[Topic]
        error_code: Int16
        error_message: String | None = None

        class Topic(Struct):
            topic_name: String
            topic_id: Uuid
            partitions: Array[Partition]

            class Partition(Struct):
                partition_index: Int32
                start_offset: Int64
                leader_epoch: Int32
                lag: Int64 = field(versions="1+", default=-1, ignorable=True)
                error_code: Int16
                error_message: String | None = None
