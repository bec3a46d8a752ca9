"""The other brokers of the cluster, as coordinators reach them: one connection each.

Owns the links, by broker id, and where they lead to. Knows nothing of what is asked.

Invariant: every request goes to the broker's address in the current metadata. An owner that calls `brokers_changed`
also fails the requests in flight to a broker that has moved or is fenced, so that they can be retried sooner.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.rpc.connection_pool import ConnectionPool
from blumfeld.rpc.errors import Unreachable
from blumfeld.rpc.node_client import Link

if TYPE_CHECKING:
    from blumfeld.cluster.replica.follower_state import Membership
    from blumfeld.env.environment import Env
    from blumfeld.protocol.schema import Request


class OtherBrokers:
    """Links by broker id, each made when first asked for.

    Args:
        env: the network and the clock.
        membership: who we are, and where the others listen.
        listener: the name of the inter-broker listener.
        purpose: goes into the client id, for the other broker's operator.
    """

    def __init__(self, env: Env, membership: Membership, listener: str, purpose: str) -> None:
        self._membership = membership
        self._listener = listener
        client_id = f"broker-{membership.node_id}-{purpose}"
        self._pool = ConnectionPool(
            self._address_of, lambda host, port: Link(env, host, port, client_id=client_id, access=membership.access)
        )

    async def ask(self, broker_id: int, request: Request, timeout_ms: float, max_version: int | None = None) -> Any:
        """Send `request`, in `max_version` at most, and return the answer. Raises LinkError and ProtocolError."""
        link = self._pool.get(broker_id)
        if link is None:
            raise Unreachable(f"broker {broker_id} is not there")
        return await link.send(request, timeout_ms=timeout_ms, max_version=max_version)

    def is_there(self, broker_id: int) -> bool:
        """Whether it is registered, unfenced, and has a listener for brokers."""
        return self._address_of(broker_id) is not None

    def brokers_changed(self) -> None:
        """Metadata moved: give up links to brokers that went or moved."""
        self._pool.close_stale()

    def close(self) -> None:
        """Close all links; what is in flight fails."""
        self._pool.close()

    def _address_of(self, broker_id: int) -> tuple[str, int] | None:
        broker = self._membership.cluster.brokers.get(broker_id)
        endpoint = None if broker is None or broker.fenced else broker.listeners.get(self._listener)
        return None if endpoint is None else (endpoint.host, endpoint.port)
