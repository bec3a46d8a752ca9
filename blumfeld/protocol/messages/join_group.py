"""JoinGroup (key 11): join a classic group, or rejoin it for the next generation."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Bool, Bytes, Int16, Int32, String


class JoinGroupRequest(Request["JoinGroupResponse"], versions="0-9", flexible="6+"):
    """A member's request to join a group, with its metadata for each supported protocol in order of preference.

    Version 1 adds the rebalance timeout (KIP-62). Version 4 requires a new member to rejoin with an assigned member id
    (KIP-394). Version 5 adds static membership (KIP-345). Version 8 adds a reason (KIP-800).
    """

    group_id: String
    session_timeout_ms: Int32
    rebalance_timeout_ms: Int32 = field(versions="1+", default=-1, ignorable=True)
    member_id: String
    group_instance_id: String | None = field(versions="5+", default=None)
    protocol_type: String
    protocols: Array[Protocol]
    reason: String | None = field(versions="8+", default=None, ignorable=True)

    class Protocol(Struct):
        name: String
        metadata: Bytes


class JoinGroupResponse(Response, versions="0-9", flexible="6+"):
    """The group's generation and selected protocol. Only the leader receives the subscriptions of all members.

    Version 2 adds the throttle time. Version 4 can return MEMBER_ID_REQUIRED (KIP-394). Version 5 adds static
    membership (KIP-345). Version 7 adds the protocol type and allows a null protocol name (KIP-559). Version 9 can tell
    the leader to skip the assignment (KIP-814).
    """

    throttle_time_ms: Int32 = field(versions="2+", default=0, ignorable=True)
    error_code: Int16
    generation_id: Int32 = -1
    protocol_type: String | None = field(versions="7+", default=None, ignorable=True)
    protocol_name: String | None = field(nullable="7+")
    leader: String
    skip_assignment: Bool = field(versions="9+", default=False)
    member_id: String
    members: Array[Member]

    class Member(Struct):
        member_id: String
        group_instance_id: String | None = field(versions="5+", default=None, ignorable=True)
        metadata: Bytes
