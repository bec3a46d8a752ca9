"""AlterPartitionReassignments (key 45): move partitions to other brokers (KIP-455)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Bool, Int16, Int32, String


class AlterPartitionReassignmentsRequest(Request["AlterPartitionReassignmentsResponse"], versions="0-1", flexible="0+"):
    """The target replicas of each partition. Null cancels a reassignment in progress.

    Version 1 adds `allow_replication_factor_change` (KIP-860).
    """

    timeout_ms: Int32 = 60000
    allow_replication_factor_change: Bool = field(versions="1+", default=True)
    topics: Array[Topic]

    class Topic(Struct):
        name: String
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            replicas: Array[Int32] | None = None


class AlterPartitionReassignmentsResponse(Response, versions="0-1", flexible="0+"):
    """The result of the reassignment request for each partition.

    Version 1 adds `allow_replication_factor_change` (KIP-860).
    """

    throttle_time_ms: Int32 = 0
    allow_replication_factor_change: Bool = field(versions="1+", default=True, ignorable=True)
    error_code: Int16
    error_message: String | None
    responses: Array[Topic]

    class Topic(Struct):
        name: String
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            error_code: Int16
            error_message: String | None
