"""A minimal HTTP client that runs each request in a daemon thread, with time and size limits.

Redirects are not followed because they could leak credentials.
"""

from __future__ import annotations

import asyncio
import json
import socket
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.env.threads import run_in_daemon_thread
from blumfeld.env.unpatched import http_client

if TYPE_CHECKING:
    from http.client import HTTPConnection
    from ssl import SSLContext

MAX_RESPONSE_BYTES: Final = 1 << 20
_CHUNK_BYTES: Final = 64 << 10


class HttpResponse(NamedTuple):
    """The status code and body of an HTTP response."""

    status: int
    body: bytes


async def http_request(
    url: str,
    *,
    form: Mapping[str, str] | None = None,
    data: Mapping[str, object] | None = None,
    headers: Mapping[str, str] | None = None,
    timeout_s: float,
    tls: SSLContext | None = None,
    max_response_bytes: int = MAX_RESPONSE_BYTES,
) -> HttpResponse:
    """Send a GET request to `url`, or a POST request with `form` (URL-encoded) or `data` (JSON).

    Raise OSError (including TimeoutError) if the request fails, and ValueError if the URL is invalid.
    """
    connection, path = _connection(url, timeout_s, tls)
    active_sockets: list[socket.socket] = []  # the connection drops its socket before the body is fully read

    def work() -> HttpResponse:
        from urllib.parse import urlencode

        request_headers = {"Accept": "application/json", "Connection": "close", **(headers or {})}
        body = None
        if form is not None:
            body = urlencode(form).encode()
            request_headers["Content-Type"] = "application/x-www-form-urlencoded"
        elif data is not None:
            body = json.dumps(data).encode()
            request_headers["Content-Type"] = "application/json"
        try:
            connection.request("GET" if body is None else "POST", path, body, request_headers)
            active_sockets.append(connection.sock)
            response = connection.getresponse()
            content = bytearray()
            while chunk := response.read(_CHUNK_BYTES):
                content += chunk
                if len(content) > max_response_bytes:
                    raise OSError(f"the response is larger than {max_response_bytes} bytes")
            return HttpResponse(response.status, bytes(content))
        except http_client().HTTPException as error:
            raise OSError(f"the server did not send a valid HTTP response ({type(error).__name__})") from error
        finally:
            connection.close()

    try:
        async with asyncio.timeout(timeout_s):
            return await run_in_daemon_thread(work, f"HTTP request to {connection.host}")
    except TimeoutError:
        _interrupt(active_sockets[0] if active_sockets else connection.sock)
        raise TimeoutError(f"no response within {timeout_s:g} s") from None


def _connection(url: str, timeout_s: float, tls: SSLContext | None) -> tuple[HTTPConnection, str]:
    from urllib.parse import urlsplit

    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise ValueError("the URL must start with http:// or https:// and include a host")
    path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    if parts.scheme == "http":
        return http_client().HTTPConnection(parts.hostname, parts.port, timeout=timeout_s), path
    return http_client().HTTPSConnection(parts.hostname, parts.port, timeout=timeout_s, context=tls), path


def _interrupt(waiting: socket.socket | None) -> None:
    """Shut down the socket to unblock the thread that is waiting on it."""
    if waiting is not None:
        with suppress(OSError):
            waiting.shutdown(socket.SHUT_RDWR)
