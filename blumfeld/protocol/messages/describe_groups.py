"""DescribeGroups (key 15): describe the state and members of classic groups."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Bool, Bytes, Int16, Int32, String


class DescribeGroupsRequest(Request["DescribeGroupsResponse"], versions="0-6", flexible="5+"):
    """The ids of the groups to describe.

    Version 3 adds authorized operations (KIP-430).
    """

    groups: Array[String]
    include_authorized_operations: Bool = field(versions="3+", default=False)


class DescribeGroupsResponse(Response, versions="0-6", flexible="5+"):
    """The described groups with their members.

    An unknown group has the state Dead up to version 5, and the error GROUP_ID_NOT_FOUND from version 6.

    Version 1 adds the throttle time. Version 3 adds authorized operations (KIP-430). Version 4 adds static membership
    (KIP-345). Version 6 adds an error message (KIP-1043).
    """

    throttle_time_ms: Int32 = field(versions="1+", default=0, ignorable=True)
    groups: Array[Group]

    class Group(Struct):
        error_code: Int16
        error_message: String | None = field(versions="6+", default=None)
        group_id: String
        group_state: String
        protocol_type: String
        protocol_data: String
        members: Array[Member]
        authorized_operations: Int32 = field(versions="3+", default=-(2**31))  # not requested

        class Member(Struct):
            member_id: String
            group_instance_id: String | None = field(versions="4+", default=None, ignorable=True)
            client_id: String
            client_host: String
            member_metadata: Bytes
            member_assignment: Bytes
