"""ListConfigResources (key 74): list the resources that have a configuration (KIP-714, KIP-1142)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Int8, Int16, Int32, String


class ListConfigResourcesRequest(Request["ListConfigResourcesResponse"], versions="0-1", flexible="0+"):
    """A request to list config resources. Version 0 lists only client metrics resources.

    Version 1 adds a filter by resource type, where an empty list means all types (KIP-1142).
    """

    resource_types: Array[Int8] = field(versions="1+", default=[])


class ListConfigResourcesResponse(Response, versions="0-1", flexible="0+"):
    """The names of the matching config resources.

    Version 1 adds resource types (KIP-1142).
    """

    throttle_time_ms: Int32 = 0
    error_code: Int16
    config_resources: Array[ConfigResource]

    class ConfigResource(Struct):
        resource_name: String
        resource_type: Int8 = field(versions="1+", default=16, ignorable=True)
