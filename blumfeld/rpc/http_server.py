"""A minimal HTTP/1.1 server for the control port and the metrics port.

Each connection carries one request. A request body must have a Content-Length. The server is written by hand because
importing a web framework would slow down the start of a broker.

Invariants:
- A request is limited in size and must arrive within `READ_TIMEOUT_S`.
- A streamed response that fails is aborted, so that a chunked response cannot be mistaken for a complete one.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from http import HTTPStatus
from typing import ClassVar, Final, NamedTuple, cast

MAX_HEADER_BYTES: Final = 16 << 10
READ_TIMEOUT_S: Final = 10.0
_END_OF_HEADERS: Final = b"\r\n\r\n"


class HttpError(Exception):
    """An error that rejects an HTTP request with a status code and a message for the client."""

    def __init__(self, status: HTTPStatus, message: str) -> None:
        super().__init__(message)
        self.status = status


class HttpRequest(NamedTuple):
    """The request line and the headers of a request. Header names are in lower case."""

    method: str
    path: str
    query: str
    version: str
    headers: Mapping[str, str]

    def content_length(self, max_bytes: int) -> int:
        """Return the declared length of the request body, or 0 if there is no Content-Length header.

        Raise HttpError if the request uses Transfer-Encoding, or if the length is invalid or exceeds `max_bytes`.
        """
        if "transfer-encoding" in self.headers:
            raise HttpError(HTTPStatus.LENGTH_REQUIRED, "the request needs a Content-Length header")
        length = self.headers.get("content-length", "0")
        if not (length.isascii() and length.isdecimal() and len(length) < 10 and int(length) <= max_bytes):
            raise HttpError(
                HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
                f"Content-Length must be a non-negative integer, at most {max_bytes}",
            )
        return int(length)


def _parse(data: bytearray) -> HttpRequest:
    """Parse the request line and the headers. Raises HttpError."""
    request_line, *lines = data[:MAX_HEADER_BYTES].decode("latin-1").split("\r\n")
    words = request_line.split(" ")
    if len(words) != 3 or not words[2].startswith("HTTP/1."):
        raise HttpError(HTTPStatus.BAD_REQUEST, "malformed request line: this port expects HTTP/1.1")
    if len(data) > MAX_HEADER_BYTES:
        message = f"the request headers exceed the limit of {MAX_HEADER_BYTES} bytes"
        raise HttpError(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE, message)
    method, target, version = words
    path, _, query = target.partition("?")
    headers = {name.strip().lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}
    return HttpRequest(method, path, query, version, headers)


class HttpServer:
    """The base class of an HTTP server on one port. Subclasses implement `accept`, `handle` and `send_error`."""

    max_connections: ClassVar[int | None] = None
    """The number of open connections above which new ones are closed at once."""
    write_timeout_s: ClassVar[float] = 10.0
    """The timeout for a client to read one chunk of a response.

    The connection is aborted when the timeout expires.
    """
    cancel_on_disconnect: ClassVar[bool] = True
    """Whether a handler is cancelled when its client disconnects."""

    def __init__(self) -> None:
        self.connections: set[HttpConnection] = set()
        self.handlers: set[asyncio.Task[None]] = set()

    def connection(self) -> asyncio.Protocol:
        """Create the protocol for an accepted connection."""
        return HttpConnection(self)

    async def close(self) -> None:
        """Abort all connections and cancel all running handlers."""
        for connection in list(self.connections):
            connection.abort()
        for handler in self.handlers:
            handler.cancel()
        if self.handlers:
            await asyncio.wait(self.handlers)

    def accept(self, request: HttpRequest) -> int:
        """Check a request before its body is read, and return the number of body bytes to read. Raises HttpError."""
        raise NotImplementedError

    async def handle(self, connection: HttpConnection, request: HttpRequest, body: bytes) -> None:
        """Send the response to a complete request."""
        raise NotImplementedError

    def send_error(self, connection: HttpConnection, error: Exception) -> None:
        """Send an error response and close the connection.

        This is called for a malformed request and for an exception from `accept` or `handle`.
        """
        raise NotImplementedError


class HttpConnection(asyncio.Protocol):
    """The asyncio protocol of an HTTP connection, which reads one request and sends its response."""

    def __init__(self, server: HttpServer) -> None:
        self._server = server
        self._buffer = bytearray()
        self._request: HttpRequest | None = None
        self._body_bytes = 0
        self._handler: asyncio.Task[None] | None = None
        self._writable = asyncio.Event()
        self._writable.set()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._timer = asyncio.get_running_loop().call_later(READ_TIMEOUT_S, self.abort)
        limit = self._server.max_connections
        if limit is not None and len(self._server.connections) >= limit:
            self.abort()
        else:
            self._server.connections.add(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._timer.cancel()
        self._server.connections.discard(self)
        if self._handler is not None and self._server.cancel_on_disconnect:
            self._handler.cancel()

    def pause_writing(self) -> None:
        self._writable.clear()

    def resume_writing(self) -> None:
        self._writable.set()

    def data_received(self, data: bytes) -> None:
        if self._handler is not None or self._transport.is_closing():
            return
        self._buffer += data
        try:
            self._read_request()
        except Exception as error:  # noqa: BLE001  reported to the client
            self._server.send_error(self, error)

    def _read_request(self) -> None:
        if self._request is None:
            head, separator, rest = self._buffer.partition(_END_OF_HEADERS)
            if not separator and len(head) <= MAX_HEADER_BYTES:
                return
            self._request, self._buffer = _parse(head), rest
            self._body_bytes = self._server.accept(self._request)
            if self._request.headers.get("expect", "").lower() == "100-continue":
                self._transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        if len(self._buffer) >= self._body_bytes:
            self._timer.cancel()
            self._handler = asyncio.ensure_future(self._handle(self._request, bytes(self._buffer[: self._body_bytes])))
            self._server.handlers.add(self._handler)
            self._handler.add_done_callback(self._server.handlers.discard)

    async def _handle(self, request: HttpRequest, body: bytes) -> None:
        try:
            await self._server.handle(self, request, body)
        except Exception as error:  # noqa: BLE001  one failed request must not stop the broker
            self._server.send_error(self, error)

    def send(self, status: HTTPStatus, headers: Mapping[str, str], body: bytes) -> None:
        """Send a complete response and close the connection. Does nothing if the client has disconnected."""
        if not self._transport.is_closing():
            self._transport.write(_response_head(status, {**headers, "Content-Length": str(len(body))}) + body)
            self._close()

    async def stream(self, headers: Mapping[str, str], chunks: AsyncIterator[bytes]) -> None:
        """Stream `chunks` as the body of a 200 response, then close the connection.

        Raise TimeoutError if the client stops reading for longer than the write timeout.
        """
        is_chunked = self._request is not None and self._request.version != "HTTP/1.0"
        head = _response_head(HTTPStatus.OK, {**headers, "Transfer-Encoding": "chunked"} if is_chunked else headers)
        async for chunk in chunks:
            if chunk:
                await self._write(head + (b"%x\r\n%b\r\n" % (len(chunk), chunk) if is_chunked else chunk))
                head = b""
        await self._write(head + (b"0\r\n\r\n" if is_chunked else b""))
        self._close()

    def abort(self) -> None:
        """Close the connection at once and discard unsent data."""
        self._transport.abort()

    async def _write(self, data: bytes) -> None:
        self._transport.write(data)
        async with asyncio.timeout(self._server.write_timeout_s):
            await self._writable.wait()

    def _close(self) -> None:
        """Close the connection once the rest of the response has been sent.

        If that takes longer than the write timeout, abort the connection.
        """
        self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(self._server.write_timeout_s, self.abort)
        self._transport.close()


def _response_head(status: HTTPStatus, headers: Mapping[str, str]) -> bytes:
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    return f"HTTP/1.1 {status.value} {status.phrase}\r\n{lines}Connection: close\r\n\r\n".encode()
