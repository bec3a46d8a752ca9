"""The client side of SASL authentication: the handshake and the token exchange (KIP-43, KIP-152)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.sasl_authenticate import SaslAuthenticateRequest
from blumfeld.protocol.messages.sasl_handshake import SaslHandshakeRequest, SaslHandshakeResponse
from blumfeld.rpc.errors import LoginFailed
from blumfeld.security.sasl.exchange import AuthenticationError, ExplainsRejection

if TYPE_CHECKING:
    from blumfeld.rpc.connection import ClientConnection
    from blumfeld.security.sasl.exchange import ClientLogin


async def authenticate(connection: ClientConnection, name: str, login: ClientLogin, timeout_s: float) -> int:
    """Authenticate a connection and return the session lifetime in ms. `name` identifies the node in errors."""
    version = connection.version_of(SaslHandshakeRequest)
    handshake = await connection.send_request(SaslHandshakeRequest(mechanism=login.mechanism), version, timeout_s)
    if handshake.error_code != ErrorCode.NONE:
        raise LoginFailed(f"{name}: {_handshake_failure(handshake, login.mechanism)}")
    version, exchange = connection.version_of(SaslAuthenticateRequest), login.begin()
    try:
        token: bytes | None = await maybe_await(exchange.first())
        while token is not None:
            request = SaslAuthenticateRequest(auth_bytes=token)
            response = await connection.send_request(request, version, timeout_s)
            if response.error_code != ErrorCode.NONE:
                reason = response.error_message or ErrorCode(response.error_code).text
                if isinstance(exchange, ExplainsRejection) and (cause := exchange.explain_rejection()):
                    reason = f"{reason}. {cause}"
                raise LoginFailed(f"{name} rejected authentication with {login.mechanism}: {reason}")
            token = await maybe_await(exchange.step(bytes(response.auth_bytes)))
    except AuthenticationError as error:
        raise LoginFailed(f"{name}: authentication with {login.mechanism} failed: {error.reason}") from error
    return response.session_lifetime_ms


def _handshake_failure(handshake: SaslHandshakeResponse, mechanism: str) -> str:
    if handshake.error_code == ErrorCode.UNSUPPORTED_SASL_MECHANISM:
        return (
            f"the listener does not support {mechanism}; set sasl.mechanism to one of {', '.join(handshake.mechanisms)}"
        )
    if handshake.error_code == ErrorCode.ILLEGAL_SASL_STATE:
        return "the listener does not use SASL; set security.protocol to PLAINTEXT or SSL"
    return ErrorCode(handshake.error_code).text
