"""ControllerRegistration (key 70): register a controller with the active controller (KIP-919)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Bool, Int16, Int32, String, UInt16, Uuid


class ControllerRegistrationRequest(Request["ControllerRegistrationResponse"], versions="0", flexible="0+"):
    """A controller's incarnation id, listeners and supported features."""

    controller_id: Int32
    incarnation_id: Uuid
    zk_migration_ready: Bool
    listeners: Array[Listener]
    features: Array[Feature]

    class Listener(Struct):
        name: String
        host: String
        port: UInt16
        security_protocol: Int16

    class Feature(Struct):
        name: String
        min_supported_version: Int16
        max_supported_version: Int16


class ControllerRegistrationResponse(Response, versions="0", flexible="0+"):
    throttle_time_ms: Int32 = 0
    error_code: Int16
    error_message: String | None
