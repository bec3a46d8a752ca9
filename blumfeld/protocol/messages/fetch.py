"""Fetch (key 1): read record batches, for consumers, followers and Raft replicas."""
# mypyc compiles code that native_source.py generates from this module. See docs/internals/kernel.md.

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import ZERO_UUID, Array, Int8, Int16, Int32, Int64, Records, String, Uuid


class FetchRequest(Request["FetchResponse"], versions="4-18", flexible="12+"):
    """A request for each partition's record batches, from a given offset. Partitions are served in request order.

    Version 4 adds the isolation level (KIP-98). Version 5 adds the follower's log start offset (KIP-107). Version 7
    adds incremental fetch sessions (KIP-227). Version 9 adds fencing by leader epoch (KIP-320). Version 10 allows zstd
    compression (KIP-110). Version 11 adds the rack id for follower fetching (KIP-392). Version 12 adds the last fetched
    epoch and the cluster id (KIP-595). Version 13 adds topic ids (KIP-516). Version 14 supports tiered storage
    (KIP-405). Version 15 adds the replica state with the broker epoch (KIP-903). Version 16 adds node endpoints in the
    response (KIP-951). Version 17 adds the replica's directory id (KIP-853). Version 18 adds the replica's high
    watermark (KIP-1166).
    """

    class ReplicaState(Struct):
        replica_id: Int32 = -1
        replica_epoch: Int64 = -1

    cluster_id: String | None = field(versions="12+", tag=0, default=None, ignorable=True)
    replica_id: Int32 = field(versions="4-14", default=-1)
    replica_state: ReplicaState = field(versions="15+", tag=1, default_factory=ReplicaState)
    max_wait_ms: Int32
    min_bytes: Int32
    max_bytes: Int32 = 0x7FFFFFFF
    isolation_level: Int8 = 0  # 0 read uncommitted, 1 read committed
    session_id: Int32 = field(versions="7+", default=0, ignorable=True)
    session_epoch: Int32 = field(versions="7+", default=-1, ignorable=True)  # -1 no session, 0 a new one
    topics: Array[Topic]
    forgotten_topics_data: Array[ForgottenTopic] = field(versions="7+", default=[])
    rack_id: String = field(versions="11+", default="", ignorable=True)

    class Topic(Struct):
        topic: String = field(versions="4-12", default="", ignorable=True)
        topic_id: Uuid = field(versions="13+", default=ZERO_UUID, ignorable=True)
        partitions: Array[Partition]

        class Partition(Struct):
            partition: Int32
            current_leader_epoch: Int32 = field(versions="9+", default=-1, ignorable=True)
            fetch_offset: Int64
            last_fetched_epoch: Int32 = field(versions="12+", default=-1)
            log_start_offset: Int64 = field(versions="5+", default=-1, ignorable=True)
            partition_max_bytes: Int32
            replica_directory_id: Uuid = field(versions="17+", tag=0, default=ZERO_UUID, ignorable=True)
            high_watermark: Int64 = field(versions="18+", tag=1, default=2**63 - 1, ignorable=True)

    class ForgottenTopic(Struct):
        topic: String = field(versions="7-12", default="", ignorable=True)
        topic_id: Uuid = field(versions="13+", default=ZERO_UUID, ignorable=True)
        partitions: Array[Int32]


class FetchResponse(Response, versions="4-18", flexible="12+"):
    """The record batches of each partition as stored in the log, with its high watermark and other offsets.

    The response can also tell the fetcher to truncate its log or to read from another replica.

    Version 4 adds the last stable offset and aborted transactions (KIP-98). Version 5 adds the log start offset.
    Version 7 adds the session id (KIP-227). Version 11 adds the preferred read replica (KIP-392). Version 12 adds the
    diverging epoch, current leader and snapshot id (KIP-595, KIP-630). Version 13 adds topic ids (KIP-516). Version 16
    adds node endpoints (KIP-951).
    """

    throttle_time_ms: Int32 = 0
    error_code: Int16 = field(versions="7+", default=0, ignorable=True)
    session_id: Int32 = field(versions="7+", default=0)
    responses: Array[Topic]
    node_endpoints: Array[NodeEndpoint] = field(versions="16+", tag=0, default=[])

    class Topic(Struct):
        topic: String = field(versions="4-12", default="", ignorable=True)
        topic_id: Uuid = field(versions="13+", default=ZERO_UUID, ignorable=True)
        partitions: Array[Partition]

        class Partition(Struct):
            class EpochEndOffset(Struct):
                epoch: Int32 = -1
                end_offset: Int64 = -1

            class LeaderIdAndEpoch(Struct):
                leader_id: Int32 = -1
                leader_epoch: Int32 = -1

            class SnapshotId(Struct):
                end_offset: Int64 = -1
                epoch: Int32 = -1

            partition_index: Int32
            error_code: Int16
            high_watermark: Int64
            last_stable_offset: Int64 = -1
            log_start_offset: Int64 = field(versions="5+", default=-1, ignorable=True)
            diverging_epoch: EpochEndOffset = field(versions="12+", tag=0, default_factory=EpochEndOffset)
            current_leader: LeaderIdAndEpoch = field(versions="12+", tag=1, default_factory=LeaderIdAndEpoch)
            snapshot_id: SnapshotId = field(versions="12+", tag=2, default_factory=SnapshotId)
            aborted_transactions: Array[AbortedTransaction] | None
            preferred_read_replica: Int32 = field(versions="11+", default=-1)
            records: Records | None

            class AbortedTransaction(Struct):
                producer_id: Int64
                first_offset: Int64

    class NodeEndpoint(Struct):
        node_id: Int32
        host: String
        port: Int32
        rack: String | None = None


# Compiled modules use these names, because mypyc has no nested classes.
FetchRequestReplicaState = FetchRequest.ReplicaState
FetchRequestTopic = FetchRequest.Topic
FetchRequestPartition = FetchRequest.Topic.Partition
FetchRequestForgottenTopic = FetchRequest.ForgottenTopic
FetchResponseTopic = FetchResponse.Topic
FetchResponsePartition = FetchResponse.Topic.Partition
FetchResponseEpochEndOffset = FetchResponse.Topic.Partition.EpochEndOffset
FetchResponseLeaderIdAndEpoch = FetchResponse.Topic.Partition.LeaderIdAndEpoch
FetchResponseSnapshotId = FetchResponse.Topic.Partition.SnapshotId
FetchResponseAbortedTransaction = FetchResponse.Topic.Partition.AbortedTransaction
FetchResponseNodeEndpoint = FetchResponse.NodeEndpoint
