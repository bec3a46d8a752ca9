"""A pool with one connection per node, for brokers, controllers and the client.

Invariant: every connection that the pool returns uses the node's current address.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Generic, TypeAlias, TypeVar

from blumfeld.rpc.node_client import NodeClient
from blumfeld.security.client_security import PLAINTEXT_SECURITY

if TYPE_CHECKING:
    from blumfeld.env.environment import Env
    from blumfeld.protocol.schema import R, Request
    from blumfeld.security.client_security import ClientSecurityProvider

Address: TypeAlias = tuple[str, int]
Key = TypeVar("Key", bound=Hashable)


class ConnectionPool(Generic[Key]):
    """A pool with one connection per node, created on first use and replaced if the node's address changes.

    Args:
        resolve: Returns the current host and port of a node, or None if the node is unavailable.
        create: Creates a connection to a host and port.
    """

    def __init__(self, resolve: Callable[[Key], Address | None], create: Callable[[str, int], NodeClient]) -> None:
        self._resolve = resolve
        self._create = create
        self._connections: dict[Key, NodeClient] = {}

    def __iter__(self) -> Iterator[NodeClient]:
        return iter(self._connections.values())

    def get(self, node: Key) -> NodeClient | None:
        """Return the connection to a node's current address, or None if the node is unavailable."""
        address = self._resolve(node)
        if address is None:
            return None
        connection = self._connections.get(node)
        if connection is None or (connection.host, connection.port) != address:
            if connection is not None:
                connection.close()
            connection = self._connections[node] = self._create(*address)
        return connection

    def close_stale(self) -> None:
        """Close the connections to nodes that are unavailable or have a new address, failing the requests in flight."""
        for node, connection in list(self._connections.items()):
            if self._resolve(node) != (connection.host, connection.port):
                del self._connections[node]
                connection.close()

    def close(self) -> None:
        """Close all connections. Requests in flight fail, and a later request reconnects."""
        for connection in list(self):
            connection.close()


class AddressPool(ConnectionPool[Address]):
    """A pool whose nodes are identified by host and port, as in the Raft quorum."""

    def __init__(self, env: Env, *, client_id: str = "", access: ClientSecurityProvider = PLAINTEXT_SECURITY) -> None:
        super().__init__(lambda address: address, partial(NodeClient, env, client_id=client_id, access=access))

    async def send(self, host: str, port: int, request: Request[R], *, timeout_ms: float) -> R:
        """Send a request to an address and return the response. Raises NodeConnectionError or ProtocolError."""
        connection = self.get((host, port))
        assert connection is not None
        return await connection.send(request, timeout_ms=timeout_ms)
