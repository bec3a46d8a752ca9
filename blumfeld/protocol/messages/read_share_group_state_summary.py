"""ReadShareGroupStateSummary (key 87): read the start offsets of share partitions (KIP-932)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Int16, Int32, Int64, String, Uuid


class ReadShareGroupStateSummaryRequest(Request["ReadShareGroupStateSummaryResponse"], versions="0-1", flexible="0+"):
    """The share partitions to summarize, each with its leader epoch, or -1 if that is unknown."""

    group_id: String
    topics: Array[Topic]

    class Topic(Struct):
        topic_id: Uuid
        partitions: Array[Partition]

        class Partition(Struct):
            partition: Int32
            leader_epoch: Int32


class ReadShareGroupStateSummaryResponse(Response, versions="0-1", flexible="0+"):
    """The start offset of each share partition, without the record states.

    Version 1 adds the number of records that lie after the start offset and have completed delivery (KIP-1226).
    """

    results: Array[Topic]

    class Topic(Struct):
        topic_id: Uuid
        partitions: Array[Partition]

        class Partition(Struct):
            partition: Int32
            error_code: Int16
            error_message: String | None = None
            state_epoch: Int32
            leader_epoch: Int32
            start_offset: Int64
            delivery_complete_count: Int32 = field(versions="1+", default=-1, ignorable=True)
