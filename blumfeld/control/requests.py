"""The `requests` and `requests/forget` endpoints."""

from __future__ import annotations

from collections.abc import Awaitable
from itertools import islice
from typing import TYPE_CHECKING, Any

from blumfeld.control.fault import is_ours
from blumfeld.control.naming import apis_named
from blumfeld.control.node import Refused
from blumfeld.control.request_log import RequestLog
from blumfeld.control.wire import Wire

if TYPE_CHECKING:
    from blumfeld.control.node import Node


def forget(node: Node) -> None:
    """Clear the request log, and start logging requests if logging is not yet active."""
    node.part(Wire).log(RequestLog).lines.clear()


def list_requests(
    node: Node, *, client_id: str | None = None, api: str = "", topic: str | None = None, last: int | None = None
) -> Awaitable[list[dict[str, Any]]]:
    """List the logged client requests, oldest first. The first call starts request logging.

    `last` limits the response to that many of the most recent requests.
    """
    if last is not None and last < 0:
        raise Refused(f"last must be at least 0, got {last}")
    names = {key.name for key in apis_named(api)}
    lines = list(node.part(Wire).log(RequestLog).lines)

    def described() -> list[dict[str, Any]]:
        found = (
            line
            for line in reversed(lines)
            if (line.client_id == client_id if client_id is not None else not is_ours(line.client_id))
            and (not names or line.api in names)
            and (topic is None or topic in line.topics)
        )
        return [line.described() for line in islice(found, last)][::-1]

    return node.member.computing.do(described)  # on the worker thread, because there may be thousands
