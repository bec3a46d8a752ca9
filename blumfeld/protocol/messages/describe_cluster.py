"""DescribeCluster (key 60): describe the cluster id, the controller and the nodes (KIP-700)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Bool, Int8, Int16, Int32, String


class DescribeClusterRequest(Request["DescribeClusterResponse"], versions="0-2", flexible="0+"):
    """A request for the cluster's brokers or controllers.

    Version 1 adds the endpoint type, 1 for brokers or 2 for controllers (KIP-919). Version 2 can include fenced brokers
    (KIP-1073).
    """

    include_cluster_authorized_operations: Bool
    endpoint_type: Int8 = field(versions="1+", default=1)
    include_fenced_brokers: Bool = field(versions="2+", default=False)


class DescribeClusterResponse(Response, versions="0-2", flexible="0+"):
    """The cluster id, the controller id and the nodes of the requested endpoint type.

    Version 1 adds the endpoint type (KIP-919). Version 2 adds the fenced flag (KIP-1073).
    """

    throttle_time_ms: Int32 = 0
    error_code: Int16
    error_message: String | None = None
    endpoint_type: Int8 = field(versions="1+", default=1)
    cluster_id: String
    controller_id: Int32 = -1
    brokers: Array[Broker]
    cluster_authorized_operations: Int32 = -(2**31)  # not requested

    class Broker(Struct):
        broker_id: Int32
        host: String
        port: Int32
        rack: String | None = None
        is_fenced: Bool = field(versions="2+", default=False)
