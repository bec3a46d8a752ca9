"""Tests for the minimal HTTP client."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from blumfeld.env.web import http_request

TIMEOUT_S = 60


async def test_endless_response_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    disconnected = asyncio.Event()
    deadline = asyncio.timeout(TIMEOUT_S)
    monkeypatch.setattr("blumfeld.env.web.asyncio", SimpleNamespace(timeout={TIMEOUT_S: deadline}.__getitem__))

    async def drip(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n")
        # Shorten the timeout only now, so that it cannot expire before the client's thread has sent the request.
        deadline.reschedule(asyncio.get_running_loop().time() + 0.2)
        gone = asyncio.ensure_future(reader.read())
        while not gone.done():
            writer.write(b"x")
            await asyncio.wait([gone], timeout=0.02)
        disconnected.set()
        writer.close()

    server = await asyncio.start_server(drip, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    with pytest.raises(TimeoutError, match=f"no response within {TIMEOUT_S} s"):
        await http_request(f"http://127.0.0.1:{port}/keys", timeout_s=TIMEOUT_S)
    await asyncio.wait_for(disconnected.wait(), TIMEOUT_S / 2)
    server.close()
