"""The SASL state machine of one connection, like Apache Kafka's SaslServerAuthenticator.

    INITIAL ──ApiVersions──▶ NEGOTIATED ──SaslHandshake──▶ TOKENS ──last token──▶ COMPLETE
    INITIAL ──SaslHandshake──▶ TOKENS
    any state ──▶ FAILED (after an error response), or ProtocolError (closed without a response)

Tokens are sent in SaslAuthenticate requests (KIP-152), or as raw frames after a version 0 handshake. Re-authentication
(KIP-368) starts with the handshake and cannot change the principal or mechanism.

Invariants:
- Before authentication, only ApiVersions, SaslHandshake and tokens are processed.
- Failure responses are delayed to slow down password guessing.
- Error messages sent to the client reveal neither secrets nor whether a user exists.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from enum import Enum, auto
from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.broker.network.connection import HTTP_HINT, HTTP_STARTS
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.frame import SIZE, decode_request_header, encode_response
from blumfeld.protocol.keys import ApiKey, response_class
from blumfeld.protocol.messages.sasl_authenticate import SaslAuthenticateRequest, SaslAuthenticateResponse
from blumfeld.protocol.messages.sasl_handshake import PROBE_MECHANISM, SaslHandshakeRequest, SaslHandshakeResponse
from blumfeld.security.sasl.exchange import AuthenticationError, Step

if TYPE_CHECKING:
    from blumfeld.broker.network.sasl_listener import SaslListener
    from blumfeld.broker.request_types import Peer
    from blumfeld.protocol.messages.header import RequestHeader
    from blumfeld.protocol.primitives import Buffer
    from blumfeld.protocol.schema import Request, Response
    from blumfeld.security.principal import Principal
    from blumfeld.security.sasl.exchange import ServerExchange

MAX_HANDSHAKE_BYTES: Final = 16 << 10
"""The size limit for ApiVersions and SaslHandshake requests. SASL tokens may be larger."""
_KEY_AND_VERSION = Struct(">hh")
_ERROR_CODE = slice(8, 10)  # in an ApiVersions response, after the size and correlation ID
_TLS_HANDSHAKE = b"\x16\x03"


class Session(NamedTuple):
    """An authenticated SASL session, with its principal and mechanism.

    `expires_at` is a time on the monotonic clock, or None if the session never expires.
    """

    principal: Principal
    mechanism: str
    expires_at: float | None


class State(Enum):
    INITIAL = auto()
    NEGOTIATED = auto()
    TOKENS = auto()
    COMPLETE = auto()
    FAILED = auto()


class SaslAuthenticator:
    """The server-side state machine for one SASL authentication or re-authentication.

    Args:
        sasl: The listener's shared SASL state.
        peer: The client.
        handle_api_versions: A function that returns the encoded response to an ApiVersions request.
        previous: The existing session, if this is a re-authentication.
    """

    def __init__(
        self,
        sasl: SaslListener,
        peer: Peer,
        handle_api_versions: Callable[[bytearray], list[Buffer] | Awaitable[list[Buffer]]],
        previous: Session | None = None,
    ) -> None:
        self._sasl = sasl
        self._peer = peer
        self._handle_api_versions = handle_api_versions
        self._previous = previous
        self._state = State.INITIAL if previous is None else State.NEGOTIATED
        self._client = ""
        self._mechanism = ""
        self._exchange: ServerExchange | None = None
        self._uses_raw_tokens = False
        self.session: Session | None = None
        """The resulting session, set when authentication succeeds."""

    @property
    def has_failed(self) -> bool:
        """True if authentication failed, so the connection must close after its responses are written."""
        return self._state is State.FAILED

    def check_size(self, size: int, first: bytes) -> None:
        """Raise ProtocolError if a frame of `size` bytes is too large for the current stage of authentication.

        `first` holds the frame's first bytes, which reveal whether the client is using TLS by mistake.
        """
        limit = self._sasl.max_bytes if self._state is State.TOKENS else min(MAX_HANDSHAKE_BYTES, self._sasl.max_bytes)
        if 0 <= size <= limit:
            return
        if self._state is State.INITIAL and first.startswith(_TLS_HANDSHAKE):
            raise ProtocolError(
                f"the client uses TLS, but listener {self._sasl.listener} does not; set "
                f"security.protocol={self._sasl.security_protocol} on the client"
            )
        if self._state is State.INITIAL and first.startswith(HTTP_STARTS):
            raise ProtocolError(HTTP_HINT)
        raise ProtocolError(
            f"the client sent a message of {size} bytes before authenticating, but the size limit is "
            f"{limit}{' (sasl.server.max.receive.size)' if limit == self._sasl.max_bytes else ''}"
        )

    def log_failure(self, reason: str) -> None:
        """Log an authentication failure with the client's host, client ID and SASL mechanism."""
        self._sasl.log_failure(self._peer.host, self._client, self._mechanism, reason)

    def handle_frame(self, frame: bytearray) -> list[Buffer] | Awaitable[list[Buffer]]:
        """Process one frame of the SASL exchange and return the encoded response, or an awaitable of it.

        Raise ProtocolError if the connection must be closed without a response.
        """
        if self._state is State.TOKENS:
            return self._handle_raw_token(bytes(frame)) if self._uses_raw_tokens else self._handle_token(frame)
        if self._state is State.FAILED:
            raise ProtocolError("the client sent more data after authentication failed")
        if len(frame) < _KEY_AND_VERSION.size:
            raise ProtocolError("the client's first message is too short to be a request")
        key, version = _KEY_AND_VERSION.unpack_from(frame)
        with suppress(ProtocolError):
            self._client = decode_request_header(frame)[0].client_id or ""
        if key == ApiKey.API_VERSIONS and self._state is State.INITIAL:
            response = self._handle_api_versions(frame)
            return self._negotiated(response) if isinstance(response, list) else self._wait_for_versions(response)
        if key != ApiKey.SASL_HANDSHAKE or not _is_supported(SaslHandshakeRequest, version):
            raise ProtocolError(self._not_a_handshake(key))
        header, body = decode_request_header(frame)
        return self._handle_handshake(header, SaslHandshakeRequest.decode(body, version))

    async def _wait_for_versions(self, response: Awaitable[list[Buffer]]) -> list[Buffer]:
        return self._negotiated(await response)

    def _negotiated(self, response: list[Buffer]) -> list[Buffer]:
        if b"".join(response)[_ERROR_CODE] == b"\0\0":
            self._state = State.NEGOTIATED
        return response

    def _not_a_handshake(self, key: int) -> str:
        try:
            api_name = ApiKey(key).title
        except ValueError:
            return "the client's first message is not a Kafka request"
        return (
            f"the client sent {api_name} before authenticating; clients of listener {self._sasl.listener} "
            f"need security.protocol={self._sasl.security_protocol} and sasl.mechanism={self._enabled}"
        )

    @property
    def _enabled(self) -> str:
        return " or ".join(self._sasl.mechanisms)

    # The handshake.

    def _handle_handshake(
        self, header: RequestHeader, request: SaslHandshakeRequest
    ) -> list[Buffer] | Awaitable[list[Buffer]]:
        mechanism = request.mechanism
        begin = self._sasl.mechanisms.get(mechanism)
        response = SaslHandshakeResponse(error_code=ErrorCode.NONE, mechanisms=list(self._sasl.mechanisms))
        if begin is None:
            response.error_code = ErrorCode.UNSUPPORTED_SASL_MECHANISM
            if mechanism == PROBE_MECHANISM:
                return self._delayed_failure(header, response)
            reason = (
                f"the client requested mechanism {mechanism[:50]!r}, but must use {self._enabled} "
                "(sasl.enabled.mechanisms)"
            )
            return self._reject(header, response, reason)
        self._mechanism = mechanism
        self._uses_raw_tokens = header.request_api_version == 0
        self._state = State.TOKENS
        if self._previous is None or self._previous.mechanism == mechanism:
            self._exchange = begin()
        return encode_response(header.correlation_id, header.request_api_version, response)

    # The token exchange.

    def _handle_token(self, frame: bytearray) -> list[Buffer] | Awaitable[list[Buffer]]:
        header, body = decode_request_header(frame)
        key, version = header.request_api_key, header.request_api_version
        if key != ApiKey.SASL_AUTHENTICATE:
            if not _is_supported(response_class(ApiKey(key)), version):
                raise ProtocolError(f"{ApiKey(key).title} version {version} is not supported")
            response = response_class(ApiKey(key))()
            if hasattr(response, "error_code"):
                response.error_code = ErrorCode.ILLEGAL_SASL_STATE
            return self._reject(header, response, f"the client sent {ApiKey(key).title} during authentication")
        if not _is_supported(SaslAuthenticateRequest, version):
            raise ProtocolError(f"SaslAuthenticate version {version} is not supported")
        token = bytes(SaslAuthenticateRequest.decode(body, version).auth_bytes)
        try:
            step = self._current_exchange().step(token)
            if isinstance(step, Step):
                return self._token_response(header, step)
        except AuthenticationError as error:
            return self._authentication_failed(header, error)
        return self._token_response_async(header, step)

    async def _token_response_async(self, header: RequestHeader, step: Awaitable[Step]) -> list[Buffer]:
        try:
            return self._token_response(header, await step)
        except AuthenticationError as error:
            return await self._authentication_failed(header, error)

    def _token_response(self, header: RequestHeader, step: Step) -> list[Buffer]:
        response = SaslAuthenticateResponse(
            error_code=ErrorCode.NONE,
            error_message=None,
            auth_bytes=step.reply,
            session_lifetime_ms=self._finish(step),
        )
        return encode_response(header.correlation_id, header.request_api_version, response)

    def _authentication_failed(self, header: RequestHeader, error: AuthenticationError) -> Awaitable[list[Buffer]]:
        during = "authentication" if self._previous is None else "re-authentication"
        default_message = (
            f"Authentication failed during {during} due to invalid credentials with SASL mechanism {self._mechanism}"
        )
        response = SaslAuthenticateResponse(
            error_code=ErrorCode.SASL_AUTHENTICATION_FAILED,
            error_message=error.client_message or default_message,
            auth_bytes=b"",
        )
        return self._reject(header, response, error.reason)

    def _handle_raw_token(self, token: bytes) -> list[Buffer] | Awaitable[list[Buffer]]:
        """Process a SASL token that is sent without a request header, after SaslHandshake version 0.

        This format cannot carry an error response.
        """
        try:
            step = self._current_exchange().step(token)
            if isinstance(step, Step):
                return self._raw_response(step)
        except AuthenticationError as error:
            return self._reject(None, None, error.reason)
        return self._raw_response_async(step)

    async def _raw_response_async(self, step: Awaitable[Step]) -> list[Buffer]:
        try:
            return self._raw_response(await step)
        except AuthenticationError as error:
            return await self._reject(None, None, error.reason)

    def _raw_response(self, step: Step) -> list[Buffer]:
        self._finish(step)
        return [SIZE.pack(len(step.reply)) + step.reply]

    # Completion and failure.

    def _current_exchange(self) -> ServerExchange:
        if self._exchange is None:
            assert self._previous is not None
            raise ProtocolError(
                f"the client re-authenticated with {self._mechanism} instead of {self._previous.mechanism}"
            )
        return self._exchange

    def _finish(self, step: Step) -> int:
        """Create the SASL session if the mechanism has authenticated the client.

        Return the session lifetime in milliseconds, or 0 if authentication is incomplete or the session never expires.
        """
        if step.failure_reason is not None:
            self._sasl.log_failure(self._peer.host, self._client, self._mechanism, step.failure_reason)
        if step.principal is None:
            return 0
        previous = self._previous
        if previous is not None and previous.principal != step.principal:
            client_message = (
                f"Cannot change principals during re-authentication from {previous.principal}: {step.principal}"
            )
            raise AuthenticationError(
                f"the client authenticated as {previous.principal} but re-authenticated as {step.principal}",
                client_message,
            )
        lifetime_ms = self._sasl.lifetime_ms(self._mechanism, step.expires_at_ms)
        expires_at = None if lifetime_ms is None else self._sasl.clock.monotonic() + lifetime_ms / 1000
        self.session = Session(step.principal, self._mechanism, expires_at)
        self._state = State.COMPLETE
        return lifetime_ms or 0

    def _reject(self, header: RequestHeader | None, response: Response | None, reason: str) -> Awaitable[list[Buffer]]:
        client = self._peer.client_information
        if client.software:
            reason += f" (client software: {client.software[:50]} {client.version[:50]})"
        self._sasl.log_failure(self._peer.host, self._client, self._mechanism, reason)
        self._exchange = None
        return self._delayed_failure(header, response)

    async def _delayed_failure(self, header: RequestHeader | None, response: Response | None) -> list[Buffer]:
        await asyncio.sleep(self._sasl.failure_delay_s)
        self._state = State.FAILED
        if header is None or response is None:
            return []
        return encode_response(header.correlation_id, header.request_api_version, response)


def _is_supported(message: type[Request | Response], version: int) -> bool:
    return message.VERSIONS.low <= version <= message.VERSIONS.high
