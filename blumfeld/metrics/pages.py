"""Build the `/metrics` response from a node's own metrics. One broker per cluster also adds cluster-wide metrics."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from typing import TYPE_CHECKING

from blumfeld.broker.context import Broker
from blumfeld.metrics.cluster import ClusterMetrics
from blumfeld.metrics.node_metrics import NodeMetrics
from blumfeld.metrics.text import CONTENT_TYPE, in_chunks

if TYPE_CHECKING:
    from blumfeld.metrics.node import Node


class Pages:
    """The renderer of one node's `/metrics` response."""

    content_type = CONTENT_TYPE

    def __init__(self, node: Node) -> None:
        self._monotonic = node.member.env.clock.monotonic
        self._node_metrics = NodeMetrics(node)
        self._cluster: ClusterMetrics | None = None
        if isinstance(node.member, Broker):
            assert node.inter_broker is not None
            self._cluster = ClusterMetrics(node.member, node.inter_broker)

    async def metrics(self) -> AsyncGenerator[bytes, None]:
        """Yield the response body in chunks."""
        cluster = self._cluster if self._cluster is not None and self._cluster.is_exporter else None
        sample = None if cluster is None else await cluster.gather()
        async for chunk in in_chunks(self._node_metrics.texts(), self._monotonic):
            yield chunk
        if cluster is not None and sample is not None:
            async for chunk in in_chunks(cluster.texts(sample), self._monotonic):
                yield chunk

    def close(self) -> None:
        """Close the connections to the other brokers."""
        if self._cluster is not None:
            self._cluster.close()
