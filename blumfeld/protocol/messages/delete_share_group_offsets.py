"""DeleteShareGroupOffsets (key 92): delete an empty share group's offsets for some topics (KIP-932)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct
from blumfeld.protocol.primitives import Array, Int16, Int32, String, Uuid


class DeleteShareGroupOffsetsRequest(Request["DeleteShareGroupOffsetsResponse"], versions="0", flexible="0+"):
    group_id: String
    topics: Array[Topic]

    class Topic(Struct):
        topic_name: String


class DeleteShareGroupOffsetsResponse(Response, versions="0", flexible="0+"):
    throttle_time_ms: Int32 = 0
    error_code: Int16
    error_message: String | None = None
    responses: Array[Topic]

    class Topic(Struct):
        topic_name: String
        topic_id: Uuid
        error_code: Int16
        error_message: String | None = None
