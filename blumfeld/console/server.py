"""The console's HTTP server."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.console.app import make_app
from blumfeld.web.server import serve_app

if TYPE_CHECKING:
    import asyncio
    from socket import socket

    from blumfeld.console.console import Console


async def serve(console: Console, listening: socket, stopping: asyncio.Event) -> None:
    """Serve HTTP requests until `stopping` is set, then close the console."""
    try:
        await serve_app(make_app(console), listening, stopping)
    finally:
        await console.close()
