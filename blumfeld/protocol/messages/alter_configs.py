"""AlterConfigs (key 33): replace the dynamic configuration of resources."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Bool, Int8, Int16, Int32, String


class AlterConfigsRequest(Request["AlterConfigsResponse"], versions="0-2", flexible="2+"):
    """The complete dynamic configuration of each resource.

    Properties that are omitted are reset to their defaults, so IncrementalAlterConfigs is usually preferable.
    """

    resources: Array[Resource]
    validate_only: Bool

    class Resource(Struct):
        resource_type: Int8  # 2 topic, 4 broker, 8 broker logger, 16 client metrics, 32 group
        resource_name: String
        configs: Array[Config]

        class Config(Struct):
            name: String
            value: String | None


class AlterConfigsResponse(Response, versions="0-2", flexible="2+"):
    throttle_time_ms: Int32 = 0
    responses: Array[Resource]

    class Resource(Struct):
        error_code: Int16
        error_message: String | None
        resource_type: Int8
        resource_name: String
