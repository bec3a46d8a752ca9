"""LeaveGroup (key 13): remove members from a classic group."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Int16, Int32, String


class LeaveGroupRequest(Request["LeaveGroupResponse"], versions="0-5", flexible="4+"):
    """A request to remove one member (up to version 2) or several members (from version 3) from a group.

    Version 3 allows several members, including static members (KIP-345). Version 5 adds a reason (KIP-800).
    """

    group_id: String
    member_id: String = field(versions="0-2", default="")
    members: Array[Member] = field(versions="3+", default=[])

    class Member(Struct):
        member_id: String
        group_instance_id: String | None = None
        reason: String | None = field(versions="5+", default=None, ignorable=True)


class LeaveGroupResponse(Response, versions="0-5", flexible="4+"):
    """The result for each leaving member.

    Version 1 adds the throttle time. Version 3 adds results per member (KIP-345).
    """

    throttle_time_ms: Int32 = field(versions="1+", default=0, ignorable=True)
    error_code: Int16
    members: Array[Member] = field(versions="3+", default=[])

    class Member(Struct):
        member_id: String
        group_instance_id: String | None
        error_code: Int16
