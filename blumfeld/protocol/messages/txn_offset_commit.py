"""TxnOffsetCommit (key 28): commit offsets within a transaction (KIP-98)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import ZERO_UUID, Array, Int16, Int32, Int64, String, Uuid


class TxnOffsetCommitRequest(Request["TxnOffsetCommitResponse"], versions="0-6", flexible="3+"):
    """The offsets to commit, which become visible when the transaction commits.

    Version 2 adds leader epochs (KIP-320). Version 3 adds the member id and generation, so that the group can fence
    zombies (KIP-447). Version 4 can return TRANSACTION_ABORTABLE. Version 5 adds the group's offsets to the transaction
    implicitly (KIP-890). Version 6 adds topic ids and member epochs (KIP-1319).
    """

    transactional_id: String
    group_id: String
    producer_id: Int64
    producer_epoch: Int16
    generation_id_or_member_epoch: Int32 = field(versions="3+", default=-1)
    member_id: String = field(versions="3+", default="")
    group_instance_id: String | None = field(versions="3+", default=None)
    topics: Array[Topic]

    class Topic(Struct):
        name: String = field(versions="0-5", default="", ignorable=True)
        topic_id: Uuid = field(versions="6+", default=ZERO_UUID, ignorable=True)
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            committed_offset: Int64
            committed_leader_epoch: Int32 = field(versions="2+", default=-1, ignorable=True)
            committed_metadata: String | None


class TxnOffsetCommitResponse(Response, versions="0-6", flexible="3+"):
    """The result of the transactional offset commit for each partition.

    Version 3 adds membership errors (KIP-447). Version 4 can return TRANSACTION_ABORTABLE (KIP-890). Version 6 adds
    topic ids (KIP-1319).
    """

    throttle_time_ms: Int32 = 0
    topics: Array[Topic]

    class Topic(Struct):
        name: String = field(versions="0-5", default="", ignorable=True)
        topic_id: Uuid = field(versions="6+", default=ZERO_UUID, ignorable=True)
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            error_code: Int16
