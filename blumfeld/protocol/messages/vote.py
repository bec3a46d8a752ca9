"""Vote (key 52): request a vote in a Raft leader election (KIP-595)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import ZERO_UUID, Array, Bool, Int16, Int32, Int64, String, UInt16, Uuid


class VoteRequest(Request["VoteResponse"], versions="0-2", flexible="0+"):
    """A candidate's request for a vote, with its epoch and the end of its log.

    Version 1 adds the directory ids of the candidate and the voter (KIP-853). Version 2 adds pre-votes, which are not
    persisted (KIP-996).
    """

    cluster_id: String | None = None
    voter_id: Int32 = field(versions="1+", default=-1, ignorable=True)
    topics: Array[Topic]

    class Topic(Struct):
        topic_name: String
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            replica_epoch: Int32
            replica_id: Int32
            replica_directory_id: Uuid = field(versions="1+", default=ZERO_UUID, ignorable=True)
            voter_directory_id: Uuid = field(versions="1+", default=ZERO_UUID, ignorable=True)
            last_offset_epoch: Int32
            last_offset: Int64
            pre_vote: Bool = field(versions="2+", default=False)


class VoteResponse(Response, versions="0-2", flexible="0+"):
    """The voter's decision, with the leader and epoch that it knows.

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
            vote_granted: Bool

    class NodeEndpoint(Struct):
        node_id: Int32
        host: String
        port: UInt16
