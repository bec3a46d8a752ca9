"""UnregisterBroker (key 64): remove the registration of a decommissioned broker (KIP-631)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response
from blumfeld.protocol.primitives import Int16, Int32, String


class UnregisterBrokerRequest(Request["UnregisterBrokerResponse"], versions="0", flexible="0+"):
    broker_id: Int32


class UnregisterBrokerResponse(Response, versions="0", flexible="0+"):
    throttle_time_ms: Int32 = 0
    error_code: Int16
    error_message: String | None
