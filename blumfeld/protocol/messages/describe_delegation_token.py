"""DescribeDelegationToken (key 41): list delegation tokens (KIP-48)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, Struct, field
from blumfeld.protocol.primitives import Array, Bytes, Int16, Int32, Int64, String


class DescribeDelegationTokenRequest(Request["DescribeDelegationTokenResponse"], versions="1-3", flexible="2+"):
    """A request for the delegation tokens of the given owners.

    If `owners` is null, all tokens that the requester may see are returned.
    """

    owners: Array[Owner] | None

    class Owner(Struct):
        principal_type: String
        principal_name: String


class DescribeDelegationTokenResponse(Response, versions="1-3", flexible="2+"):
    """The matching delegation tokens.

    Version 3 adds the requester (KIP-373).
    """

    error_code: Int16
    tokens: Array[Token]
    throttle_time_ms: Int32 = 0

    class Token(Struct):
        principal_type: String
        principal_name: String
        token_requester_principal_type: String = field(versions="3+", default="")
        token_requester_principal_name: String = field(versions="3+", default="")
        issue_timestamp: Int64
        expiry_timestamp: Int64
        max_timestamp: Int64
        token_id: String
        hmac: Bytes
        renewers: Array[Renewer]

        class Renewer(Struct):
            principal_type: String
            principal_name: String
