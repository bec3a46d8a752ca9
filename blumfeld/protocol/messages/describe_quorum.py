"""DescribeQuorum (key 55): describe the leader's view of the Raft quorum (KIP-595)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import ZERO_UUID, Array, Int16, Int32, Int64, String, UInt16, Uuid


class DescribeQuorumRequest(Request["DescribeQuorumResponse"], versions="0-2", flexible="0+"):
    """The Raft partitions to describe. The only one is partition 0 of `__cluster_metadata`."""

    topics: Array[Topic]

    class Topic(Struct):
        topic_name: String
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32


class DescribeQuorumResponse(Response, versions="0-2", flexible="0+"):
    """The quorum's leader, and its voters and observers with their log end offsets.

    Version 1 adds the last fetch and last caught-up timestamps (KIP-836). Version 2 adds directory ids, node listeners
    and error messages (KIP-853).
    """

    error_code: Int16
    error_message: String | None = field(versions="2+", default="", ignorable=True)
    topics: Array[Topic]
    nodes: Array[Node] = field(versions="2+", default=[])

    class Topic(Struct):
        topic_name: String
        partitions: Array[Partition]

        class Partition(Struct):
            partition_index: Int32
            error_code: Int16
            error_message: String | None = field(versions="2+", default="", ignorable=True)
            leader_id: Int32
            leader_epoch: Int32
            high_watermark: Int64
            current_voters: Array[ReplicaState]
            observers: Array[ReplicaState]

            class ReplicaState(Struct):
                replica_id: Int32
                replica_directory_id: Uuid = field(versions="2+", default=ZERO_UUID)
                log_end_offset: Int64
                last_fetch_timestamp: Int64 = field(versions="1+", default=-1, ignorable=True)
                last_caught_up_timestamp: Int64 = field(versions="1+", default=-1, ignorable=True)

    class Node(Struct):
        node_id: Int32
        listeners: Array[Listener]

        class Listener(Struct):
            name: String
            host: String
            port: UInt16
