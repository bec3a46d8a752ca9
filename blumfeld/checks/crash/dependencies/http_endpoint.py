"""The endpoint of `--http`, which answers every request with 200 and keeps the writes as effects."""

from __future__ import annotations

import asyncio
import re
import socket
import threading
import time
import zlib
from collections.abc import Hashable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final
from urllib.parse import parse_qs, unquote

from starlette.datastructures import Headers
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.dependencies.addresses import VARIABLE, Address
from blumfeld.checks.crash.verdict.content import Content
from blumfeld.checks.crash.verdict.fields import is_now
from blumfeld.client import exact_json
from blumfeld.web.server import serve_app

READ_METHODS: Final = ("GET", "HEAD", "OPTIONS")
IDEMPOTENT_METHODS: Final = ("PUT", "DELETE")
MAX_WRITES: Final = 20_000
MAX_BYTES: Final = 64 << 20
"""The limit on the bodies of one run's writes."""
MAX_CONNECTIONS: Final = 2_000
_KEY_NAME: Final = re.compile(r"idempoten(cy|ce|t)[-_]?(key|token)$", re.IGNORECASE)


class HttpEndpoint:
    """An HTTP server on a free loopback port, with its own thread. Call `close` to stop it.

    Args:
        variable: The variable that gets the endpoint's URL. If it holds a URL already, that URL's path is kept.
        response: The body of every response.
    """

    def __init__(self, variable: str, environment: Mapping[str, str], response: bytes = b"{}") -> None:
        if not re.fullmatch(VARIABLE, variable):
            raise ValueError("expected the name of a variable without $, such as PAYMENTS_URL")
        self._place = f"(http {variable})"
        self._response = Response(response, media_type=_media_type(response))
        self._writes: dict[Hashable, Content] = {}
        self._size = 0
        listening = socket.create_server(("127.0.0.1", 0))
        host, port = listening.getsockname()
        path = re.match(r"https?://[^/?#]*([^?#]*)", environment.get(variable, ""))
        url = f"http://{host}:{port}" + (path[1].replace("@", "%40") if path else "")
        self.address = Address(variable, host, port, values={variable: url})
        self._loop, self._stopping = asyncio.new_event_loop(), asyncio.Event()
        self._thread = threading.Thread(target=self._serve, args=(listening,), daemon=True)
        self._thread.start()

    def reset(self) -> None:
        """Discard the writes and their idempotency keys."""
        self._writes, self._size = {}, 0

    def effects(self) -> list[Content]:
        """Return the accepted writes in their order. Raises `NotChecked` if there were too many."""
        if self._is_full():
            raise NotChecked(
                f"--http {self.address.name} received more than {MAX_WRITES} writes or {MAX_BYTES >> 20} MiB. "
                "Use fewer or smaller inputs"
            )
        return list(self._writes.values())

    def close(self) -> None:
        """Stop the server."""
        if self._thread.is_alive():
            self._loop.call_soon_threadsafe(self._stopping.set)
            self._thread.join()

    def _serve(self, listening: socket.socket) -> None:
        with listening, asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            runner.run(serve_app(self._answer, listening, self._stopping, max_connections=MAX_CONNECTIONS))

    def _is_full(self) -> bool:
        return len(self._writes) > MAX_WRITES or self._size > MAX_BYTES

    async def _answer(self, scope: Scope, receive: Receive, send: Send) -> None:
        request, body = Request(scope, receive), bytearray()
        try:
            async for chunk in request.stream():
                if len(body) <= MAX_BYTES:
                    body += chunk
        except ClientDisconnect:
            return  # an incomplete request has no effect
        if request.method not in READ_METHODS and not self._is_full():
            self._record(request, bytes(body))
        await self._response(scope, receive, send)

    def _record(self, request: Request, body: bytes) -> None:
        query = request.scope["query_string"].decode(errors="replace")
        inflated = _inflate(body, request.headers)
        target, text = f"{request.method} {request.scope['path']}", _body_text(inflated, request.headers)
        parts = {"request": target, "query": _form_as_json(query) if query else None, "value": text}
        content = Content.of(self._place, parts, body)
        named = (*request.headers.items(), *content.fields.items())
        identity: Hashable = object()
        if keys := tuple(value for name, value in named if value not in ("", "null") and _KEY_NAME.search(name)):
            identity = target, keys
        elif request.method in IDEMPOTENT_METHODS:  # a repetition may carry a new timestamp
            identity = frozenset(item for item in content.fields.items() if not _is_timestamp(*item))
        line = f"{target}?{unquote(query)}" if query else target
        write = replace(content, text=f"{line} {text}".rstrip(), undecoded={"value": inflated})
        # Binary bodies can differ although their fields are equal, and the last PUT decides what is stored.
        if identity not in self._writes or (write.binary_parts and not keys):
            self._writes[identity] = write
            self._size += max(len(body), len(inflated), len(text))


def _is_timestamp(path: str, value: str) -> bool:
    return path.startswith("value.") and is_now(value, time.time())


def _inflate(body: bytes, headers: Headers) -> bytes:
    if headers.get("content-encoding") in ("gzip", "deflate"):
        with suppress(zlib.error):
            return zlib.decompressobj(zlib.MAX_WBITS | 32).decompress(body, MAX_BYTES + 1)  # 32 accepts both formats
    return body


def _body_text(body: bytes, headers: Headers) -> str:
    text = body.decode(errors="replace")
    # urllib and curl label every body as a form by default.
    is_form = "x-www-form-urlencoded" in headers.get("content-type", "") and re.match(r"\w[^\s=]*=", text)
    return _form_as_json(text) if is_form else text


def _form_as_json(text: str) -> str:
    form = parse_qs(text, keep_blank_values=True)
    fields = {name: values[0] if len(values) == 1 else values for name, values in form.items()}
    return exact_json.dumps(fields, ensure_ascii=False)


def _media_type(body: bytes) -> str:
    with suppress(ValueError, RecursionError):
        exact_json.loads(body.decode())
        return "application/json"
    return "text/plain"
