"""The registry's ASGI application: access checks, routing on the raw path, media types and error responses."""

from __future__ import annotations

import asyncio
import json
import logging
from functools import partial
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import parse_qs, unquote_to_bytes

from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from blumfeld.registry.errors import Code, RegistryError
from blumfeld.registry.request import ApiRequest, decode_body
from blumfeld.registry.routes import SchemaText, find_route
from blumfeld.web.origin import HEADERS
from blumfeld.web.server import REQUEST_TIMEOUT_S

if TYPE_CHECKING:
    from starlette.types import Receive, Scope, Send

    from blumfeld.registry.access import Access
    from blumfeld.registry.service import Registry

_log = logging.getLogger(__name__)

MAX_BODY_BYTES: Final = 4 << 20
MAX_CONNECTIONS: Final = 500
_JSON_TYPES: Final = (
    "application/vnd.schemaregistry.v1+json",
    "application/vnd.schemaregistry+json",
    "application/json",
)
_BODY_TYPES: Final = (*_JSON_TYPES, "application/octet-stream", "")


class App:
    """The ASGI application that serves the schema registry's REST API.

    If `has_mutable_mode` is false, requests that change a mode are rejected.
    """

    def __init__(self, registry: Registry, access: Access, *, has_mutable_mode: bool = True) -> None:
        self._registry = registry
        self._access = access
        self._has_mutable_mode = has_mutable_mode

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope, receive)
        status = 200
        try:
            value = await self._handle(request)
        except ClientDisconnect:
            return
        except RegistryError as error:
            status, value = error.code.status, {"error_code": error.code, "message": str(error)}
            if status >= Code.INTERNAL_ERROR:
                _log.warning("%s %r failed: %s", request.method, scope["path"], error)
        except Exception:  # noqa: BLE001  log the error and keep serving other requests
            _log.exception("%s %r failed", request.method, scope["path"])
            status = Code.INTERNAL_ERROR.status
            value = {"error_code": status, "message": "The registry hit an internal error. See its log for details."}
        text = value if isinstance(value, SchemaText) else json.dumps(value, separators=(",", ":"))
        media_type = _response_type(request.headers.get("accept", ""))
        response = Response(text.encode(errors="replace"), status, media_type=media_type)
        response.raw_headers += [*HEADERS, (b"cache-control", b"no-store")]
        if status == Code.UNAUTHORIZED:
            response.raw_headers.append((b"www-authenticate", b'Basic realm="Schema Registry", charset="UTF-8"'))
        await response(scope, receive, send)

    async def _handle(self, request: Request) -> Any:
        self._access.check(request.method, request.headers)
        context, segments = _split_path(request.scope["raw_path"])
        route, parameters = find_route("GET" if request.method == "HEAD" else request.method, segments)
        if route.kind == "write" and segments[0] == "mode" and not self._has_mutable_mode:
            raise RegistryError(
                Code.OPERATION_NOT_PERMITTED,
                "Mode changes are disabled. To allow them, restart the registry with "
                "SCHEMA_REGISTRY_MODE_MUTABILITY=true.",
            )
        has_body = route.method in ("POST", "PUT") and route.kind != "constant"
        body = decode_body(await _read_body(request)) if has_body else {}
        query = parse_qs(request.scope["query_string"].decode(errors="replace"))
        api_request = ApiRequest(parameters, query, body, context)
        handler = partial(route.handler, api_request)
        if route.kind == "constant":
            return self._registry.peek(handler)
        if route.kind == "write":
            return await self._registry.write(api_request.subject, handler)
        return await self._registry.read(handler, cached=route.kind == "cached" and "fetchMaxId" not in query)


def _split_path(raw_path: bytes) -> tuple[str | None, list[str]]:
    """Split a URL path into a schema context and a list of decoded segments.

    The context comes from a `/contexts/NAME` prefix, and is None if there is no such prefix. The path is split before
    it is decoded, because a subject may contain `%2F`.
    """
    path = raw_path.strip(b"/")
    try:
        segments = [unquote_to_bytes(segment).decode() for segment in path.split(b"/")] if path else []
    except UnicodeDecodeError:
        raise RegistryError(Code.BAD_REQUEST, "The path is not valid UTF-8.") from None
    if len(segments) > 2 and segments[0] == "contexts":
        name = segments[1].strip(":").removeprefix(".")
        if ":" in name:
            raise RegistryError(Code.INVALID_SUBJECT, "A context name must not contain a colon.")
        return f".{name}", segments[2:]
    return None, segments


async def _read_body(request: Request) -> bytes:
    if _media_type(request.headers.get("content-type", "")) not in _BODY_TYPES:
        raise RegistryError(Code.UNSUPPORTED_MEDIA_TYPE, f"Unsupported Content-Type. Use {_JSON_TYPES[0]}.")
    too_large = RegistryError(Code.BODY_TOO_LARGE, f"The request body exceeds the limit of {MAX_BODY_BYTES:,} bytes.")
    if int(request.headers.get("content-length", 0)) > MAX_BODY_BYTES:
        raise too_large
    body = bytearray()
    try:
        async with asyncio.timeout(REQUEST_TIMEOUT_S):
            async for chunk in request.stream():
                body += chunk
                if len(body) > MAX_BODY_BYTES:
                    raise too_large
    except TimeoutError:
        raise RegistryError(
            Code.REQUEST_TIMEOUT, f"The request body did not arrive in {REQUEST_TIMEOUT_S:.0f} s."
        ) from None
    return bytes(body)


def _response_type(accept: str) -> str:
    """Choose the response's media type from an Accept header.

    Return the first supported JSON type in the header, or `application/vnd.schemaregistry.v1+json` if there is none.
    """
    return next((name for name in map(_media_type, accept.split(",")) if name in _JSON_TYPES), _JSON_TYPES[0])


def _media_type(header: str) -> str:
    return header.partition(";")[0].strip().lower()
