"""Heartbeat (key 12): keep the session of a classic group member alive."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, field
from blumfeld.protocol.primitives import Int16, Int32, String


class HeartbeatRequest(Request["HeartbeatResponse"], versions="0-4", flexible="4+"):
    """A heartbeat from a member of a classic group.

    Version 3 adds static membership (KIP-345).
    """

    group_id: String
    generation_id: Int32
    member_id: String
    group_instance_id: String | None = field(versions="3+", default=None)


class HeartbeatResponse(Response, versions="0-4", flexible="4+"):
    """The result of a heartbeat. REBALANCE_IN_PROGRESS tells the member to rejoin the group.

    Version 1 adds the throttle time.
    """

    throttle_time_ms: Int32 = field(versions="1+", default=0, ignorable=True)
    error_code: Int16
