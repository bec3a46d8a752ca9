"""SaslAuthenticate (key 36): perform one step of a SASL exchange (KIP-152)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response, field
from blumfeld.protocol.primitives import Bytes, Int16, Int64, String


class SaslAuthenticateRequest(Request["SaslAuthenticateResponse"], versions="0-2", flexible="2+"):
    """The client's bytes for one step of the SASL exchange."""

    auth_bytes: Bytes


class SaslAuthenticateResponse(Response, versions="0-2", flexible="2+"):
    """The server's bytes for one step of the SASL exchange.

    Version 1 adds the session lifetime, after which the client must re-authenticate (KIP-368).
    """

    error_code: Int16
    error_message: String | None
    auth_bytes: Bytes
    session_lifetime_ms: Int64 = field(versions="1+", default=0, ignorable=True)
