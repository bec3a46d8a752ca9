"""ExpireDelegationToken (key 40): change the expiry time of a delegation token (KIP-48)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response
from blumfeld.protocol.primitives import Bytes, Int16, Int32, Int64


class ExpireDelegationTokenRequest(Request["ExpireDelegationTokenResponse"], versions="1-2", flexible="2+"):
    """The HMAC of a delegation token, and the period after which the token expires.

    A negative period expires the token immediately.
    """

    hmac: Bytes
    expiry_time_period_ms: Int64


class ExpireDelegationTokenResponse(Response, versions="1-2", flexible="2+"):
    """The token's new expiry timestamp."""

    error_code: Int16
    expiry_timestamp_ms: Int64
    throttle_time_ms: Int32 = 0
