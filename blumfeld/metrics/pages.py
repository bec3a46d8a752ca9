"""The content of the metrics port: the node's own metrics and, on one broker, the cluster-wide metrics."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from typing import TYPE_CHECKING

from blumfeld.broker.context import Broker
from blumfeld.metrics.cluster import ClusterMetrics
from blumfeld.metrics.own import OwnMetrics
from blumfeld.metrics.text import CONTENT_TYPE, in_turns

if TYPE_CHECKING:
    from blumfeld.metrics.node import Node


class Pages:
    """The renderer of one node's `/metrics` response."""

    content_type = CONTENT_TYPE

    def __init__(self, node: Node) -> None:
        self._monotonic = node.member.env.clock.monotonic
        self._own = OwnMetrics(node)
        self._cluster: ClusterMetrics | None = None
        if isinstance(node.member, Broker):
            assert node.inter_broker is not None
            self._cluster = ClusterMetrics(node.member, node.inter_broker)

    async def metrics(self) -> AsyncGenerator[bytes, None]:
        """Yield the response body in chunks."""
        cluster = self._cluster if self._cluster is not None and self._cluster.are_told_here else None
        gathered = None if cluster is None else await cluster.gather()
        async for piece in in_turns(self._own.texts(), self._monotonic):
            yield piece
        if cluster is not None and gathered is not None:
            async for piece in in_turns(cluster.texts(gathered), self._monotonic):
                yield piece

    def close(self) -> None:
        """Close the connections to the other brokers."""
        if self._cluster is not None:
            self._cluster.close()
