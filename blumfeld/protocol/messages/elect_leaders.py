"""ElectLeaders (key 43): elect leaders for partitions (KIP-183)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Int8, Int16, Int32, String


class ElectLeadersRequest(Request["ElectLeadersResponse"], versions="0-2", flexible="2+"):
    """The partitions for which to elect leaders. A null list selects all partitions.

    Version 1 adds unclean elections (KIP-460).
    """

    election_type: Int8 = field(versions="1+", default=0)  # 0 preferred, 1 unclean
    topic_partitions: Array[TopicPartitions] | None
    timeout_ms: Int32 = 60000

    class TopicPartitions(Struct):
        topic: String
        partitions: Array[Int32]


class ElectLeadersResponse(Response, versions="0-2", flexible="2+"):
    """The election result for each partition.

    Version 1 adds a top-level error (KIP-460).
    """

    throttle_time_ms: Int32 = 0
    error_code: Int16 = field(versions="1+", default=0)
    replica_election_results: Array[ReplicaElectionResult]

    class ReplicaElectionResult(Struct):
        topic: String
        partition_result: Array[PartitionResult]

        class PartitionResult(Struct):
            partition_id: Int32
            error_code: Int16
            error_message: String | None
