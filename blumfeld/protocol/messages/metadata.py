"""Metadata (key 3): describe the brokers, topics and partition leaders."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import ZERO_UUID, Array, Bool, Int16, Int32, String, Uuid


class MetadataRequest(Request["MetadataResponse"], versions="0-13", flexible="9+"):
    """The topics to describe. A null list selects all topics, as does an empty list in version 0.

    Version 4 makes automatic topic creation optional. Version 8 adds authorized operations (KIP-430). Version 10 adds
    topic ids (KIP-516). Version 11 removes the cluster's authorized operations (KIP-700). Version 12 adds lookup by
    topic id (KIP-516).
    """

    topics: Array[Topic] | None = field(nullable="1+")
    allow_auto_topic_creation: Bool = field(versions="4+", default=True)
    include_cluster_authorized_operations: Bool = field(versions="8-10", default=False)
    include_topic_authorized_operations: Bool = field(versions="8+", default=False)

    class Topic(Struct):
        topic_id: Uuid = field(versions="10+", default=ZERO_UUID, ignorable=True)
        name: String | None = field(nullable="10+")


class MetadataResponse(Response, versions="0-13", flexible="9+"):
    """The brokers and topics, according to the responding broker's copy of the metadata.

    Version 1 adds racks, the controller id and the internal topic flag. Version 2 adds the cluster id (KIP-78). Version
    3 adds the throttle time. Version 5 adds offline replicas (KIP-112). Version 7 adds leader epochs (KIP-320). Version
    8 adds authorized operations (KIP-430). Version 10 adds topic ids (KIP-516). Version 11 removes the cluster's
    authorized operations (KIP-700). Version 13 adds a top-level error (KIP-1102).
    """

    throttle_time_ms: Int32 = field(versions="3+", default=0, ignorable=True)
    brokers: Array[Broker]
    cluster_id: String | None = field(versions="2+", default=None, ignorable=True)
    controller_id: Int32 = field(versions="1+", default=-1, ignorable=True)
    topics: Array[Topic]
    cluster_authorized_operations: Int32 = field(versions="8-10", default=-(2**31))
    error_code: Int16 = field(versions="13+", default=0, ignorable=True)

    class Broker(Struct):
        node_id: Int32
        host: String
        port: Int32
        rack: String | None = field(versions="1+", default=None, ignorable=True)

    class Topic(Struct):
        error_code: Int16
        name: String | None = field(nullable="12+")
        topic_id: Uuid = field(versions="10+", default=ZERO_UUID, ignorable=True)
        is_internal: Bool = field(versions="1+", default=False, ignorable=True)
        partitions: Array[Partition]
        topic_authorized_operations: Int32 = field(versions="8+", default=-(2**31))  # not requested

        class Partition(Struct):
            error_code: Int16
            partition_index: Int32
            leader_id: Int32
            leader_epoch: Int32 = field(versions="7+", default=-1, ignorable=True)
            replica_nodes: Array[Int32]
            isr_nodes: Array[Int32]
            offline_replicas: Array[Int32] = field(versions="5+", default=[], ignorable=True)
