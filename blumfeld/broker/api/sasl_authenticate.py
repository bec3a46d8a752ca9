"""SaslAuthenticate, versions 0–2: reject requests that arrive outside a SASL exchange (KIP-152).

During an exchange, `broker/network/sasl_authenticator.py` handles this API.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.sasl_authenticate import SaslAuthenticateRequest, SaslAuthenticateResponse

if TYPE_CHECKING:
    from blumfeld.broker.request_types import Context


def sasl_authenticate(_: object, context: Context, request: SaslAuthenticateRequest) -> SaslAuthenticateResponse:
    """Reject a SaslAuthenticate request that arrives outside a SASL exchange, with ILLEGAL_SASL_STATE."""
    return SaslAuthenticateResponse(
        error_code=ErrorCode.ILLEGAL_SASL_STATE,
        error_message="SaslAuthenticate request received after successful authentication",
        auth_bytes=b"",
    )
