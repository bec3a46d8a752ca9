"""DescribeLogDirs (key 35): describe a broker's log directories and the sizes of their replicas (KIP-113)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Bool, Int16, Int32, Int64, String


class DescribeLogDirsRequest(Request["DescribeLogDirsResponse"], versions="1-5", flexible="2+"):
    """A request to describe a broker's log directories and the given partitions in them.

    If `topics` is null, all partitions are described.
    """

    topics: Array[Topic] | None

    class Topic(Struct):
        topic: String
        partitions: Array[Int32]


class DescribeLogDirsResponse(Response, versions="1-5", flexible="2+"):
    """The broker's log directories with their replicas.

    Version 3 adds a top-level error (KIP-784). Version 4 adds the total and usable bytes (KIP-827). Version 5 adds the
    cordoned flag (KIP-1066).
    """

    throttle_time_ms: Int32 = 0
    error_code: Int16 = field(versions="3+", default=0, ignorable=True)
    results: Array[Result]

    class Result(Struct):
        error_code: Int16
        log_dir: String
        topics: Array[Topic]
        total_bytes: Int64 = field(versions="4+", default=-1, ignorable=True)
        usable_bytes: Int64 = field(versions="4+", default=-1, ignorable=True)
        is_cordoned: Bool = field(versions="5+", default=False, ignorable=True)

        class Topic(Struct):
            name: String
            partitions: Array[Partition]

            class Partition(Struct):
                partition_index: Int32
                partition_size: Int64
                offset_lag: Int64
                is_future_key: Bool
