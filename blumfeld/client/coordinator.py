"""A connection to the coordinator of one group.

The coordinator is discovered on first use, and again after it moves. The connection is dedicated because brokers
respond in order, and a JoinGroup response can take a long time.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from blumfeld.client.errors import NoBroker
from blumfeld.protocol.errors import ErrorCode
from blumfeld.rpc.node_client import NodeClient, NodeConnectionError

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.schema import R, Request

COORDINATOR_MOVED_ERRORS: Final = frozenset(
    {ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.REQUEST_TIMED_OUT}
)
"""The errors after which the caller must call `invalidate`, so that the coordinator is discovered again."""


class GroupCoordinator:
    """A client for the coordinator of one group."""

    def __init__(self, cluster: ClusterClient, group_id: str) -> None:
        self._cluster = cluster
        self._group_id = group_id
        self._connection: NodeClient | None = None

    async def send(self, request: Request[R], *, timeout_ms: float | None = None, max_version: int | None = None) -> R:
        """Send a request without retrying. Raise NoBroker or RequestFailed if the coordinator is unavailable."""
        connection = self._connection
        if connection is None:
            connection = self._connection = self._cluster.connection_to(await self._cluster.coordinator(self._group_id))
        try:
            return await connection.send(request, timeout_ms=timeout_ms, max_version=max_version)
        except NodeConnectionError as error:
            if self._connection is connection:
                self.invalidate()
            raise NoBroker(f"the coordinator of group {self._group_id} did not respond: {error}") from error

    def invalidate(self) -> None:
        """Close the connection, so that the next request discovers the coordinator again."""
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()
