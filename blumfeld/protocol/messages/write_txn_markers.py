"""WriteTxnMarkers (key 27): write a transaction's commit or abort markers to its partitions (KIP-98)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Bool, Int8, Int16, Int32, Int64, String


class WriteTxnMarkersRequest(Request["WriteTxnMarkersResponse"], versions="1-2", flexible="1+"):
    """The transactions to complete, each with its result and the partitions that need a marker.

    Version 2 adds the transaction version, which determines how epochs are validated (KIP-1228).
    """

    markers: Array[Marker]

    class Marker(Struct):
        producer_id: Int64
        producer_epoch: Int16
        transaction_result: Bool  # true commits, false aborts
        topics: Array[Topic]
        coordinator_epoch: Int32
        transaction_version: Int8 = field(versions="2+", default=0, ignorable=True)

        class Topic(Struct):
            name: String
            partition_indexes: Array[Int32]


class WriteTxnMarkersResponse(Response, versions="1-2", flexible="1+"):
    """The result of writing each transaction marker, by producer id and partition."""

    markers: Array[Marker]

    class Marker(Struct):
        producer_id: Int64
        topics: Array[Topic]

        class Topic(Struct):
            name: String
            partitions: Array[Partition]

            class Partition(Struct):
                partition_index: Int32
                error_code: Int16
