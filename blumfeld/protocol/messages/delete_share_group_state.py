"""DeleteShareGroupState (key 86): delete the stored state of share partitions (KIP-932)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Int16, Int32, String, Uuid


class DeleteShareGroupStateRequest(Request["DeleteShareGroupStateResponse"], versions="0", flexible="0+"):
    group_id: String
    topics: Array[Topic]

    class Topic(Struct):
        topic_id: Uuid
        partitions: Array[Partition]

        class Partition(Struct):
            partition: Int32


class DeleteShareGroupStateResponse(Response, versions="0", flexible="0+"):
    results: Array[Topic]

    class Topic(Struct):
        topic_id: Uuid
        partitions: Array[Partition]

        class Partition(Struct):
            partition: Int32
            error_code: Int16
            error_message: String | None = None
