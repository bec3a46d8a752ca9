"""SaslHandshake, versions 0–1: reject handshakes on non-SASL listeners and on authenticated connections (KIP-43).

Authentication and re-authentication are handled by `broker/network/sasl_authenticator.py`.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.sasl_handshake import PROBE_MECHANISM, SaslHandshakeRequest, SaslHandshakeResponse
from blumfeld.security.principal import ANONYMOUS

if TYPE_CHECKING:
    from blumfeld.broker.request_types import Context

_log = logging.getLogger("blumfeld.broker")


def sasl_handshake(_: object, context: Context, request: SaslHandshakeRequest) -> SaslHandshakeResponse:
    """Reject a SaslHandshake request on a connection that does not expect one, with ILLEGAL_SASL_STATE.

    A warning is logged if the client appears to use the wrong security protocol.
    """
    if context.principal == ANONYMOUS and request.mechanism != PROBE_MECHANISM:
        _log.warning(
            "Client %s (client ID %r) requested SASL mechanism %r on listener %s, which does not use SASL. "
            "Set the client's security.protocol to PLAINTEXT or SSL, or connect to a SASL listener",
            context.client_host,
            context.client_id[:100],
            request.mechanism[:50],
            context.listener,
        )
    return SaslHandshakeResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE, mechanisms=[])
