"""WriteShareGroupState (key 85): store changes to the state of share partitions (KIP-932).

The partition leader sends this request to the share coordinator.
"""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Int8, Int16, Int32, Int64, String, Uuid


class WriteShareGroupStateRequest(Request["WriteShareGroupStateResponse"], versions="0-1", flexible="0+"):
    """The state changes of each share partition.

    Version 1 adds the number of records that lie after the start offset and have completed delivery (KIP-1226).
    """

    group_id: String
    topics: Array[Topic]

    class Topic(Struct):
        topic_id: Uuid
        partitions: Array[Partition]

        class Partition(Struct):
            partition: Int32
            state_epoch: Int32
            leader_epoch: Int32
            start_offset: Int64
            delivery_complete_count: Int32 = field(versions="1+", default=-1, ignorable=True)
            state_batches: Array[StateBatch]

            class StateBatch(Struct):
                first_offset: Int64
                last_offset: Int64
                delivery_state: Int8  # 0 available, 2 acknowledged, 4 archived
                delivery_count: Int16


class WriteShareGroupStateResponse(Response, versions="0-1", flexible="0+"):
    results: Array[Topic]

    class Topic(Struct):
        topic_id: Uuid
        partitions: Array[Partition]

        class Partition(Struct):
            partition: Int32
            error_code: Int16
            error_message: String | None = None
