"""OffsetForLeaderEpoch (key 23): look up the end offset of a leader epoch."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Int16, Int32, Int64, String


class OffsetForLeaderEpochRequest(Request["OffsetForLeaderEpochResponse"], versions="2-4", flexible="4+"):
    """The leader epochs to look up, in order to find where two logs diverge (KIP-101, KIP-320).

    Version 2 adds fencing by the current leader epoch (KIP-320). Version 3 adds the replica id. The replica id -2
    identifies a debugging client, which may see offsets beyond the high watermark.
    """

    replica_id: Int32 = field(versions="3+", default=-2, ignorable=True)
    topics: Array[Topic]

    class Topic(Struct):
        topic: String
        partitions: Array[Partition]

        class Partition(Struct):
            partition: Int32
            current_leader_epoch: Int32 = -1
            leader_epoch: Int32


class OffsetForLeaderEpochResponse(Response, versions="2-4", flexible="4+"):
    """The end offset of the requested leader epoch in each partition.

    If the log does not have that epoch, the response has the closest earlier epoch and its end offset.
    """

    throttle_time_ms: Int32 = 0
    topics: Array[Topic]

    class Topic(Struct):
        topic: String
        partitions: Array[Partition]

        class Partition(Struct):
            error_code: Int16
            partition: Int32
            leader_epoch: Int32 = -1
            end_offset: Int64 = -1
