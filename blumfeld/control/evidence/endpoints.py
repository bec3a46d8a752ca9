"""The `evidence` endpoints, which record client behaviour on one broker for the audit."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.control.evidence.observer import Observer
from blumfeld.control.node import BadRequest

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from blumfeld.control.evidence.events import Log
    from blumfeld.control.node import Node

_USER: Final = "audit"


def start(node: Node) -> None:
    """Start recording client behaviour, unless it is already being recorded."""
    observer = node.component(Observer)
    if not observer.is_used_by(_USER):
        observer.start(_USER)


def read(node: Node, *, cursor: list[int] | None = None) -> Awaitable[Log]:
    """Return the recorded client behaviour, or only what followed the `cursor` of an earlier response."""
    observer = node.component(Observer)
    if not observer.is_used_by(_USER):
        raise BadRequest("client behaviour is not being recorded: call evidence/start first")
    if cursor is not None and [type(number) for number in cursor] != [int, int]:
        raise BadRequest(f"evidence: cursor must be the cursor of an earlier response, got {cursor!r}")
    return observer.read(_USER, cursor)


def stop(node: Node) -> None:
    """Stop recording client behaviour."""
    node.component(Observer).stop(_USER)
