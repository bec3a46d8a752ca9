"""AlterReplicaLogDirs (key 34): move replicas between the directories of one broker (KIP-113)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Int16, Int32, String


class AlterReplicaLogDirsRequest(Request["AlterReplicaLogDirsResponse"], versions="1-2", flexible="2+"):
    """The replicas to move to each log directory."""

    dirs: Array[Dir]

    class Dir(Struct):
        path: String
        topics: Array[Topic]

        class Topic(Struct):
            name: String
            partitions: Array[Int32]


class AlterReplicaLogDirsResponse(Response, versions="1-2", flexible="2+"):
    throttle_time_ms: Int32 = 0
    results: Array[Result]

    class Result(Struct):
        topic_name: String
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            error_code: Int16
