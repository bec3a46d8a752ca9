"""The control port: an HTTP and JSON API for test operations that the Kafka protocol does not offer.

`POST /faults/add` with a body such as `{"api": "produce", ...}` returns the result of that endpoint (see `routes.py`)
or `{"error": message}`. Arguments can also be query parameters, as in `GET /requests?api=produce`.

The server handles one request per connection, requires Content-Length, and limits a request's size and time. It listens
only on loopback, and rejects browser requests (`Origin`) and foreign host names (`Host`). If the cluster requires
authentication, every path must start with a secret.

Invariant: an accepted request is carried out even if the client disconnects.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Awaitable, Callable, Mapping
from hmac import compare_digest
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, cast
from urllib.parse import parse_qsl

from blumfeld.concurrency.serial_executor import OneThread
from blumfeld.control.node import Refused
from blumfeld.control.routes import READING, as_asked, ask, verb

if TYPE_CHECKING:
    from blumfeld.control.node import Node

_log = logging.getLogger(__name__)

HOST: Final = "127.0.0.1"
LARGEST_HEAD: Final = 16 << 10
LARGEST_BODY: Final = 4 << 20
SILENCE_S: Final = 10.0
"""How long a client may take to send its request."""
_HOSTS: Final = (HOST, "localhost")
_OF_PAGES: Final = ("origin", "sec-fetch-site")


class _Bad(Exception):
    def __init__(self, status: HTTPStatus, why: str) -> None:
        super().__init__(why)
        self.status = status


class Port:
    """The HTTP server of one node's control port.

    `secret` is the required first path segment, or empty for none. `make_node` is called on the first request.
    """

    def __init__(self, make: Callable[[], Node], secret: str) -> None:
        self._make = make
        self._secret = secret
        self._node: Node | None = None
        self._working: set[asyncio.Task[None]] = set()
        self._aside = OneThread()
        """A thread that imports endpoint modules and serializes large responses, so Kafka clients are not delayed."""

    def connection(self) -> asyncio.Protocol:
        """Create the protocol for an accepted connection."""
        return _Connection(self)

    async def close(self) -> None:
        """Run the node's stop callbacks and cancel the requests in progress."""
        for end in () if self._node is None else self._node.at_the_end:
            end()
        for task in self._working:
            task.cancel()
        if self._working:
            await asyncio.wait(self._working)

    def verb(self, head: _Head) -> str:
        """Check the secret in the path and return the endpoint name. This runs before the body is read."""
        name = head.path.partition("?")[0].strip("/")
        if self._secret:
            given, _, name = name.partition("/")
            if not compare_digest(given.encode(), self._secret.encode()):
                raise _Bad(
                    HTTPStatus.FORBIDDEN, "the path must start with the secret: use the control URL from the ready file"
                )
        return name

    def answer(self, head: _Head, body: bytes, say: Callable[[HTTPStatus, bytes], None]) -> None:
        """Start handling a request, and call `respond` with the status and body when it completes."""
        name, arguments = self.verb(head) or "verbs", _arguments(body)
        if head.method != "POST" and not (head.method == "GET" and name in READING):
            raise _Bad(HTTPStatus.METHOD_NOT_ALLOWED, f"use POST /{name} with the arguments as a JSON object")
        if self._node is None:
            self._node = self._make()
        task = asyncio.ensure_future(
            self._do(self._node, name, dict(parse_qsl(head.path.partition("?")[2])), arguments, say)
        )
        self._working.add(task)
        task.add_done_callback(self._working.discard)

    async def _do(
        self,
        node: Node,
        name: str,
        texts: Mapping[str, str],
        arguments: Mapping[str, Any],
        say: Callable[[HTTPStatus, bytes], None],
    ) -> None:
        try:
            await self._aside.do(lambda: verb(name))
            found = ask(node, name, {**as_asked(name, texts), **arguments})
            if isinstance(found, Awaitable):
                found = await found
            say(HTTPStatus.OK, await self._aside.do(lambda: json.dumps(found).encode()))
        except Exception as error:  # noqa: BLE001  reported to the client
            say(*_explained(error))


def _arguments(body: bytes) -> dict[str, Any]:
    try:
        found = json.loads(body) if body.strip() else {}
    except ValueError as error:
        raise _Bad(HTTPStatus.BAD_REQUEST, f"the request body is not valid JSON: {error}") from error
    if not isinstance(found, dict):
        raise _Bad(HTTPStatus.BAD_REQUEST, 'the request body must be a JSON object such as {"name": value}')
    return found


def _explained(error: Exception) -> tuple[HTTPStatus, bytes]:
    words = str(error)
    match error:
        case _Bad():
            status = error.status
        case Refused():
            status = HTTPStatus.BAD_REQUEST
        case LookupError() if type(error) is LookupError:
            status = HTTPStatus.NOT_FOUND
        case _:
            _log.error("Failed to handle a control port request", exc_info=error)
            status, words = HTTPStatus.INTERNAL_SERVER_ERROR, f"{type(error).__name__}: {error}"
    return status, json.dumps({"error": words}).encode()


class _Head:
    """The request line and headers of an HTTP request."""

    def __init__(self, text: str) -> None:
        first, *lines = text.split("\r\n")
        words = first.split(" ")
        if len(words) != 3 or not words[2].startswith("HTTP/1."):
            raise _Bad(HTTPStatus.BAD_REQUEST, "malformed request line: this port expects HTTP/1.1")
        self.method, self.path, _ = words
        self.headers: Mapping[str, str] = {
            name.strip().lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)
        }
        if self.headers.get("host", "").partition(":")[0] not in _HOSTS or any(n in self.headers for n in _OF_PAGES):
            raise _Bad(
                HTTPStatus.FORBIDDEN, "the control port accepts only local requests that do not come from a browser"
            )
        if "transfer-encoding" in self.headers:
            raise _Bad(HTTPStatus.LENGTH_REQUIRED, "the request needs a Content-Length header")
        length = self.headers.get("content-length", "0")
        if not (length.isascii() and length.isdecimal() and len(length) < 10 and int(length) <= LARGEST_BODY):
            raise _Bad(
                HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"Content-Length must be a number of at most {LARGEST_BODY} bytes"
            )
        self.length = int(length)


class _Connection(asyncio.Protocol):
    """An HTTP connection that serves one request and then closes."""

    def __init__(self, port: Port) -> None:
        self._port = port
        self._received = bytearray()
        self._head: _Head | None = None
        self._is_asked = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._patience = asyncio.get_running_loop().call_later(SILENCE_S, self._transport.abort)

    def connection_lost(self, exc: Exception | None) -> None:
        self._patience.cancel()

    def data_received(self, data: bytes) -> None:
        if self._is_asked:
            return
        self._received += data
        try:
            self._advance()
        except Exception as error:  # noqa: BLE001  reported to the client
            self._say(*_explained(error))

    def _advance(self) -> None:
        if self._head is None:
            end = self._received.find(b"\r\n\r\n")
            if (end if end >= 0 else len(self._received)) > LARGEST_HEAD:
                raise _Bad(
                    HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE,
                    f"the request headers exceed the limit of {LARGEST_HEAD} bytes",
                )
            if end < 0:
                return
            self._head = _Head(self._received[:end].decode("latin-1"))
            self._port.verb(self._head)
            del self._received[: end + 4]
            if self._head.headers.get("expect", "").lower() == "100-continue":
                self._transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        if len(self._received) >= self._head.length:
            self._is_asked = True
            self._patience.cancel()
            self._port.answer(self._head, bytes(self._received[: self._head.length]), self._say)

    def _say(self, status: HTTPStatus, body: bytes) -> None:
        self._is_asked = True
        head = (
            f"HTTP/1.1 {status.value} {status.phrase}\r\nContent-Type: application/json\r\n"
            f"Content-Length: {len(body) + 1}\r\nCache-Control: no-store\r\nConnection: close\r\n\r\n"
        )
        if not self._transport.is_closing():
            self._transport.write(head.encode() + body + b"\n")
            self._transport.close()
