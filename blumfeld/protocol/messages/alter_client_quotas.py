"""AlterClientQuotas (key 49): set or remove quotas (KIP-546)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Bool, Float64, Int16, Int32, String


class AlterClientQuotasRequest(Request["AlterClientQuotasResponse"], versions="0-1", flexible="1+"):
    """The quota changes for each entity. A null entity name means the default entity of its type."""

    entries: Array[Entry]
    validate_only: Bool

    class Entry(Struct):
        entity: Array[Entity]
        ops: Array[Op]

        class Entity(Struct):
            entity_type: String
            entity_name: String | None

        class Op(Struct):
            key: String
            value: Float64
            remove: Bool


class AlterClientQuotasResponse(Response, versions="0-1", flexible="1+"):
    throttle_time_ms: Int32 = 0
    entries: Array[Entry]

    class Entry(Struct):
        error_code: Int16
        error_message: String | None
        entity: Array[Entity]

        class Entity(Struct):
            entity_type: String
            entity_name: String | None
