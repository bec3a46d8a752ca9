"""ListGroups (key 16): list the groups that a broker coordinates."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Int16, Int32, String


class ListGroupsRequest(Request["ListGroupsResponse"], versions="0-5", flexible="3+"):
    """The filters for the groups to list. An empty filter matches all groups.

    Version 4 adds a filter by state (KIP-518). Version 5 adds a filter by type (KIP-848).
    """

    states_filter: Array[String] = field(versions="4+", default=[])
    types_filter: Array[String] = field(versions="5+", default=[])


class ListGroupsResponse(Response, versions="0-5", flexible="3+"):
    """The matching groups with their protocol type, state and group type.

    Version 1 adds the throttle time. Version 4 adds the group state (KIP-518). Version 5 adds the group type (KIP-848).
    """

    throttle_time_ms: Int32 = field(versions="1+", default=0, ignorable=True)
    error_code: Int16
    groups: Array[Group]

    class Group(Struct):
        group_id: String
        protocol_type: String
        group_state: String = field(versions="4+", default="", ignorable=True)
        group_type: String = field(versions="5+", default="", ignorable=True)
