"""The client side of SASL authentication: the handshake and the token exchange (KIP-43, KIP-152)."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import TYPE_CHECKING, TypeVar

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.sasl_authenticate import SaslAuthenticateRequest, SaslAuthenticateResponse
from blumfeld.protocol.messages.sasl_handshake import SaslHandshakeRequest, SaslHandshakeResponse
from blumfeld.rpc.errors import LoginFailed
from blumfeld.security.sasl.exchange import LoginRefused

if TYPE_CHECKING:
    from blumfeld.rpc.connection import Conversation
    from blumfeld.security.sasl.exchange import ClientLogin

T = TypeVar("T")


async def log_in(conversation: Conversation, name: str, login: ClientLogin, timeout_s: float) -> int:
    """Authenticate a connection and return the session lifetime in ms. `name` identifies the node in errors."""
    version = conversation.version_of(SaslHandshakeRequest)
    agreed: SaslHandshakeResponse = await conversation.ask(
        SaslHandshakeRequest(mechanism=login.mechanism), version, timeout_s
    )
    if agreed.error_code != ErrorCode.NONE:
        raise LoginFailed(f"{name}: {_why(agreed, login.mechanism)}")
    version, exchange = conversation.version_of(SaslAuthenticateRequest), login.begin()
    try:
        token: bytes | None = await _waited_for(exchange.first())
        while token is not None:
            request = SaslAuthenticateRequest(auth_bytes=token)
            answer: SaslAuthenticateResponse = await conversation.ask(request, version, timeout_s)
            if answer.error_code != ErrorCode.NONE:
                why = answer.error_message or ErrorCode(answer.error_code).text
                raise LoginFailed(f"{name} rejected authentication with {login.mechanism}: {why}")
            token = await _waited_for(exchange.step(bytes(answer.auth_bytes)))
    except LoginRefused as refusal:
        raise LoginFailed(f"{name}: authentication with {login.mechanism} failed: {refusal.why}") from refusal
    return answer.session_lifetime_ms


def _why(agreed: SaslHandshakeResponse, mechanism: str) -> str:
    if agreed.error_code == ErrorCode.UNSUPPORTED_SASL_MECHANISM:
        return f"the listener does not support {mechanism}; set sasl.mechanism to one of {', '.join(agreed.mechanisms)}"
    if agreed.error_code == ErrorCode.ILLEGAL_SASL_STATE:
        return "the listener does not use SASL; set security.protocol to PLAINTEXT or SSL"
    return ErrorCode(agreed.error_code).text


async def _waited_for(what: T | Awaitable[T]) -> T:
    return await what if isinstance(what, Awaitable) else what
