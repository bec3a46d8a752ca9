"""An HTTP server that runs uvicorn on an existing listening socket."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Generator
from contextlib import contextmanager
from socket import socket
from typing import TYPE_CHECKING, Final

import uvicorn
from uvicorn.protocols.http.h11_impl import H11Protocol

if TYPE_CHECKING:
    from ssl import SSLContext

    from starlette.types import ASGIApp

MAX_CONNECTIONS: Final = 200
REQUEST_TIMEOUT_S: Final = 10.0
"""How long a client may take to send a request. Idle clients would otherwise use up the connection limit."""
SHUTDOWN_TIMEOUT_S: Final = 1
"""How long in-flight requests may take to finish at shutdown."""


class _Connection(H11Protocol):
    """An HTTP connection that is closed if the client does not send a request in time.

    Uvicorn's own timeout applies only to idle keep-alive connections.
    """

    _timeout: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        self._timeout = self.loop.call_later(REQUEST_TIMEOUT_S, transport.close)

    def connection_lost(self, exc: Exception | None) -> None:
        self._cancel_timeout()
        super().connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        if self.cycle is not None and not self.cycle.response_complete:  # type: ignore[redundant-expr]  # None at first
            self._cancel_timeout()
        elif self._timeout is None:
            self._timeout = self.loop.call_later(REQUEST_TIMEOUT_S, self.transport.close)

    def _cancel_timeout(self) -> None:
        if self._timeout is not None:
            self._timeout.cancel()
            self._timeout = None


class _Server(uvicorn.Server):
    """A uvicorn server that installs no signal handlers and waits for an event instead of polling."""

    def __init__(self, config: uvicorn.Config, stopping: asyncio.Event) -> None:
        super().__init__(config)
        self._stopping = stopping

    async def main_loop(self) -> None:
        await self._stopping.wait()

    @contextmanager
    def capture_signals(self) -> Generator[None, None, None]:
        yield

    def install_signal_handlers(self) -> None:
        """Do nothing. Before version 0.29, uvicorn calls this method instead of `capture_signals`."""


async def serve_app(
    app: ASGIApp,
    listening: socket,
    stopping: asyncio.Event,
    *,
    tls: SSLContext | None = None,
    max_connections: int | None = None,
) -> None:
    """Serve HTTP requests, or HTTPS requests with `tls`, until `stopping` is set."""
    # Malformed requests are routine, and the application logs real errors.
    logging.getLogger("uvicorn.error").setLevel(logging.CRITICAL)
    config = uvicorn.Config(
        app,
        http=_Connection,
        ws="none",
        lifespan="off",
        interface="asgi3",
        log_config=None,
        access_log=False,
        proxy_headers=False,
        server_header=False,
        date_header=False,
        limit_concurrency=max_connections or MAX_CONNECTIONS,
        timeout_graceful_shutdown=SHUTDOWN_TIMEOUT_S,
    )
    config.load()
    config.ssl = tls  # uvicorn itself reads only PEM files
    await _Server(config, stopping).serve(sockets=[listening])
