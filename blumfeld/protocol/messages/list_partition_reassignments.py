"""ListPartitionReassignments (key 46): list the partition reassignments in progress (KIP-455)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Int16, Int32, String


class ListPartitionReassignmentsRequest(Request["ListPartitionReassignmentsResponse"], versions="0", flexible="0+"):
    """A request to list the ongoing reassignments of the given partitions.

    If `topics` is null, the reassignments of all partitions are listed.
    """

    timeout_ms: Int32 = 60000
    topics: Array[Topic] | None = None

    class Topic(Struct):
        name: String
        partition_indexes: Array[Int32]


class ListPartitionReassignmentsResponse(Response, versions="0", flexible="0+"):
    """The current, adding and removing replicas of each partition that is being reassigned."""

    throttle_time_ms: Int32 = 0
    error_code: Int16
    error_message: String | None
    topics: Array[Topic]

    class Topic(Struct):
        name: String
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            replicas: Array[Int32]
            adding_replicas: Array[Int32]
            removing_replicas: Array[Int32]
