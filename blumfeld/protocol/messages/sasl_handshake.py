"""SaslHandshake (key 17): agree on a SASL mechanism."""

from __future__ import annotations

from typing import Final

from blumfeld.protocol.declare import Request, Response
from blumfeld.protocol.primitives import Array, Int16, String

PROBE_MECHANISM: Final = "WHICH-ONES"
"""A nonexistent mechanism that `blumfeld doctor` requests, because the error response lists the enabled mechanisms."""


class SaslHandshakeRequest(Request["SaslHandshakeResponse"], versions="0-1"):
    """The SASL mechanism that the client wants to use.

    Version 1 wraps the SASL tokens in SaslAuthenticate requests (KIP-152).
    """

    mechanism: String


class SaslHandshakeResponse(Response, versions="0-1"):
    """The result of the SASL handshake, with the list of enabled mechanisms."""

    error_code: Int16
    mechanisms: Array[String]
