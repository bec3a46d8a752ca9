"""DeleteGroups (key 42): delete empty groups with their offsets (KIP-229)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Int16, Int32, String


class DeleteGroupsRequest(Request["DeleteGroupsResponse"], versions="0-3", flexible="2+"):
    groups_names: Array[String]


class DeleteGroupsResponse(Response, versions="0-3", flexible="2+"):
    """The result of deleting each group.

    Version 3 adds an error message.
    """

    throttle_time_ms: Int32 = 0
    results: Array[Result]

    class Result(Struct):
        group_id: String
        error_code: Int16
        error_message: String | None = field(versions="3+", default=None, ignorable=True)
