"""BrokerHeartbeat (key 63): keep a broker's session alive and report its metadata offset (KIP-631)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, field
from blumfeld.protocol.primitives import Array, Bool, Int16, Int32, Int64, Uuid


class BrokerHeartbeatRequest(Request["BrokerHeartbeatResponse"], versions="0-2", flexible="0+"):
    """A broker's heartbeat, with which it also asks to be unfenced or to shut down.

    Version 1 adds offline log directories (KIP-858). Version 2 adds cordoned log directories (KIP-1066).
    """

    broker_id: Int32
    broker_epoch: Int64 = -1
    current_metadata_offset: Int64
    want_fence: Bool
    want_shut_down: Bool
    offline_log_dirs: Array[Uuid] = field(versions="1+", tag=0, default=[])
    cordoned_log_dirs: Array[Uuid] | None = field(versions="2+", tag=1, default=None)


class BrokerHeartbeatResponse(Response, versions="0-2", flexible="0+"):
    """The controller's decision on whether the broker is caught up, is fenced and may shut down."""

    throttle_time_ms: Int32 = 0
    error_code: Int16
    is_caught_up: Bool = False
    is_fenced: Bool = True
    should_shut_down: Bool
