"""OffsetFetch (key 9): read a group's committed offsets."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import ZERO_UUID, Array, Bool, Int16, Int32, Int64, String, Uuid


class OffsetFetchRequest(Request["OffsetFetchResponse"], versions="1-10", flexible="6+"):
    """A request for a group's committed offsets in the given partitions.

    If `topics` is null, all of the group's committed offsets are returned.

    Version 2 allows fetching all topics. Version 7 can require stable offsets (KIP-447). Version 8 allows several
    groups (KIP-709). Version 9 adds the member id and epoch (KIP-848). Version 10 adds topic ids (KIP-848).
    """

    group_id: String = field(versions="1-7", default="")
    topics: Array[Topic] | None = field(versions="1-7", nullable="2-7", default=[])
    groups: Array[Group] = field(versions="8+", default=[])
    require_stable: Bool = field(versions="7+", default=False)

    class Topic(Struct):
        name: String
        partition_indexes: Array[Int32]

    class Group(Struct):
        group_id: String
        member_id: String | None = field(versions="9+", default=None, ignorable=True)
        member_epoch: Int32 = field(versions="9+", default=-1, ignorable=True)
        topics: Array[Topic] | None

        class Topic(Struct):
            name: String = field(versions="8-9", default="", ignorable=True)
            topic_id: Uuid = field(versions="10+", default=ZERO_UUID, ignorable=True)
            partition_indexes: Array[Int32]


class OffsetFetchResponse(Response, versions="1-10", flexible="6+"):
    """The committed offset of each partition, or -1 if it has none.

    Version 2 adds a top-level error. Version 3 adds the throttle time. Version 5 adds leader epochs (KIP-320). Version
    7 can return UNSTABLE_OFFSET_COMMIT (KIP-447). Version 8 allows several groups (KIP-709). Version 9 can return
    STALE_MEMBER_EPOCH (KIP-848). Version 10 adds topic ids (KIP-848).
    """

    throttle_time_ms: Int32 = field(versions="3+", default=0, ignorable=True)
    topics: Array[Topic] = field(versions="1-7", default=[])
    error_code: Int16 = field(versions="2-7", default=0, ignorable=True)
    groups: Array[Group] = field(versions="8+", default=[])

    class Topic(Struct):
        name: String
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            committed_offset: Int64
            committed_leader_epoch: Int32 = field(versions="5-7", default=-1, ignorable=True)
            metadata: String | None
            error_code: Int16

    class Group(Struct):
        group_id: String
        topics: Array[Topic]
        error_code: Int16 = 0

        class Topic(Struct):
            name: String = field(versions="8-9", default="", ignorable=True)
            topic_id: Uuid = field(versions="10+", default=ZERO_UUID, ignorable=True)
            partitions: Array[Partition]

            class Partition(Struct):
                partition_index: Int32
                committed_offset: Int64
                committed_leader_epoch: Int32 = -1
                metadata: String | None
                error_code: Int16
