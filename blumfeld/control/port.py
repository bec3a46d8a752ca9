"""The control port: an HTTP and JSON API for test operations that the Kafka protocol does not offer.

A request's path names the endpoint to run, as in `POST /faults/add {"api": "produce", ...}`. The response is the
endpoint's result, or `{"error": message}`. Arguments may also be given in the query string:
`GET /requests?api=produce`.

The port listens only on loopback. It checks the `Origin` header to reject requests from web pages, and the `Host`
header to reject requests for other host names. If Kafka clients must authenticate, every path starts with a secret.

Invariant: a request that was received in full is executed even if its client disconnects.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Awaitable, Callable
from hmac import compare_digest
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import parse_qsl

from blumfeld.concurrency.executor import ThreadPool
from blumfeld.control.node import BadRequest
from blumfeld.control.routes import (
    EARLIER_NAMES,
    READ_ONLY,
    find_endpoint,
    keyword_parameters,
    parse_json,
    read_arguments,
)
from blumfeld.rpc.http_server import HttpConnection, HttpError, HttpRequest, HttpServer

if TYPE_CHECKING:
    from blumfeld.control.node import Node

_log = logging.getLogger(__name__)

MAX_BODY_BYTES: Final = 4 << 20
_LOCAL_HOSTS: Final = ("127.0.0.1", "localhost")
_BROWSER_HEADERS: Final = ("origin", "sec-fetch-site")
_RESPONSE_HEADERS: Final = {"Content-Type": "application/json", "Cache-Control": "no-store"}


class ControlServer(HttpServer):
    """The base class of the node and cluster control ports, which checks access and handles JSON.

    Args:
        secret: The required first segment of every path, or an empty string if there is none.
    """

    write_timeout_s = 60.0
    cancel_on_disconnect = False
    read_only = READ_ONLY
    """The endpoints that also accept GET."""

    def __init__(self, secret: str) -> None:
        super().__init__()
        self._secret = secret

    async def call(self, name: str, query: dict[str, str], arguments: dict[str, Any]) -> bytes:
        """Run an endpoint and return its encoded result. Raises LookupError or `BadRequest`."""
        raise NotImplementedError

    def accept(self, request: HttpRequest) -> int:
        host = request.headers.get("host", "").partition(":")[0]
        if host not in _LOCAL_HOSTS or any(name in request.headers for name in _BROWSER_HEADERS):
            raise HttpError(
                HTTPStatus.FORBIDDEN, "the control port accepts only local requests that do not come from a browser"
            )
        length = request.content_length(MAX_BODY_BYTES)
        self._endpoint_name(request)  # checks the secret before the body is read
        return length

    async def handle(self, connection: HttpConnection, request: HttpRequest, body: bytes) -> None:
        name, arguments = self._endpoint_name(request) or "openapi", _parse_arguments(body)
        name = EARLIER_NAMES.get(name, name)
        if request.method != "POST" and not (request.method == "GET" and name in self.read_only):
            raise HttpError(HTTPStatus.METHOD_NOT_ALLOWED, f"use POST /{name} with the arguments as a JSON object")
        result = await self.call(name, dict(parse_qsl(request.query)), arguments)
        connection.send(HTTPStatus.OK, _RESPONSE_HEADERS, result)

    def send_error(self, connection: HttpConnection, error: Exception) -> None:
        message = str(error)
        match error:
            case HttpError():
                status = error.status
            case BadRequest():
                status = HTTPStatus.BAD_REQUEST
            case LookupError() if type(error) is LookupError:
                status = HTTPStatus.NOT_FOUND
            case _:
                _log.error("Failed to handle a control port request", exc_info=error)
                status, message = HTTPStatus.INTERNAL_SERVER_ERROR, f"{type(error).__name__}: {error}"
        connection.send(status, _RESPONSE_HEADERS, encode_json({"error": message}))

    def _endpoint_name(self, request: HttpRequest) -> str:
        """Return the endpoint name from a request's URL path, after removing the leading secret.

        Raises HttpError if the port requires a secret and the path does not start with it.
        """
        name = request.path.strip("/")
        if self._secret:
            secret, _, name = name.partition("/")
            if not compare_digest(secret.encode(), self._secret.encode()):
                message = "the path must start with the secret of this port: use the control URL from the ready file"
                raise HttpError(HTTPStatus.FORBIDDEN, message)
        return name


class Port(ControlServer):
    """The HTTP server for one node's control endpoints.

    Args:
        create_node: Creates the endpoints' view of the node. It is called for the first request.
        secret: The required first segment of every path, or an empty string if there is none.
    """

    def __init__(self, create_node: Callable[[], Node], secret: str) -> None:
        super().__init__(secret)
        self._create_node = create_node
        self._node: Node | None = None

    async def close(self) -> None:
        """Run the cleanup callbacks that endpoints registered, then cancel the running requests."""
        for callback in () if self._node is None else self._node.on_stop:
            callback()
        await super().close()

    async def call(self, name: str, query: dict[str, str], arguments: dict[str, Any]) -> bytes:
        if self._node is None:
            self._node = self._create_node()
            self._thread = ThreadPool(self._node.member.env.threads, "control")
        # Importing an endpoint and encoding a large result would both delay Kafka clients on the event loop.
        function = await self._thread.do(find_endpoint, name)
        result = function(self._node, **read_arguments(name, keyword_parameters(function), query, arguments))
        if isinstance(result, Awaitable):
            result = await result
        is_small = result is None or isinstance(result, int)
        return encode_json(result) if is_small else await self._thread.do(encode_json, result)


def _parse_arguments(body: bytes) -> dict[str, Any]:
    try:
        arguments = parse_json(body) if body.strip() else {}
    except (json.JSONDecodeError, UnicodeDecodeError) as error:
        raise HttpError(HTTPStatus.BAD_REQUEST, f"the request body is not valid JSON: {error}") from error
    if not isinstance(arguments, dict):
        raise HttpError(HTTPStatus.BAD_REQUEST, 'the request body must be a JSON object such as {"name": value}')
    return arguments


def encode_json(result: object) -> bytes:
    """Encode JSON data as the body of an HTTP response."""
    return json.dumps(result).encode() + b"\n"
