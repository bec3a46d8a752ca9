"""The `cluster-faults` and `cluster-faults/remove` endpoints, which list and remove a node's link, disk and ISR faults.

This module only tracks these cluster faults. The code that injects a fault supplies the function that removes it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from blumfeld.control.node import Node

FaultDescription = dict[str, Any]


class ClusterFaults:
    """The active link, disk and ISR faults of one node."""

    def __init__(self, node: Node) -> None:
        self._entropy = node.member.env.entropy
        self._active: dict[str, tuple[FaultDescription, Callable[[], None]]] = {}
        node.on_stop.append(self.remove_all)

    def add(self, details: FaultDescription, undo: Callable[[], None]) -> FaultDescription:
        """Record an active fault, and return its description with a newly assigned ID.

        `undo` is called when the fault is removed.
        """
        description = {"id": self._entropy.token(4).hex(), **details}
        self._active[description["id"]] = description, undo
        return description

    def active(self) -> list[FaultDescription]:
        """Return the active faults, oldest first."""
        return [description for description, _ in self._active.values()]

    def remove(self, fault_id: str) -> list[FaultDescription]:
        """Undo the fault with the given ID, and return a list that contains its description.

        The list is empty if no active fault has that ID.
        """
        if fault_id not in self._active:
            return []
        description, undo = self._active.pop(fault_id)
        undo()
        return [description]

    def remove_all(self) -> list[FaultDescription]:
        """Remove all faults and return them."""
        return [removed for fault_id in list(self._active) for removed in self.remove(fault_id)]


def list_faults(node: Node) -> list[FaultDescription]:
    """List this node's active link, disk and ISR faults."""
    return node.component(ClusterFaults).active()


def remove(node: Node, *, id: str | None = None) -> list[FaultDescription]:  # noqa: A002  the argument's name in the HTTP API
    """Remove the link, disk or ISR fault with the given ID, or all of them, and return the removed faults."""
    faults = node.component(ClusterFaults)
    return faults.remove_all() if id is None else faults.remove(id)
