"""CreateDelegationToken (key 38): create a delegation token for a principal (KIP-48)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Bytes, Int16, Int32, Int64, String


class CreateDelegationTokenRequest(Request["CreateDelegationTokenResponse"], versions="1-3", flexible="2+"):
    """The renewers and the maximum lifetime of the new delegation token.

    Version 3 adds an owner other than the requester (KIP-373).
    """

    owner_principal_type: String | None = field(versions="3+", default="")
    owner_principal_name: String | None = field(versions="3+", default="")
    renewers: Array[Renewer]
    max_lifetime_ms: Int64

    class Renewer(Struct):
        principal_type: String
        principal_name: String


class CreateDelegationTokenResponse(Response, versions="1-3", flexible="2+"):
    """The new delegation token and its HMAC.

    Version 3 adds the requester (KIP-373).
    """

    error_code: Int16
    principal_type: String
    principal_name: String
    token_requester_principal_type: String = field(versions="3+", default="")
    token_requester_principal_name: String = field(versions="3+", default="")
    issue_timestamp_ms: Int64
    expiry_timestamp_ms: Int64
    max_timestamp_ms: Int64
    token_id: String
    hmac: Bytes
    throttle_time_ms: Int32 = 0
