"""BeginQuorumEpoch (key 53): announce a newly elected Raft leader to the voters (KIP-595)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import ZERO_UUID, Array, Int16, Int32, String, UInt16, Uuid


class BeginQuorumEpochRequest(Request["BeginQuorumEpochResponse"], versions="0-1", flexible="1+"):
    """A leader's announcement of its epoch, which is resent until the voter acknowledges it.

    Version 1 adds the voter key and the leader's endpoints (KIP-853).
    """

    cluster_id: String | None = None
    voter_id: Int32 = field(versions="1+", default=-1, ignorable=True)
    topics: Array[Topic]
    leader_endpoints: Array[LeaderEndpoint] = field(versions="1+", default=[], ignorable=True)

    class Topic(Struct):
        topic_name: String
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            voter_directory_id: Uuid = field(versions="1+", default=ZERO_UUID, ignorable=True)
            leader_id: Int32
            leader_epoch: Int32

    class LeaderEndpoint(Struct):
        name: String
        host: String
        port: UInt16


class BeginQuorumEpochResponse(Response, versions="0-1", flexible="1+"):
    """A voter's response to a leader's announcement, with the leader and epoch that the voter knows.

    Version 1 adds node endpoints (KIP-853).
    """

    error_code: Int16
    topics: Array[Topic]
    node_endpoints: Array[NodeEndpoint] = field(versions="1+", tag=0, default=[])

    class Topic(Struct):
        topic_name: String
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            error_code: Int16
            leader_id: Int32
            leader_epoch: Int32

    class NodeEndpoint(Struct):
        node_id: Int32
        host: String
        port: UInt16
