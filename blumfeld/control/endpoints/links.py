"""The `links/cut` and `links/delay` endpoints, which inject faults into the connections that this node opens.

Requests from another node arrive on connections that the other node opened. To affect both directions, call the
endpoint on both nodes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.control.endpoints.cluster_faults import ClusterFaults, FaultDescription
from blumfeld.control.endpoints.faults import MAX_DELAY_S
from blumfeld.control.injection.network_faults import LinkFault, NetworkFaults
from blumfeld.control.node import BadRequest

if TYPE_CHECKING:
    from blumfeld.control.node import Node


def cut(node: Node, *, to: int | None = None, lost: str | None = None) -> FaultDescription:
    """Cut the link to one node or to all nodes. Requests and responses are held until the fault is removed."""
    if lost not in (None, "requests", "answers"):
        raise BadRequest(
            f"the `lost` argument must be 'requests' or 'answers', got {lost!r}; omit it to cut both directions"
        )
    undo = node.component(NetworkFaults).add(LinkFault(_check_peer(node, to), lost != "answers", lost != "requests"))
    return node.component(ClusterFaults).add({"trouble": "cut", "to": to, **({"lost": lost} if lost else {})}, undo)


def delay(node: Node, *, seconds: float, to: int | None = None) -> FaultDescription:
    """Delay every request from this node to one other node, or to all other nodes."""
    if not 0 < seconds <= MAX_DELAY_S:
        raise BadRequest(f"the `seconds` argument must be greater than 0 and at most {MAX_DELAY_S:g}, got {seconds!r}")
    undo = node.component(NetworkFaults).add(LinkFault(_check_peer(node, to), delay_s=seconds))
    return node.component(ClusterFaults).add({"trouble": "delay", "to": to, "seconds": seconds}, undo)


def _check_peer(node: Node, other: int | None) -> int | None:
    cluster, node_id = node.member.image.cluster, node.member.node_id
    others = sorted({*cluster.brokers, *cluster.controllers, *node.raft.voters.ids} - {node_id})
    if other is not None and other not in others:
        hint = f"the other nodes are {', '.join(map(str, others))}" if others else "the cluster has no other nodes"
        raise BadRequest(f"node {node_id} has no link to node {other}: {hint}")
    return other
