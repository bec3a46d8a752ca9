"""The metrics port, which serves `GET /metrics` to Prometheus.

The response is streamed while it is generated. The code that generates it is imported on the first request.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import aclosing
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from blumfeld.env.shielding import shield
from blumfeld.rpc.http_server import HttpConnection, HttpError, HttpRequest, HttpServer

if TYPE_CHECKING:
    from blumfeld.metrics.node import Node
    from blumfeld.metrics.pages import Pages

_log = logging.getLogger(__name__)

PATH: Final = "/metrics"
MAX_CONNECTIONS: Final = 20
RESPONSE_TIMEOUT_S: Final = 60.0


class Port(HttpServer):
    """The HTTP server for one node's metrics."""

    max_connections = MAX_CONNECTIONS

    def __init__(self, node: Node) -> None:
        super().__init__()
        self._node = node
        self._pages: asyncio.Future[Pages] | None = None

    async def close(self) -> None:
        await super().close()
        if self._pages is not None and self._pages.done() and not self._pages.exception():
            self._pages.result().close()

    def accept(self, request: HttpRequest) -> int:
        if request.method != "GET":
            raise HttpError(HTTPStatus.METHOD_NOT_ALLOWED, f"method not allowed: use GET {PATH}")
        if request.path != PATH:
            raise HttpError(HTTPStatus.NOT_FOUND, f"not found: metrics are served at {PATH}")
        return 0

    async def handle(self, connection: HttpConnection, request: HttpRequest, body: bytes) -> None:
        async with asyncio.timeout(RESPONSE_TIMEOUT_S):
            if self._pages is None:
                self._pages = asyncio.ensure_future(self._load())
            pages = await shield(self._pages)
            async with aclosing(pages.metrics()) as chunks:
                await connection.stream({"Content-Type": pages.content_type}, chunks)

    def send_error(self, connection: HttpConnection, error: Exception) -> None:
        if isinstance(error, HttpError):
            headers = {"Content-Type": "text/plain; charset=utf-8"}
            if error.status is HTTPStatus.METHOD_NOT_ALLOWED:
                headers["Allow"] = "GET"
            connection.send(error.status, headers, f"{error}\n".encode())
            return
        connection.abort()
        if not isinstance(error, TimeoutError):
            _log.error("Failed to serve %s", PATH, exc_info=error)

    async def _load(self) -> Pages:
        """Create the renderer of the `/metrics` response.

        Its module is imported in a thread, so that the import does not delay Kafka clients.
        """
        pages = await self._node.member.worker_pool.do(_import_pages)
        return pages(self._node)


def _import_pages() -> type[Pages]:
    from blumfeld.metrics.pages import Pages

    return Pages
