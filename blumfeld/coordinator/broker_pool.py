"""A connection pool through which coordinators send requests to other brokers, with one connection per broker.

Invariant: every request goes to the broker's address in the current metadata. Calling `brokers_changed` fails the
requests in flight to a broker that is now fenced or has a new address, so that they can be retried sooner.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.rpc.connection_pool import ConnectionPool
from blumfeld.rpc.errors import Unreachable
from blumfeld.rpc.node_client import NodeClient

if TYPE_CHECKING:
    from blumfeld.cluster.replica.follower_state import Membership
    from blumfeld.env.environment import Env
    from blumfeld.protocol.schema import R, Request


class BrokerPool:
    """Connections by broker ID, each opened on first use.

    Args:
        env: The network and clock to use.
        membership: The source of this node's ID and the other brokers' addresses.
        listener: The name of the inter-broker listener.
        purpose: A suffix for the client ID, which identifies the connection in the other broker's logs.
    """

    def __init__(self, env: Env, membership: Membership, listener: str, purpose: str) -> None:
        self._membership = membership
        self._listener = listener
        client_id = f"broker-{membership.node_id}-{purpose}"
        self._pool = ConnectionPool(
            self._address_of,
            lambda host, port: NodeClient(env, host, port, client_id=client_id, access=membership.access),
        )

    async def send(self, broker_id: int, request: Request[R], timeout_ms: float, max_version: int | None = None) -> R:
        """Send a request to a broker and return the response.

        `max_version` limits the API version. A failed request raises NodeConnectionError or ProtocolError.
        """
        connection = self._pool.get(broker_id)
        if connection is None:
            raise Unreachable(f"broker {broker_id} is unregistered, fenced or has no inter-broker listener")
        return await connection.send(request, timeout_ms=timeout_ms, max_version=max_version)

    def is_available(self, broker_id: int) -> bool:
        """Return whether a broker is registered, is unfenced and has an inter-broker listener."""
        return self._address_of(broker_id) is not None

    def brokers_changed(self) -> None:
        """Close the connections to brokers that are no longer available or whose address has changed."""
        self._pool.close_stale()

    def close(self) -> None:
        """Close all connections, which fails the requests in flight."""
        self._pool.close()

    def _address_of(self, broker_id: int) -> tuple[str, int] | None:
        broker = self._membership.cluster.brokers.get(broker_id)
        endpoint = None if broker is None or broker.fenced else broker.listeners.get(self._listener)
        return None if endpoint is None else (endpoint.host, endpoint.port)
