"""One established outgoing connection, which sends requests and matches responses to them.

Only `NodeClient` uses this class.

Invariants:
- Responses are matched by correlation ID. An unexpected response closes the connection with `ProtocolError`.
- A frame that does not arrive in one read gets its own buffer, which grows with the bytes received, not with the
  declared length.
- No future is left pending after the connection closes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, cast

from blumfeld import __version__
from blumfeld.env.net import parts_writer
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.frame import decode_response, encode_request
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.api_versions import ApiVersionsRequest
from blumfeld.rpc.errors import Closed, TimedOut, UnsupportedByPeer

if TYPE_CHECKING:
    from blumfeld.protocol.primitives import Buffer
    from blumfeld.protocol.schema import R, Request
    from blumfeld.security.sasl.exchange import ClientLogin

SIZE_BYTES: Final = 4
SMALL_BYTES: Final = 16 << 10
FIRST_ALLOCATION_BYTES: Final = 1 << 20
MAX_FRAME_BYTES: Final = 1 << 30
API_VERSIONS_VERSION: Final = 4
"""The first ApiVersions version that reports features with a minimum level of 0. Kafka 4.0 and later support it."""
CORRELATION_IDS: Final = 1 << 31


class ClientConnection(asyncio.BufferedProtocol):
    """The asyncio protocol of one outgoing connection."""

    def __init__(self, name: str, client_id: str, on_end: Callable[[ClientConnection], None]) -> None:
        self._name = name
        self._client_id = client_id
        self._on_end = on_end
        self._transport: asyncio.Transport | None = None
        self._versions: dict[int, tuple[int, int]] = {}
        self._next_correlation_id = 0
        self._waiting: dict[int, tuple[asyncio.Future[Any], ApiKey, int]] = {}
        self._small = memoryview(bytearray(SMALL_BYTES))
        self._partial = b""
        self._frame: bytearray | None = None
        self._filled = 0
        self._expected = 0

    # Sending requests.

    @property
    def is_closed(self) -> bool:
        """True if the connection has closed."""
        return self._transport is None

    async def negotiate(self, timeout_s: float) -> None:
        """Fetch the API versions that the other node supports (KIP-35, KIP-511)."""
        request = ApiVersionsRequest(client_software_name="blumfeld", client_software_version=__version__)
        response = await self.send_request(request, API_VERSIONS_VERSION, timeout_s)
        if response.error_code == ErrorCode.UNSUPPORTED_VERSION:
            max_version = next((a.max_version for a in response.api_keys if a.api_key == ApiKey.API_VERSIONS), 0)
            response = await self.send_request(request, min(max_version, API_VERSIONS_VERSION - 1), timeout_s)
        if response.error_code != ErrorCode.NONE:
            raise ProtocolError(f"{self._name} responded to ApiVersions with error code {response.error_code}")
        self._versions = {a.api_key: (a.min_version, a.max_version) for a in response.api_keys}

    async def authenticate(self, login: ClientLogin, timeout_s: float) -> int:
        """Authenticate with SASL (KIP-43, KIP-152) and return the session lifetime in ms.

        A lifetime of 0 means unlimited. Raise LoginFailed if authentication fails.
        """
        from blumfeld.rpc.sasl_client import authenticate

        return await authenticate(self, self._name, login, timeout_s)

    def version_of(self, request_class: type[Request], max_version: int | None = None) -> int:
        """Return the highest API version that both sides support for a request, capped at `max_version`."""
        supported = request_class.VERSIONS
        low, high = self._versions.get(request_class.KEY, (0, -1))
        version = min(high, supported.high if max_version is None else min(supported.high, max_version))
        if version < max(low, supported.low):
            limit = "" if max_version is None else f" and may use at most version {max_version} for this request"
            raise UnsupportedByPeer(
                f"{self._name} supports {request_class.KEY.title} versions {low} to {high}, but this client "
                f"supports versions {supported}{limit}"
            )
        return version

    async def send_request(self, request: Request[R], version: int, timeout_s: float) -> R:
        """Send one request and wait for its response."""
        loop = asyncio.get_running_loop()
        future: asyncio.Future[R] = loop.create_future()
        key = type(request).KEY
        self._waiting[self.write_request(request, version)] = (future, key, version)
        deadline = loop.call_later(timeout_s, self._on_timeout, key, timeout_s)
        try:
            return await future
        finally:
            deadline.cancel()

    def write_request(self, request: Request, version: int) -> int:
        """Send one request without waiting and return its correlation ID. Raise Closed if the connection is closed."""
        transport = self._transport
        if transport is None or transport.is_closing():
            raise Closed(f"{self._name}: the connection is closed")
        correlation_id = self._next_correlation_id
        parts = encode_request(type(request).KEY, version, correlation_id, self._client_id, request)
        self._next_correlation_id = (correlation_id + 1) % CORRELATION_IDS
        write_parts = parts_writer(transport)
        write_parts(parts)
        return correlation_id

    def _on_timeout(self, key: ApiKey, timeout_s: float) -> None:
        self._fail(TimedOut(f"{self._name}: no response to {key.title} within {round(timeout_s, 2):g} s"))

    def close(self) -> None:
        """Close the connection and fail all in-flight requests with `Closed`."""
        self._fail(Closed(f"{self._name}: this client closed the connection"))

    def _fail(self, error: Exception) -> None:
        transport, self._transport = self._transport, None
        waiting, self._waiting = self._waiting, {}
        for future, _, _ in waiting.values():
            if not future.done():
                future.set_exception(error)
        if transport is not None:
            transport.abort()
            self._on_end(self)

    # Transport callbacks.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)  # uvloop's transports do not subclass asyncio's

    def connection_lost(self, exc: Exception | None) -> None:
        broken = Closed(f"{self._name}: the connection was lost{f' ({exc})' if exc else ''}")
        broken.__cause__ = exc
        self._fail(broken)
        self._frame = None

    def eof_received(self) -> bool:
        return False

    def get_buffer(self, sizehint: int) -> memoryview:
        frame = self._frame
        if frame is None:
            return self._small
        if self._filled == len(frame):
            frame.extend(bytes(min(len(frame), self._expected - len(frame))))
        return memoryview(frame)[self._filled :]

    def buffer_updated(self, nbytes: int) -> None:
        if self._transport is None:
            return
        try:
            if self._frame is None:
                self._split_frames(self._small[:nbytes])
            else:
                self._filled += nbytes
                if self._filled == self._expected:
                    frame, self._frame = self._frame, None
                    self._handle_response(frame)
        except ProtocolError as error:
            self._fail(error)

    def _split_frames(self, received: memoryview) -> None:
        """Process the complete frames in received data, and allocate a buffer for a trailing incomplete frame."""
        if self._partial:
            received = memoryview(self._partial + bytes(received))
            self._partial = b""
        position, end = 0, len(received)
        while end - position >= SIZE_BYTES:
            size = int.from_bytes(received[position : position + SIZE_BYTES], "big", signed=True)
            if not SIZE_BYTES <= size <= MAX_FRAME_BYTES:
                raise ProtocolError(f"{self._name} sent a response with an invalid size of {size} bytes")
            position += SIZE_BYTES
            if end - position < size:
                frame = bytearray(min(size, FIRST_ALLOCATION_BYTES))
                self._filled = end - position
                frame[: self._filled] = received[position:end]
                self._frame, self._expected = frame, size
                return
            self._handle_response(bytes(received[position : position + size]))
            position += size
        self._partial = bytes(received[position:end])

    def _handle_response(self, frame: Buffer) -> None:
        """Decode one response and complete its request's future."""
        correlation_id = int.from_bytes(frame[:4], "big", signed=True)
        pending = self._waiting.pop(correlation_id, None)
        if pending is None:
            raise ProtocolError(
                f"{self._name} sent a response with correlation ID {correlation_id}, which matches no in-flight request"
            )
        future, key, version = pending
        if key is ApiKey.API_VERSIONS and version and frame[4:6] == b"\x00\x23":
            version = 0  # UNSUPPORTED_VERSION always has a version 0 body (KIP-511)
        try:
            response = decode_response(frame, key, version)[1]
        except ProtocolError as error:
            if not future.done():
                future.set_exception(error)
            raise
        if not future.done():
            future.set_result(response)
