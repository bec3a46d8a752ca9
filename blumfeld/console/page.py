"""The `Page` class, with which a module in `pages/` registers its routes and its menu entry.

A GET handler only reads. A POST handler makes changes and is rejected if the console is read-only. If a POST handler
fails, the page that contains the form is rendered again with the submitted values and the error.
`pages/group_changes.py` has examples of both kinds of handler.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import TYPE_CHECKING, TypeAlias

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from blumfeld.console import forms
from blumfeld.console.failures import CLUSTER_ERRORS, Failure, describe_error
from blumfeld.console.visit import Visit

if TYPE_CHECKING:
    from blumfeld.console.console import Console

_log = logging.getLogger(__name__)

Handler: TypeAlias = Callable[[Visit], Awaitable[Response]]

READ_ONLY = "The console is read-only because it was started with --read-only."


class Page:
    """A console page or a group of related pages.

    Args:
        title: The label of the menu entry. An empty title adds no entry.
        path: The link of the menu entry. Placeholders such as `{topic}` are filled in from the path and query
            parameters of the current request.
        order: The position in the menu, from left to right.
        menu: "" for the main menu, or "topic", "group" or "access" for the tabs of those pages.
        needs_control: Whether to show the menu entry only if the cluster has control ports.
        needs_registry: Whether to show the menu entry only if the console has a schema registry.
    """

    def __init__(
        self,
        title: str,
        path: str,
        *,
        order: int = 0,
        menu: str = "",
        needs_control: bool = False,
        needs_registry: bool = False,
    ) -> None:
        self.title = title
        self.path = path
        self.order = order
        self.menu = menu
        self.needs_control = needs_control
        self.needs_registry = needs_registry
        self.routes: list[Route] = []

    def get(self, path: str) -> Callable[[Handler], Handler]:
        """Return a decorator that registers a GET handler for a Starlette path such as `/topics/{topic}`."""

        def add(handler: Handler) -> Handler:
            async def endpoint(request: Request) -> Response:
                visit = Visit(_console(request), request)
                return await _handle_get(handler, visit)

            self.routes.append(Route(path, endpoint, methods=["GET"]))
            return handler

        return add

    def post(self, path: str, *, on: Handler, changes: bool = True) -> Callable[[Handler], Handler]:
        """Return a decorator that registers a POST handler for a form.

        Args:
            path: The Starlette path that the form is submitted to.
            on: The GET handler of the page with the form. It is rendered again if the POST handler fails.
            changes: Whether the handler modifies the cluster. A read-only console rejects such forms.
        """

        def add(handler: Handler) -> Handler:
            async def endpoint(request: Request) -> Response:
                visit = Visit(_console(request), request)
                return await _handle_post(handler, on, visit, changes=changes)

            self.routes.append(Route(path, endpoint, methods=["POST"]))
            return handler

        return add


def _console(request: Request) -> Console:
    console: Console = request.app.state.console
    return console


async def _handle_get(handler: Handler, visit: Visit) -> Response:
    """Run a GET handler. Render an error page if a Kafka request fails or the input is invalid."""
    overview = visit.overview
    try:
        if visit.is_authenticated:
            await overview.ensure_fresh()
            if overview.failure is not None and not overview.is_known:
                raise overview.failure
            await visit.console.active_faults.refresh()
        return await handler(visit)
    except (*CLUSTER_ERRORS, ValueError) as error:
        return visit.fail(describe_error(error, visit.servers))


async def _handle_post(handler: Handler, on: Handler, visit: Visit, *, changes: bool) -> Response:
    """Read the submitted form, check its CSRF token and run the POST handler.

    If the handler fails, the GET handler `on` renders the form's page again with the error. A read-only console rejects
    forms that change the cluster.
    """
    try:
        visit.form = await forms.read(
            visit.request, forms.MAX_BYTES if visit.is_authenticated else forms.MAX_UNAUTHENTICATED_BYTES
        )
    except ValueError as error:
        return visit.fail(describe_error(error, visit.servers))
    if not visit.has_valid_csrf_token:
        reason = (
            "Since this page was loaded, either the console has restarted or you have logged out. Reload the page "
            "and try again."
        )
        return visit.fail(Failure(HTTPStatus.FORBIDDEN, "This form has expired", reason))
    if changes and visit.is_read_only:
        return visit.fail(Failure(HTTPStatus.FORBIDDEN, "Nothing was changed", READ_ONLY))
    try:
        response = await handler(visit)
    except (*CLUSTER_ERRORS, ValueError) as error:
        _log.info("Rejected a form submission: %s", error)
        visit.failure = describe_error(error, visit.servers)
        response = await _handle_get(on, visit)
        response.status_code = max(response.status_code, visit.failure.status)
    if changes:
        visit.invalidate()
    return response
