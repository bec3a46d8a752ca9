"""Envelope requests, which forward a client's request from a broker to the controller (KIP-590).

An Envelope v0 request contains the client's request with its header, the serialized principal and the client's address.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.frame import decode_response, encode_request
from blumfeld.protocol.messages.envelope import EnvelopeRequest, EnvelopeResponse
from blumfeld.protocol.primitives import encode_unsigned_varint

if TYPE_CHECKING:
    from blumfeld.protocol.keys import ApiKey
    from blumfeld.protocol.messages.header import RequestHeader
    from blumfeld.protocol.schema import Request
    from blumfeld.security.principal import Principal

SIZE_BYTES: Final = 4
PRINCIPAL_VERSION: Final = b"\x00\x00"
UNKNOWN_ADDRESS: Final = bytes(4)


class EnvelopeRejected(Exception):
    """The controller rejected an Envelope request. `code` is the error that it returned."""

    def __init__(self, code: int) -> None:
        self.code = ErrorCode(code)
        super().__init__(f"the controller rejected a request that this broker forwarded: {self.code.text}")


def wrap(request: Request, header: RequestHeader, *, client_host: str, principal: Principal) -> EnvelopeRequest:
    """Wrap a client's decoded request in an Envelope request, keeping the client's API version."""
    parts = encode_request(
        type(request).KEY, header.request_api_version, header.correlation_id, header.client_id, request
    )
    return EnvelopeRequest(
        request_data=b"".join(parts)[SIZE_BYTES:],
        request_principal=serialize_principal(principal),
        client_host_address=_address(client_host),
    )


def unwrap(response: EnvelopeResponse, key: ApiKey, version: int) -> Any:
    """Decode the response inside an Envelope response.

    Raises EnvelopeRejected if the envelope has an error, and ProtocolError if the inner response is missing or
    malformed.
    """
    if response.error_code != ErrorCode.NONE:
        raise EnvelopeRejected(response.error_code)
    if response.response_data is None:
        raise ProtocolError("the controller's Envelope response contains no data")
    return decode_response(response.response_data, key, version)[1]


def serialize_principal(principal: Principal) -> bytes:
    """Serialize a principal in Kafka's DefaultPrincipalData v0 format."""
    texts = (principal.kind.encode(), principal.name.encode())
    fields = b"".join(encode_unsigned_varint(len(raw) + 1) + raw for raw in texts)
    return PRINCIPAL_VERSION + fields + (b"\x01" if principal.by_token else b"\x00") + b"\x00"


def _address(host: str) -> bytes:
    from ipaddress import ip_address  # a client's admin request comes seldom; start-up is a feature

    try:
        return ip_address(host.partition("%")[0]).packed
    except ValueError:
        return UNKNOWN_ADDRESS
