"""The `replicas` endpoint, which reports the offsets of a broker's replicas."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Any, Final, cast

from blumfeld.control.node import BadRequest

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker
    from blumfeld.control.node import Node

MAX_PARTITIONS: Final = 1_000


def list_replicas(node: Node, *, topic: str) -> list[dict[str, Any]]:
    """List this broker's replicas of a topic with their leader epochs, log end offsets and high watermarks."""
    if not node.listeners:
        raise BadRequest(f"node {node.member.node_id} is a controller-only node and has no replicas")
    partitions = cast("Broker", node.member).replicas.partitions_of(topic)
    return [
        {
            "partition": index,
            "leads": partition.is_leader,
            "epoch": partition.leader_epoch,
            "end": partition.log_end_offset,
            "high_watermark": partition.high_watermark,
        }
        for index, partition in islice(partitions.items(), MAX_PARTITIONS)
    ]
