"""PushTelemetry (key 72): send a client's metrics to the broker (KIP-714)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response
from blumfeld.protocol.primitives import Bool, Bytes, Int8, Int16, Int32, Uuid


class PushTelemetryRequest(Request["PushTelemetryResponse"], versions="0", flexible="0+"):
    """A client's metrics in OTLP format, optionally compressed."""

    client_instance_id: Uuid
    subscription_id: Int32
    terminating: Bool
    compression_type: Int8
    metrics: Bytes


class PushTelemetryResponse(Response, versions="0", flexible="0+"):
    throttle_time_ms: Int32 = 0
    error_code: Int16
