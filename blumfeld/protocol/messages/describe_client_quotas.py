"""DescribeClientQuotas (key 48): list the client quotas that match a filter (KIP-546)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Bool, Float64, Int8, Int16, Int32, String


class DescribeClientQuotasRequest(Request["DescribeClientQuotasResponse"], versions="0-1", flexible="1+"):
    """A request for the client quotas that match all components of a filter.

    A component's match type is 0 for an exact name, 1 for the default entity and 2 for any name.
    """

    components: Array[Component]
    strict: Bool

    class Component(Struct):
        entity_type: String
        match_type: Int8
        match: String | None


class DescribeClientQuotasResponse(Response, versions="0-1", flexible="1+"):
    """The matching entities with their quotas. `entries` is null if there is an error."""

    throttle_time_ms: Int32 = 0
    error_code: Int16
    error_message: String | None
    entries: Array[Entry] | None

    class Entry(Struct):
        entity: Array[Entity]
        values: Array[Value]

        class Entity(Struct):
            entity_type: String
            entity_name: String | None

        class Value(Struct):
            key: String
            value: Float64
