"""Envelope (key 58): forward a client's request to the controller (KIP-590)."""

from __future__ import annotations

from blumfeld.protocol.declare import Request, Response
from blumfeld.protocol.primitives import Bytes, Int16


class EnvelopeRequest(Request["EnvelopeResponse"], versions="0", flexible="0+"):
    """A forwarded request with its header, and the client's principal and address."""

    request_data: Bytes
    request_principal: Bytes | None  # versioned DefaultPrincipalData
    client_host_address: Bytes


class EnvelopeResponse(Response, versions="0", flexible="0+"):
    """The response to a forwarded request, including its header."""

    response_data: Bytes | None = None
    error_code: Int16
