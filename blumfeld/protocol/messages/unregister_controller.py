"""UnregisterController (key 94): remove the registration of a decommissioned controller."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response
from blumfeld.protocol.primitives import Int16, Int32, String


class UnregisterControllerRequest(Request["UnregisterControllerResponse"], versions="0", flexible="0+"):
    controller_id: Int32


class UnregisterControllerResponse(Response, versions="0", flexible="0+"):
    throttle_time_ms: Int32 = 0
    error_code: Int16
    error_message: String | None
