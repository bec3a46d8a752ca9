"""InitializeShareGroupState (key 83): create the stored state of share partitions (KIP-932)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Int16, Int32, Int64, String, Uuid


class InitializeShareGroupStateRequest(Request["InitializeShareGroupStateResponse"], versions="0", flexible="0+"):
    """The share partitions to initialize, each with its start offset."""

    group_id: String
    topics: Array[Topic]

    class Topic(Struct):
        topic_id: Uuid
        partitions: Array[Partition]

        class Partition(Struct):
            partition: Int32
            state_epoch: Int32
            start_offset: Int64


class InitializeShareGroupStateResponse(Response, versions="0", flexible="0+"):
    results: Array[Topic]

    class Topic(Struct):
        topic_id: Uuid
        partitions: Array[Partition]

        class Partition(Struct):
            partition: Int32
            error_code: Int16
            error_message: String | None = None
