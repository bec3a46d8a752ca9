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

from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.frame import SIZE, decode_request_header, encode_response
from blumfeld.protocol.keys import ApiKey, response_class
from blumfeld.protocol.messages.sasl_authenticate import SaslAuthenticateRequest, SaslAuthenticateResponse
from blumfeld.protocol.messages.sasl_handshake import WHICH_ONES, SaslHandshakeRequest, SaslHandshakeResponse
from blumfeld.security.sasl.exchange import LoginRefused, Step

if TYPE_CHECKING:
    from blumfeld.broker.dispatch import Peer
    from blumfeld.broker.network.sasl_listener import Logins
    from blumfeld.protocol.messages.header import RequestHeader
    from blumfeld.protocol.primitives import Buffer
    from blumfeld.protocol.schema import Request, Response
    from blumfeld.security.principal import Principal
    from blumfeld.security.sasl.exchange import ServerExchange

LARGEST_GREETING: Final = 16 << 10
"""The size limit for ApiVersions and SaslHandshake requests. Tokens may be larger."""
_KEY_AND_VERSION = Struct(">hh")
_ERROR_CODE = slice(8, 10)  # in an ApiVersions response, after the size and correlation ID
_TLS_HANDSHAKE = b"\x16\x03"


class Session(NamedTuple):
    """An authenticated principal, its mechanism, and the monotonic expiry time (None if it never expires)."""

    principal: Principal
    mechanism: str
    ends_at: float | None


class State(Enum):
    FIRST = auto()
    NEGOTIATED = auto()
    TOKENS = auto()
    IN = auto()
    OUT = auto()


class Login:
    """One SASL authentication or re-authentication.

    Args:
        sasl: The listener's shared SASL state.
        peer: The client.
        handle_api_versions: A function that returns the encoded response to an ApiVersions request.
        previous: The existing session, if this is a re-authentication.
    """

    def __init__(
        self,
        logins: Logins,
        peer: Peer,
        answer: Callable[[bytearray], list[Buffer] | Awaitable[list[Buffer]]],
        before: Session | None = None,
    ) -> None:
        self._logins = logins
        self._peer = peer
        self._answer = answer
        self._before = before
        self._state = State.FIRST if before is None else State.NEGOTIATED
        self._client = ""
        self._mechanism = ""
        self._exchange: ServerExchange | None = None
        self._is_bare = False
        self.session: Session | None = None
        """The resulting session, set when authentication succeeds."""

    @property
    def has_failed(self) -> bool:
        """True if authentication failed, so the connection must close after its responses are written."""
        return self._state is State.OUT

    def check_size(self, size: int, first: bytes) -> None:
        """Raise ProtocolError if a frame is too large for the current state. `first` holds its first bytes."""
        most = self._logins.max_bytes if self._state is State.TOKENS else min(LARGEST_GREETING, self._logins.max_bytes)
        if 0 <= size <= most:
            return
        if self._state is State.FIRST and first.startswith(_TLS_HANDSHAKE):
            raise ProtocolError(
                f"the client uses TLS, but listener {self._logins.listener} does not; set "
                f"security.protocol={self._logins.security_protocol} on the client"
            )
        raise ProtocolError(
            f"the client sent a message of {size} bytes before authenticating, but the limit is "
            f"{most}{' (sasl.server.max.receive.size)' if most == self._logins.max_bytes else ''}"
        )

    def broken_off(self, why: str) -> None:
        """Log why the connection is closed without a response."""
        self._logins.failed(self._peer.host, self._client, self._mechanism, why)

    def take(self, frame: bytearray) -> list[Buffer] | Awaitable[list[Buffer]]:
        """Process a frame and return the encoded response. Raise ProtocolError to close without a response."""
        if self._state is State.TOKENS:
            return self._take_bare(bytes(frame)) if self._is_bare else self._take_token(frame)
        if self._state is State.OUT:
            raise ProtocolError("the client kept sending after authentication failed")
        if len(frame) < _KEY_AND_VERSION.size:
            raise ProtocolError("the client's first message is too short to be a request")
        key, version = _KEY_AND_VERSION.unpack_from(frame)
        with suppress(ProtocolError):
            self._client = decode_request_header(frame)[0].client_id or ""
        if key == ApiKey.API_VERSIONS and self._state is State.FIRST:
            answer = self._answer(frame)
            return self._negotiated(answer) if isinstance(answer, list) else self._wait_for_versions(answer)
        if key != ApiKey.SASL_HANDSHAKE or not _is_known(SaslHandshakeRequest, version):
            raise ProtocolError(self._not_a_handshake(key))
        header, body = decode_request_header(frame)
        return self._shake_hands(header, SaslHandshakeRequest.decode(body, version))

    async def _wait_for_versions(self, answer: Awaitable[list[Buffer]]) -> list[Buffer]:
        return self._negotiated(await answer)

    def _negotiated(self, answer: list[Buffer]) -> list[Buffer]:
        if b"".join(answer)[_ERROR_CODE] == b"\0\0":
            self._state = State.NEGOTIATED
        return answer

    def _not_a_handshake(self, key: int) -> str:
        try:
            what = ApiKey(key).title
        except ValueError:
            return "the client's first message is not a Kafka request"
        return (
            f"the client sent {what} before authenticating; clients of listener {self._logins.listener} "
            f"need security.protocol={self._logins.security_protocol} and sasl.mechanism={self._enabled}"
        )

    @property
    def _enabled(self) -> str:
        return " or ".join(self._logins.mechanisms)

    # The handshake.

    def _shake_hands(
        self, header: RequestHeader, request: SaslHandshakeRequest
    ) -> list[Buffer] | Awaitable[list[Buffer]]:
        mechanism = request.mechanism
        begin = self._logins.mechanisms.get(mechanism)
        response = SaslHandshakeResponse(error_code=ErrorCode.NONE, mechanisms=list(self._logins.mechanisms))
        if begin is None:
            response.error_code = ErrorCode.UNSUPPORTED_SASL_MECHANISM
            if mechanism == WHICH_ONES:
                return self._late(header, response)
            why = (
                f"the client requested mechanism {mechanism[:50]!r}, but must use {self._enabled} "
                "(sasl.enabled.mechanisms)"
            )
            return self._refuse(header, response, why)
        self._mechanism = mechanism
        self._is_bare = header.request_api_version == 0
        self._state = State.TOKENS
        if self._before is None or self._before.mechanism == mechanism:
            self._exchange = begin()
        return encode_response(header.correlation_id, header.request_api_version, response)

    # The token exchange.

    def _take_token(self, frame: bytearray) -> list[Buffer] | Awaitable[list[Buffer]]:
        header, body = decode_request_header(frame)
        key, version = header.request_api_key, header.request_api_version
        if key != ApiKey.SASL_AUTHENTICATE:
            if not _is_known(response_class(ApiKey(key)), version):
                raise ProtocolError(f"{ApiKey(key).title} version {version} is not supported")
            response = response_class(ApiKey(key))()
            if hasattr(response, "error_code"):
                response.error_code = ErrorCode.ILLEGAL_SASL_STATE
            return self._refuse(header, response, f"the client sent {ApiKey(key).title} during authentication")
        if not _is_known(SaslAuthenticateRequest, version):
            raise ProtocolError(f"SaslAuthenticate version {version} is not supported")
        token = bytes(SaslAuthenticateRequest.decode(body, version).auth_bytes)
        try:
            step = self._exchanging().step(token)
            if isinstance(step, Step):
                return self._told(header, step)
        except LoginRefused as refusal:
            return self._refuse_login(header, refusal)
        return self._wait_for_told(header, step)

    async def _wait_for_told(self, header: RequestHeader, step: Awaitable[Step]) -> list[Buffer]:
        try:
            return self._told(header, await step)
        except LoginRefused as refusal:
            return await self._refuse_login(header, refusal)

    def _told(self, header: RequestHeader, step: Step) -> list[Buffer]:
        response = SaslAuthenticateResponse(
            error_code=ErrorCode.NONE,
            error_message=None,
            auth_bytes=step.reply,
            session_lifetime_ms=self._finish(step),
        )
        return encode_response(header.correlation_id, header.request_api_version, response)

    def _refuse_login(self, header: RequestHeader, refusal: LoginRefused) -> Awaitable[list[Buffer]]:
        during = "authentication" if self._before is None else "re-authentication"
        usual = (
            f"Authentication failed during {during} due to invalid credentials with SASL mechanism {self._mechanism}"
        )
        response = SaslAuthenticateResponse(
            error_code=ErrorCode.SASL_AUTHENTICATION_FAILED,
            error_message=refusal.told or usual,
            auth_bytes=b"",
        )
        return self._refuse(header, response, refusal.why)

    def _take_bare(self, token: bytes) -> list[Buffer] | Awaitable[list[Buffer]]:
        """Process a raw token after a version 0 handshake. This format cannot carry an error response."""
        try:
            step = self._exchanging().step(token)
            if isinstance(step, Step):
                return self._told_bare(step)
        except LoginRefused as refusal:
            return self._refuse(None, None, refusal.why)
        return self._wait_for_told_bare(step)

    async def _wait_for_told_bare(self, step: Awaitable[Step]) -> list[Buffer]:
        try:
            return self._told_bare(await step)
        except LoginRefused as refusal:
            return await self._refuse(None, None, refusal.why)

    def _told_bare(self, step: Step) -> list[Buffer]:
        self._finish(step)
        return [SIZE.pack(len(step.reply)) + step.reply]

    # Completion and failure.

    def _exchanging(self) -> ServerExchange:
        if self._exchange is None:
            assert self._before is not None
            raise ProtocolError(
                f"the client re-authenticated with {self._mechanism} instead of {self._before.mechanism}"
            )
        return self._exchange

    def _finish(self, step: Step) -> int:
        """Create the session if the step completes authentication. Return the lifetime in ms to report, or 0."""
        if step.trouble is not None:
            self._logins.failed(self._peer.host, self._client, self._mechanism, step.trouble)
        if step.principal is None:
            return 0
        before = self._before
        if before is not None and before.principal != step.principal:
            told = f"Cannot change principals during re-authentication from {before.principal}: {step.principal}"
            raise LoginRefused(
                f"the client authenticated as {before.principal} but re-authenticated as {step.principal}", told
            )
        lifetime_ms = self._logins.lifetime_ms(self._mechanism, step.ends_at_ms)
        ends_at = None if lifetime_ms is None else self._logins.clock.monotonic() + lifetime_ms / 1000
        self.session = Session(step.principal, self._mechanism, ends_at)
        self._state = State.IN
        return lifetime_ms or 0

    def _refuse(self, header: RequestHeader | None, response: Response | None, why: str) -> Awaitable[list[Buffer]]:
        client = self._peer.introduction
        if client.software:
            why += f" (client software: {client.software[:50]} {client.version[:50]})"
        self._logins.failed(self._peer.host, self._client, self._mechanism, why)
        self._exchange = None
        return self._late(header, response)

    async def _late(self, header: RequestHeader | None, response: Response | None) -> list[Buffer]:
        await asyncio.sleep(self._logins.failure_delay_s)
        self._state = State.OUT
        if header is None or response is None:
            return []
        return encode_response(header.correlation_id, header.request_api_version, response)


def _is_known(message: type[Request | Response], version: int) -> bool:
    return message.VERSIONS.low <= version <= message.VERSIONS.high
