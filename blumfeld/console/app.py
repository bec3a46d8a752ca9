"""The console's ASGI application: pages and static files behind the security middleware.

This module also sets the headers of every response and handles unknown paths and unexpected exceptions.
"""

from __future__ import annotations

import logging
from http import HTTPStatus
from typing import TYPE_CHECKING

from starlette.applications import Starlette
from starlette.datastructures import MutableHeaders
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import PlainTextResponse, RedirectResponse, Response
from starlette.routing import Route

from blumfeld.console.failures import Failure
from blumfeld.console.templating import STATIC, url
from blumfeld.console.visit import Visit
from blumfeld.web.origin import HEADERS

if TYPE_CHECKING:
    from pathlib import Path

    from starlette.types import ASGIApp, Message, Receive, Scope, Send

    from blumfeld.console.console import Console

_log = logging.getLogger(__name__)

_PUBLIC_PATHS = ("/login", "/static/")
"""The path prefixes that are served without authentication."""
_MEDIA_TYPES = {".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}


def make_app(console: Console) -> ASGIApp:
    """Create the ASGI application for a console."""
    first_page = next(page.path for page in console.pages if page.title and not page.menu)

    async def index(request: Request) -> Response:
        return RedirectResponse(first_page, HTTPStatus.SEE_OTHER)

    async def http_error(request: Request, error: Exception) -> Response:
        assert isinstance(error, HTTPException)
        status = HTTPStatus(error.status_code)
        reason = f"There is no page at {request.url.path}." if status == HTTPStatus.NOT_FOUND else error.detail
        return Visit(console, request).fail(Failure(status, status.phrase, reason))

    routes = [
        Route("/", index),
        *(_static_route(file) for file in STATIC.iterdir() if file.suffix in _MEDIA_TYPES),
        *(route for page in console.pages for route in page.routes),
    ]
    app = Starlette(routes=routes, exception_handlers={HTTPException: http_error})
    app.state.console = console
    return _SecurityMiddleware(app, console)


def _static_route(file: Path) -> Route:
    """Return a route that serves one static file from memory.

    Static files need no login, and `StaticFiles` is vulnerable in some supported versions of Starlette: it follows
    crafted paths before 1.1, and parses the Range header in quadratic time from 0.39 to 0.49.0.
    """
    content = file.read_bytes()

    async def send_file(request: Request) -> Response:
        return Response(content, media_type=_MEDIA_TYPES[file.suffix])

    return Route(f"/static/{file.name}", send_file)


class _SecurityMiddleware:
    """ASGI middleware that checks origin and authentication, adds security headers and handles unexpected errors."""

    def __init__(self, app: ASGIApp, console: Console) -> None:
        self._app = app
        self._console = console

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        assert scope["type"] == "http", "the server is configured for HTTP only"
        is_static = scope["path"].startswith("/static/") and bool(scope["query_string"])
        response_started = False

        async def send_with_headers(message: Message) -> None:
            nonlocal response_started
            if message["type"] == "http.response.start":
                response_started = True
                headers = MutableHeaders(scope=message)
                headers.raw.extend(HEADERS)
                is_cacheable = is_static and message["status"] < HTTPStatus.BAD_REQUEST
                headers.setdefault("cache-control", "max-age=31536000, immutable" if is_cacheable else "no-store")
            await send(message)

        request = Request(scope, receive)
        try:
            response = self._rejection(request) or self._app
            await response(scope, receive, send_with_headers)
        except ClientDisconnect:
            pass  # the client disconnected
        except Exception:  # noqa: BLE001  log the error and keep serving other requests
            _log.exception("Failed to render the page %s", request.url.path)
            if not response_started:
                reason = (
                    "The console hit an internal error. See its log for details, and check whether your change "
                    "was applied."
                )
                status = HTTPStatus.INTERNAL_SERVER_ERROR
                await PlainTextResponse(reason, status)(scope, receive, send_with_headers)

    def _rejection(self, request: Request) -> Response | None:
        """Return the response that rejects a request, or None if the request is allowed.

        The response is a 403 error or a redirect to the login page.
        """
        auth = self._console.auth
        reason = auth.check_origin(request.method, request.headers)
        if reason:
            return PlainTextResponse(reason, HTTPStatus.FORBIDDEN)
        path: str = request.scope["path"]  # older Starlette versions let the Host header alter `request.url.path`
        if auth.is_valid_session(request.cookies.get(auth.cookie, "")) or path.startswith(_PUBLIC_PATHS):
            return None
        target = f"{path}?{request.url.query}" if request.url.query else path
        return RedirectResponse(url("login", to=target if request.method == "GET" else "/"), HTTPStatus.SEE_OTHER)
