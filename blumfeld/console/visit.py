"""The `Visit` class, which gives a page handler access to the request, the cluster and response helpers."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Hashable, Mapping
from contextlib import suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, TypeVar
from urllib.parse import quote, unquote

from starlette.responses import HTMLResponse, RedirectResponse, Response

from blumfeld.client.admin.acls import Operation
from blumfeld.client.admin.gaps import Gaps
from blumfeld.console.failures import CLUSTER_ERRORS
from blumfeld.console.forms import Form
from blumfeld.protocol.messages.describe_cluster import DescribeClusterRequest

if TYPE_CHECKING:
    from starlette.requests import Request

    from blumfeld.client.cluster import ClusterClient
    from blumfeld.console.console import Console
    from blumfeld.console.control import Controls
    from blumfeld.console.failures import Failure
    from blumfeld.console.overview import Overview

T = TypeVar("T")

READ_RETRY_S: Final = 3.0
WRITE_RETRY_S: Final = 15.0
"""How long a POST request retries failed broker requests. `READ_RETRY_S` is the same limit for a GET request."""
READ_TIMEOUT_MS: Final = 3000
"""The broker request timeout for pages that only read."""
FLASH_TTL_S: Final = 30
MAX_FLASH_CHARS: Final = 600
"""The maximum length of a flash message, which is shown once after a redirect."""


class Visit:
    """The context of one HTTP request. Templates access it as `visit`."""

    def __init__(self, console: Console, request: Request) -> None:
        self.console = console
        self.request = request
        self.form = Form({})
        """The submitted form, which is empty for a GET request."""
        self.failure: Failure | None = None
        """The error to show above the page's content, if any."""
        self.gaps: list[str] = []
        """A sentence about each part of the page that could not be read."""
        self._cookie = request.cookies.get(console.auth.cookie, "")

    # --- The request ---

    @property
    def path(self) -> Mapping[str, Any]:
        """The path parameters. For example, the route `/topics/{topic}` provides `visit.path["topic"]`."""
        return self.request.path_params

    @property
    def query(self) -> Mapping[str, str]:
        """The query parameters."""
        return self.request.query_params

    @property
    def is_reading(self) -> bool:
        """Whether this is a GET or HEAD request, which is safe to repeat."""
        return self.request.method in ("GET", "HEAD")

    @property
    def is_authenticated(self) -> bool:
        """Whether the user has logged in or the console has no password."""
        return self.console.auth.is_valid_session(self._cookie)

    @property
    def is_read_only(self) -> bool:
        """Whether the console is read-only. Forms that change the cluster are then hidden."""
        return self.console.is_read_only

    @property
    def token(self) -> str:
        """The CSRF token to include in forms."""
        return self.console.auth.token(self._cookie)

    @property
    def has_valid_csrf_token(self) -> bool:
        """Whether the submitted form contains this session's CSRF token."""
        return self.console.auth.is_valid_token(self.form["token"], self._cookie)

    # --- The cluster ---

    @property
    def servers(self) -> str:
        """The bootstrap servers of the cluster."""
        return self.console.cluster.bootstrap_servers

    @property
    def cluster(self) -> ClusterClient:
        """The cluster client, with a retry timeout that depends on the HTTP method.

        POST requests retry for `WRITE_RETRY_S` seconds. GET requests retry for `READ_RETRY_S` seconds, or not at all if
        the last overview refresh failed.
        """
        if not self.is_reading:
            return self.console.cluster.with_timeouts(WRITE_RETRY_S)
        return self.console.cluster.with_timeouts(0.0 if self.overview.failure else READ_RETRY_S, READ_TIMEOUT_MS)

    @property
    def overview(self) -> Overview:
        """The cached overview of topics, brokers and groups. Reading it sends no requests."""
        return self.console.overview

    @property
    def controls(self) -> Controls:
        """The client for the nodes' control ports. It is falsy if the cluster has none."""
        return self.console.controls

    async def inspection(self) -> Controls:
        """Return the client of the ports that report clients, replicas and rebalances. It is falsy if there are none.

        Inspection ports know nothing of ACLs. They are therefore used only while a broker confirms that the console's
        user may describe the cluster, which already reveals the names of all topics, groups and users.
        """
        if self.controls or not self.console.inspection:
            return self.controls

        async def may_describe_cluster() -> bool:
            response = await self.cluster.any_broker(DescribeClusterRequest(include_cluster_authorized_operations=True))
            return not response.error_code and bool(response.cluster_authorized_operations >> Operation.DESCRIBE & 1)

        with suppress(*CLUSTER_ERRORS):
            if await self.cached("may describe the cluster", may_describe_cluster):
                return self.console.inspection
        return self.controls

    async def cached(self, key: Hashable, load: Callable[[], Awaitable[T]]) -> T:
        """Return the result of calling `load`, cached for a few seconds under `key`.

        All browsers share the cache, so pages that refresh themselves should load their data through this method.
        """
        return await self.console.cache.get(key, load)

    async def report(self, key: Hashable, load: Callable[[Gaps], Awaitable[T]]) -> T:
        """Return a result as `cached` does, from lookups that may leave gaps. The page lists them."""

        async def load_with_gaps() -> tuple[T, list[str]]:
            gaps = Gaps(self.cluster, self.cluster.timeout_s)
            return await load(gaps), gaps.lines()

        result, lines = await self.cached(key, load_with_gaps)
        self.gaps += [line for line in lines if line not in self.gaps]
        return result

    def invalidate(self) -> None:
        """Invalidate all cached data, so that the next page shows a change to the cluster."""
        self.console.cache.invalidate()
        self.overview.invalidate()

    # --- Responses ---

    def render(self, template: str, status: int = HTTPStatus.OK, **context: Any) -> Response:
        """Render a template as an HTML response, including any pending flash message."""
        message = unquote(self.request.cookies.get(self._flash_cookie, "")) if self.is_reading else ""
        text = self.console.templates.render(template, visit=self, flash=message, **context)
        response = HTMLResponse(text, status)
        if message:
            response.delete_cookie(self._flash_cookie)
        return response

    def fail(self, failure: Failure) -> Response:
        """Render the error page for a failure."""
        return self.render("failure.html", failure.status, failure=failure)

    def redirect(self, url: str, message: str = "") -> Response:
        """Redirect to another console page, which shows `message` once as a flash message."""
        response = RedirectResponse(url, HTTPStatus.SEE_OTHER)
        if message:
            text = quote(message[:MAX_FLASH_CHARS].encode(errors="replace"))
            response.set_cookie(self._flash_cookie, text, max_age=FLASH_TTL_S, httponly=True, samesite="strict")
        return response

    @property
    def _flash_cookie(self) -> str:
        return f"{self.console.auth.cookie}-said"

    # --- Earlier names, kept for compatibility ---

    is_let_in = is_authenticated
    is_our_form = has_valid_csrf_token
    changed = invalidate
    show = render

    async def shared(self, question: Hashable, ask: Callable[[], Awaitable[T]]) -> T:
        """Return the cached result of calling `ask`. This is an older name for `cached`."""
        return await self.cached(question, ask)

    def go(self, url: str, said: str = "") -> Response:
        """Redirect to a console page with a flash message. This is an older name for `redirect`."""
        return self.redirect(url, said)
