"""SyncGroup (key 14): distribute the group leader's assignments to the members of a classic group."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Bytes, Int16, Int32, String


class SyncGroupRequest(Request["SyncGroupResponse"], versions="0-5", flexible="4+"):
    """A member's request for its assignment. Only the group leader includes the assignments of all members.

    Version 3 adds static membership (KIP-345). Version 5 adds the protocol type and name for validation (KIP-559).
    """

    group_id: String
    generation_id: Int32
    member_id: String
    group_instance_id: String | None = field(versions="3+", default=None)
    protocol_type: String | None = field(versions="5+", default=None, ignorable=True)
    protocol_name: String | None = field(versions="5+", default=None, ignorable=True)
    assignments: Array[Assignment]

    class Assignment(Struct):
        member_id: String
        assignment: Bytes


class SyncGroupResponse(Response, versions="0-5", flexible="4+"):
    """The member's assignment, which is opaque to the broker.

    Version 1 adds the throttle time. Version 5 adds the protocol type and name (KIP-559).
    """

    throttle_time_ms: Int32 = field(versions="1+", default=0, ignorable=True)
    error_code: Int16
    protocol_type: String | None = field(versions="5+", default=None, ignorable=True)
    protocol_name: String | None = field(versions="5+", default=None, ignorable=True)
    assignment: Bytes
