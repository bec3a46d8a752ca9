"""EndQuorumEpoch (key 54): announce a Raft leader's resignation, so that a successor is elected quickly (KIP-595)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Int16, Int32, String, UInt16, Uuid


class EndQuorumEpochRequest(Request["EndQuorumEpochResponse"], versions="0-1", flexible="1+"):
    """A leader's resignation with its preferred successors, the most caught-up first.

    Version 1 adds candidates with directory ids, and the leader's endpoints (KIP-853).
    """

    cluster_id: String | None = None
    topics: Array[Topic]
    leader_endpoints: Array[LeaderEndpoint] = field(versions="1+", default=[], ignorable=True)

    class Topic(Struct):
        topic_name: String
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            leader_id: Int32
            leader_epoch: Int32
            preferred_successors: Array[Int32] = field(versions="0", default=[], ignorable=True)
            preferred_candidates: Array[PreferredCandidate] = field(versions="1+", default=[], ignorable=True)

            class PreferredCandidate(Struct):
                candidate_id: Int32
                candidate_directory_id: Uuid

    class LeaderEndpoint(Struct):
        name: String
        host: String
        port: UInt16


class EndQuorumEpochResponse(Response, versions="0-1", flexible="1+"):
    """A voter's response to a leader's resignation, with the leader and epoch that the voter knows.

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
