"""AssignReplicasToDirs (key 73): report the log directories of a broker's replicas to the controller (KIP-858)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Int16, Int32, Int64, Uuid


class AssignReplicasToDirsRequest(Request["AssignReplicasToDirsResponse"], versions="0", flexible="0+"):
    """The partitions that are stored in each of a broker's log directories."""

    broker_id: Int32
    broker_epoch: Int64 = -1
    directories: Array[Directory]

    class Directory(Struct):
        id: Uuid
        topics: Array[Topic]

        class Topic(Struct):
            topic_id: Uuid
            partitions: Array[Partition]

            class Partition(Struct):
                partition_index: Int32


class AssignReplicasToDirsResponse(Response, versions="0", flexible="0+"):
    throttle_time_ms: Int32 = 0
    error_code: Int16
    directories: Array[Directory]

    class Directory(Struct):
        id: Uuid
        topics: Array[Topic]

        class Topic(Struct):
            topic_id: Uuid
            partitions: Array[Partition]

            class Partition(Struct):
                partition_index: Int32
                error_code: Int16
