"""The `rebalances` endpoint, which reports why a group rebalanced."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, cast

from blumfeld.control.node import BadRequest

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker
    from blumfeld.control.node import Node


def list_rebalances(node: Node, *, group: str) -> list[dict[str, Any]]:
    """List the causes of a group's recent rebalances on this coordinator, oldest first."""
    if not node.listeners:
        raise BadRequest(f"node {node.member.node_id} is a controller-only node and has no groups")
    return [cause._asdict() for cause in cast("Broker", node.member).groups.config.causes.of(group)]
