"""Unwraps and wraps Envelope (58) messages, in which brokers forward client requests (KIP-590).

An envelope contains the request as the client sent it, including the header. The envelope response contains the
response as the client will receive it.

Undecodable contents produce INVALID_REQUEST or PRINCIPAL_DESERIALIZATION_FAILURE on the envelope. NOT_CONTROLLER is
also returned on the envelope, so that the broker finds the active controller and the client never sees that error.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from blumfeld.cluster.controller.context import ControllerContext
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.frame import decode_request_header, encode_response
from blumfeld.protocol.keys import ApiKey, request_class
from blumfeld.protocol.messages.envelope import EnvelopeRequest, EnvelopeResponse
from blumfeld.security.principal import ANONYMOUS, Principal

if TYPE_CHECKING:
    from blumfeld.protocol.messages.header import RequestHeader
    from blumfeld.protocol.schema import Request, Response


class ForwardedRequest(NamedTuple):
    """A client request decoded from an envelope, with its header and context."""

    header: RequestHeader
    request: Request
    context: ControllerContext


def unwrap_envelope(envelope: EnvelopeRequest) -> ForwardedRequest | ErrorCode:
    """Decode the request and the client identity in an envelope, or return an error code."""
    from ipaddress import ip_address  # imported here to keep startup fast

    principal = _principal(envelope.request_principal)
    if principal is None:
        return ErrorCode.PRINCIPAL_DESERIALIZATION_FAILURE
    try:
        header, body = decode_request_header(envelope.request_data)
        request = request_class(ApiKey(header.request_api_key)).decode(body, header.request_api_version)
        client_host = str(ip_address(envelope.client_host_address))
    except (ProtocolError, LookupError, ValueError):
        return ErrorCode.INVALID_REQUEST
    context = ControllerContext(
        header.request_api_version,
        principal=principal,
        client_host=client_host,
        client_id=header.client_id or "",
        forwarded=True,
    )
    return ForwardedRequest(header, request, context)


def _principal(data: bytes | None) -> Principal | None:
    """Decode a principal (an int16 version, then DefaultPrincipalData). Return None if it is malformed."""
    from blumfeld.protocol.messages.default_principal import DefaultPrincipalData

    if data is None:
        return ANONYMOUS
    try:
        decoded = DefaultPrincipalData.decode(memoryview(data)[2:], int.from_bytes(data[:2], "big"))
    except ProtocolError:
        return None
    return Principal(decoded.type, decoded.name, decoded.token_authenticated)


def wrap_response(forwarded: ForwardedRequest, response: Response) -> EnvelopeResponse:
    """Encode a response in the client's API version and wrap it in an envelope response."""
    parts = encode_response(forwarded.header.correlation_id, forwarded.header.request_api_version, response)
    return EnvelopeResponse(response_data=b"".join(parts)[4:], error_code=ErrorCode.NONE)
