"""Detects dead broker processes by probing a broker's listener when its heartbeat connection closes.

A closed connection alone proves nothing. A refused connection does, because it shows that the host is up and no process
is listening. The address must lead to the broker, though: `localhost` leads to the controller's own host.

Invariant: every probe task is cancelled when the controller resigns.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from blumfeld.config.listeners import is_loopback

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.cluster import BrokerRegistration, Endpoint
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.env.environment import Env

_log = logging.getLogger("blumfeld.cluster.controller.watch")


PROBE_DELAYS_S: Final = (0.0, 0.05, 0.1, 0.25, 0.5)
"""The delay before each probe. A process that is being killed may still accept a few connections."""


class LivenessProbe:
    """Tracks the brokers' heartbeat connections and probes brokers whose connection has closed.

    Args:
        env: Provides the network.
        image: Returns the current metadata image.
        inter_broker_listener: The name of the inter-broker listener, if this node is also a broker.
        is_on_loopback: Whether the controller advertises only loopback addresses, so that all brokers share its host.
        disconnected: Called with the broker ID when a broker's last heartbeat connection closes.
        unreachable: Called with the broker ID when a broker's listener refuses a connection.
    """

    def __init__(
        self,
        env: Env,
        image: Callable[[], MetadataImage],
        *,
        inter_broker_listener: str | None,
        is_on_loopback: bool,
        disconnected: Callable[[int], None],
        unreachable: Callable[[int], None],
    ) -> None:
        self._env = env
        self._image = image
        self._inter_broker_listener = inter_broker_listener
        self._is_on_loopback = is_on_loopback
        self._disconnected = disconnected
        self._unreachable = unreachable
        self._connections: dict[int, int] = {}
        self._client_hosts: dict[int, str] = {}
        """The IP address from which each broker's latest heartbeat came."""
        self._probes: dict[int, asyncio.Task[None]] = {}

    def on_heartbeat(self, broker_id: int, connection_id: int, client_host: str) -> None:
        """Record that the connection carries the broker's heartbeats."""
        self._connections[connection_id] = broker_id
        self._client_hosts[broker_id] = client_host

    def on_connection_lost(self, connection_id: int) -> None:
        """Check whether a broker is still running after a connection that carried its heartbeats has closed.

        Do nothing if the connection carried no heartbeats, or if the broker has another open heartbeat connection.
        """
        broker_id = self._connections.pop(connection_id, None)
        if broker_id is not None and broker_id not in self._connections.values():
            self._disconnected(broker_id)
            self.probe(broker_id)

    def probe(self, broker_id: int) -> None:
        """Start testing whether the broker accepts connections.

        Do nothing if such a probe is already running for the broker.
        """
        if broker_id not in self._probes:
            task = asyncio.get_running_loop().create_task(self._probe(broker_id))
            self._probes[broker_id] = task
            task.add_done_callback(lambda _: self._probes.pop(broker_id, None))

    def reset(self) -> None:
        """Clear the tracked connections and cancel all probes."""
        self._connections.clear()
        self._client_hosts.clear()
        for task in list(self._probes.values()):
            task.cancel()

    async def stop(self) -> None:
        self.reset()
        if self._probes:
            await asyncio.wait(list(self._probes.values()))

    def _endpoint_of(self, broker: BrokerRegistration) -> Endpoint | None:
        """Return a listener whose address leads from this host to the broker, or None if there is none."""
        if self._inter_broker_listener is not None:
            return broker.listeners.get(self._inter_broker_listener)
        for endpoint in broker.listeners.values():
            if not is_loopback(endpoint.host) or self._is_on_this_host(broker.id):
                return endpoint
        return None

    def _is_on_this_host(self, broker_id: int) -> bool:
        if self._is_on_loopback:
            return True
        address = self._client_hosts.get(broker_id, "")
        return bool(address) and self._env.network.names.is_local_address(address)

    async def _probe(self, broker_id: int) -> None:
        from blumfeld.rpc.node_client import Refused, probe  # A single node never needs this import.

        for delay_s in PROBE_DELAYS_S:
            await asyncio.sleep(delay_s)
            broker = self._image().cluster.brokers.get(broker_id)
            if broker is None or broker_id in self._connections.values():
                return
            endpoint = self._endpoint_of(broker)
            if endpoint is None:
                return
            if isinstance(await probe(self._env, endpoint.host, endpoint.port), Refused):
                self._unreachable(broker_id)
                return
