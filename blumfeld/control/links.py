"""The `links/cut` and `links/delay` endpoints, which inject faults into the connections that this node opens.

Requests from another node arrive on connections that the other node opened, so call the endpoint there too.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.control.faults import LONGEST_S
from blumfeld.control.node import Refused
from blumfeld.control.roads import Obstacle, Roads
from blumfeld.control.troubles import Described, Troubles

if TYPE_CHECKING:
    from blumfeld.control.node import Node


def cut(node: Node, *, to: int | None = None, lost: str | None = None) -> Described:
    """Cut the link to one node or to all nodes. Requests and responses are held until the fault is removed."""
    if lost not in (None, "requests", "answers"):
        raise Refused(f"lost must be 'requests' or 'answers', or omitted for both, got {lost!r}")
    mend = node.part(Roads).put(Obstacle(_known(node, to), lost != "answers", lost != "requests"))
    return node.part(Troubles).begin({"trouble": "cut", "to": to, **({"lost": lost} if lost else {})}, mend)


def delay(node: Node, *, seconds: float, to: int | None = None) -> Described:
    """Delay every request from this node to one other node, or to all other nodes."""
    if not 0 < seconds <= LONGEST_S:
        raise Refused(f"seconds must be greater than 0 and at most {LONGEST_S:g}, got {seconds!r}")
    mend = node.part(Roads).put(Obstacle(_known(node, to), delay_s=seconds))
    return node.part(Troubles).begin({"trouble": "delay", "to": to, "seconds": seconds}, mend)


def _known(node: Node, other: int | None) -> int | None:
    cluster, own = node.member.image.cluster, node.member.node_id
    others = sorted({*cluster.brokers, *cluster.controllers, *node.raft.voters.ids} - {own})
    if other is not None and other not in others:
        known = f"the other nodes are {', '.join(map(str, others))}" if others else "the cluster has no other nodes"
        raise Refused(f"node {own} has no link to node {other}: {known}")
    return other
