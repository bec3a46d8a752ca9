"""ReadShareGroupState (key 84): read the stored state of share partitions (KIP-932).

The partition leader sends this request to the share coordinator.
"""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Int8, Int16, Int32, Int64, String, Uuid


class ReadShareGroupStateRequest(Request["ReadShareGroupStateResponse"], versions="0", flexible="0+"):
    """The share partitions to read, each with the requesting leader's epoch."""

    group_id: String
    topics: Array[Topic]

    class Topic(Struct):
        topic_id: Uuid
        partitions: Array[Partition]

        class Partition(Struct):
            partition: Int32
            leader_epoch: Int32


class ReadShareGroupStateResponse(Response, versions="0", flexible="0+"):
    """The start offset and the record states of each share partition."""

    results: Array[Topic]

    class Topic(Struct):
        topic_id: Uuid
        partitions: Array[Partition]

        class Partition(Struct):
            partition: Int32
            error_code: Int16
            error_message: String | None = None
            state_epoch: Int32
            start_offset: Int64
            state_batches: Array[StateBatch]

            class StateBatch(Struct):
                first_offset: Int64
                last_offset: Int64
                delivery_state: Int8  # 0 available, 2 acknowledged, 4 archived
                delivery_count: Int16
