"""GetTelemetrySubscriptions (key 71): get the list of metrics that a client should push (KIP-714)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response
from blumfeld.protocol.primitives import Array, Bool, Int8, Int16, Int32, String, Uuid


class GetTelemetrySubscriptionsRequest(Request["GetTelemetrySubscriptionsResponse"], versions="0", flexible="0+"):
    """A client's request for its metrics subscription. A zero instance id asks the broker to assign one."""

    client_instance_id: Uuid


class GetTelemetrySubscriptionsResponse(Response, versions="0", flexible="0+"):
    throttle_time_ms: Int32 = 0
    error_code: Int16
    client_instance_id: Uuid
    subscription_id: Int32
    accepted_compression_types: Array[Int8]
    push_interval_ms: Int32
    telemetry_max_bytes: Int32
    delta_temporality: Bool
    requested_metrics: Array[String]
