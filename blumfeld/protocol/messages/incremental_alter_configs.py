"""IncrementalAlterConfigs (key 44): set, delete, append to or subtract from individual configs (KIP-339)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Bool, Int8, Int16, Int32, String


class IncrementalAlterConfigsRequest(Request["IncrementalAlterConfigsResponse"], versions="0-1", flexible="1+"):
    """The config changes for each resource. The operation is 0 (set), 1 (delete), 2 (append) or 3 (subtract)."""

    resources: Array[Resource]
    validate_only: Bool

    class Resource(Struct):
        resource_type: Int8  # 2 topic, 4 broker, 8 broker logger, 16 client metrics, 32 group
        resource_name: String
        configs: Array[Config]

        class Config(Struct):
            name: String
            config_operation: Int8
            value: String | None


class IncrementalAlterConfigsResponse(Response, versions="0-1", flexible="1+"):
    throttle_time_ms: Int32 = 0
    responses: Array[Resource]

    class Resource(Struct):
        error_code: Int16
        error_message: String | None
        resource_type: Int8
        resource_name: String
