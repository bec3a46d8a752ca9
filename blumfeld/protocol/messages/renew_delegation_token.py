"""RenewDelegationToken (key 39): extend the expiry time of a delegation token (KIP-48)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response
from blumfeld.protocol.primitives import Bytes, Int16, Int32, Int64


class RenewDelegationTokenRequest(Request["RenewDelegationTokenResponse"], versions="1-2", flexible="2+"):
    """The HMAC of the token to renew, and the renewal period."""

    hmac: Bytes
    renew_period_ms: Int64


class RenewDelegationTokenResponse(Response, versions="1-2", flexible="2+"):
    """The token's new expiry timestamp."""

    error_code: Int16
    expiry_timestamp_ms: Int64
    throttle_time_ms: Int32 = 0
