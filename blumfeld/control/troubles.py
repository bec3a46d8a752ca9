"""The `troubles` and `troubles/end` endpoints, which list and remove a node's link, disk and ISR faults.

This module only tracks these cluster faults. The code that injects a fault supplies the function that removes it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from blumfeld.control.node import Node

Described = dict[str, Any]


class Troubles:
    """The active link, disk and ISR faults of one node."""

    def __init__(self, node: Node) -> None:
        self._entropy = node.member.env.entropy
        self._known: dict[str, tuple[Described, Callable[[], None]]] = {}
        node.at_the_end.append(self.end_all)

    def begin(self, what: Described, mend: Callable[[], None]) -> Described:
        """Register a fault with the function that removes it, and return its description with a new ID."""
        described = {"id": self._entropy.token(4).hex(), **what}
        self._known[described["id"]] = described, mend
        return described

    def listed(self) -> list[Described]:
        """Return the active faults, oldest first."""
        return [described for described, _ in self._known.values()]

    def end(self, trouble_id: str) -> list[Described]:
        """Remove a fault and return it in a list, which is empty if the fault was already removed."""
        if trouble_id not in self._known:
            return []
        described, mend = self._known.pop(trouble_id)
        mend()
        return [described]

    def end_all(self) -> list[Described]:
        """Remove all faults and return them."""
        return [each for trouble_id in list(self._known) for each in self.end(trouble_id)]


def list_faults(node: Node) -> list[Described]:
    """List this node's active link, disk and ISR faults."""
    return node.part(Troubles).listed()


def end(node: Node, *, id: str | None = None) -> list[Described]:  # noqa: A002  the argument's name in the HTTP API
    """Remove the link, disk or ISR fault with the given ID, or all of them, and return the removed faults."""
    troubles = node.part(Troubles)
    return troubles.end_all() if id is None else troubles.end(id)
