"""The metrics port, an HTTP server that serves `GET /metrics` to Prometheus.

It handles one request per connection, reads only the request line, and streams the response with backpressure. The
content comes from `pages.py`, which is imported on the first scrape.

The server accepts `MAX_CONNECTIONS` connections, and allows `IO_TIMEOUT_S` for the request and for each chunk and
`RESPONSE_TIMEOUT_S` for the whole response. A connection that exceeds a limit is aborted, so that a partial response is
never mistaken for a complete one.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import aclosing
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, cast

if TYPE_CHECKING:
    from blumfeld.metrics.node import Node
    from blumfeld.metrics.pages import Pages

_log = logging.getLogger(__name__)

PATH: Final = "/metrics"
LARGEST_HEAD: Final = 16 << 10
MOST_AT_ONCE: Final = 20
SILENCE_S: Final = 10.0
LONGEST_S: Final = 60.0
_END_OF_HEAD: Final = b"\r\n\r\n"
_TEXT: Final = "text/plain; charset=utf-8"


class Port:
    """The HTTP server of one node's metrics port."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._pages: asyncio.Future[Pages] | None = None
        self.connections: set[_Connection] = set()

    def connection(self) -> asyncio.Protocol:
        """Create the protocol for an accepted connection."""
        return _Connection(self)

    async def close(self) -> None:
        """Abort all connections and close the metrics renderer."""
        answering = [connection.answering for connection in self.connections if connection.answering is not None]
        for connection in list(self.connections):
            connection.abort()
        for task in answering:
            task.cancel()
        if answering:
            await asyncio.wait(answering)
        if self._pages is not None and self._pages.done() and not self._pages.exception():
            self._pages.result().close()

    async def pages(self) -> Pages:
        """Return the metrics renderer, loading it on first use."""
        if self._pages is None:
            self._pages = asyncio.ensure_future(self._load())
        return await asyncio.shield(self._pages)

    async def _load(self) -> Pages:
        """Import the renderer on a worker thread, so that Kafka clients are not delayed, and create it."""
        pages = await self._node.member.computing.do(_import_pages)
        return pages(self._node)


def _import_pages() -> type[Pages]:
    from blumfeld.metrics.pages import Pages

    return Pages


class _Connection(asyncio.Protocol):
    """An HTTP connection that serves one request and then closes."""

    def __init__(self, port: Port) -> None:
        self._port = port
        self._received = bytearray()
        self._transport: asyncio.Transport
        self._has_room = asyncio.Event()
        self._has_room.set()
        self.answering: asyncio.Task[None] | None = None

    # --- Transport callbacks ---

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._patience = asyncio.get_running_loop().call_later(SILENCE_S, self.abort)
        if len(self._port.connections) >= MOST_AT_ONCE:
            self.abort()
        else:
            self._port.connections.add(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._patience.cancel()
        self._port.connections.discard(self)
        if self.answering is not None:
            self.answering.cancel()

    def pause_writing(self) -> None:
        self._has_room.clear()

    def resume_writing(self) -> None:
        self._has_room.set()

    def data_received(self, data: bytes) -> None:
        if self.answering is not None:
            return  # ignore a request body or further requests
        self._received += data
        end = self._received.find(_END_OF_HEAD)
        if end >= 0 or len(self._received) > LARGEST_HEAD:
            self._patience.cancel()
            first = bytes(self._received[: max(end, 0)]).partition(b"\r\n")[0].decode("latin-1")
            self.answering = asyncio.get_running_loop().create_task(self._answer(first))

    def abort(self) -> None:
        """Close the connection immediately."""
        self._transport.abort()

    # --- Responding ---

    async def _answer(self, first_line: str) -> None:
        method, _, rest = first_line.partition(" ")
        target, _, protocol = rest.partition(" ")
        path = target.partition("?")[0]
        try:
            if not protocol.startswith("HTTP/1."):
                await self._refuse(HTTPStatus.BAD_REQUEST, f"malformed request line: send GET {PATH} over HTTP/1.1")
            elif method != "GET":
                await self._refuse(HTTPStatus.METHOD_NOT_ALLOWED, f"method not allowed: use GET {PATH}")
            elif path != PATH:
                await self._refuse(HTTPStatus.NOT_FOUND, f"not found: metrics are served at {PATH}")
            else:
                async with asyncio.timeout(LONGEST_S):
                    await self._tell(is_chunked=protocol != "HTTP/1.0")
        except TimeoutError:
            self.abort()
        except Exception:  # noqa: BLE001  abort this response, but keep the broker running
            self.abort()
            _log.exception("Failed to serve /metrics")

    async def _refuse(self, status: HTTPStatus, why: str) -> None:
        text = f"{why}\n".encode()
        allowed = "Allow: GET\r\n" if status is HTTPStatus.METHOD_NOT_ALLOWED else ""
        await self._write(_head(status, _TEXT, f"{allowed}Content-Length: {len(text)}\r\n") + text)
        self._finish()

    async def _tell(self, *, is_chunked: bool) -> None:
        pages = await self._port.pages()
        data = _head(HTTPStatus.OK, pages.content_type, "Transfer-Encoding: chunked\r\n" if is_chunked else "")
        async with aclosing(pages.metrics()) as pieces:
            async for piece in pieces:
                if piece:
                    await self._write(data + (b"%x\r\n%b\r\n" % (len(piece), piece) if is_chunked else piece))
                    data = b""
        if is_chunked:
            await self._write(b"0\r\n\r\n")
        self._finish()

    def _finish(self) -> None:
        """Close the connection after the buffered data is sent, and abort it if that times out."""
        self._transport.close()
        self._patience = asyncio.get_running_loop().call_later(SILENCE_S, self.abort)

    async def _write(self, data: bytes) -> None:
        self._transport.write(data)
        async with asyncio.timeout(SILENCE_S):
            await self._has_room.wait()


def _head(status: HTTPStatus, content_type: str, more: str) -> bytes:
    text = f"HTTP/1.1 {status.value} {status.phrase}\r\nContent-Type: {content_type}\r\n{more}Connection: close\r\n\r\n"
    return text.encode()
