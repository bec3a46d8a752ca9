"""Log a warning when a client receives this broker's advertised address but never connects to it.

The broker cannot see which address a client uses, because ports may be forwarded, so it infers success from the
client's behavior. A working client opens a second connection or sends a request that only a partition leader or
coordinator can serve. A failing client requests metadata once and disappears, or keeps bootstrapping again.

In a multi-broker cluster, a client that disappears may simply be using another broker. In such a cluster, a client is
therefore tracked only if this broker is its coordinator, or if the client repeatedly requests topics that only this
broker leads. Only listeners in `advertised.listeners` are checked.

Invariants:
- At most one warning is logged per listener.
- Requests other than Metadata and FindCoordinator are inspected only for up to `CONNECT_TIMEOUT_S` after the tracking
  of a client starts.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from blumfeld.broker.metadata.advertised_addresses import Address, AdvertisedAddresses
from blumfeld.broker.middleware.chain import Layer, Middleware
from blumfeld.broker.middleware.observer_guard import ObserverGuard
from blumfeld.protocol.keys import ApiKey

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from blumfeld.broker.context import Broker, Context, Reply
    from blumfeld.broker.dispatch import Dispatcher
    from blumfeld.broker.request_types import AnyResponse, Api, Handler, Peer, PendingResponse, Start
    from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest, FindCoordinatorResponse
    from blumfeld.protocol.messages.metadata import MetadataRequest
    from blumfeld.protocol.primitives import Buffer

_log = logging.getLogger("blumfeld.broker")

CONNECT_TIMEOUT_S: Final = 10.0
MAX_TRACKED_CLIENTS: Final = 1000
OWN_CLIENT_ID_PREFIX: Final = b"blumfeld"
"""The client ID prefix of Blumfeld's own commands, which report unreachable addresses themselves."""
BOOTSTRAP_APIS: Final = frozenset(
    {ApiKey.API_VERSIONS, ApiKey.METADATA, ApiKey.FIND_COORDINATOR, ApiKey.INIT_PRODUCER_ID}
)
"""The APIs that a client sends to its bootstrap broker before it connects to the right one."""
REPEATED_REQUESTS: Final = 3
"""The number of metadata requests within the timeout that indicates a client cannot reach the leader."""
MAX_TOPICS: Final = 10
_CLIENT_ID_AT: Final = 10


class _TrackedClient(NamedTuple):
    """A client that received the advertised address and is expected to connect to it.

    The entry records the client's connections and its Metadata and FindCoordinator requests since tracking began.
    """

    client_host: str
    local_address: tuple[str, int]
    advertised: Address
    connections: set[int]
    requests: list[ApiKey]


class AdvertisedListenerCheck(Middleware):
    """Middleware that warns about clients that never connect to the broker's advertised address."""

    def __init__(self, broker: Broker, dispatcher: Dispatcher) -> None:
        self._broker = broker
        self._dispatcher = dispatcher
        self._guard = ObserverGuard("check of the advertised listener")
        self._is_watching = False
        self._tracked: dict[bytes, _TrackedClient] = {}
        self._connected: set[bytes] = set()
        self._warning_task: asyncio.Task[None] | None = None

    def wrap_start(self, api: Api, start: Start) -> Start:
        if not self._is_watching:
            return start

        def watch(peer: Peer, frame: bytearray, version: int, waited_s: float) -> list[Buffer] | PendingResponse | None:
            with self._guard:
                self._inspect(peer, frame)
            return start(peer, frame, version, waited_s)

        return watch

    def wrap_handler(self, key: ApiKey, handler: Handler) -> Handler:
        if key is ApiKey.METADATA:
            return self._track_metadata(handler)
        return self._track_coordinator(handler) if key is ApiKey.FIND_COORDINATOR else handler

    def _update_watching(self) -> None:
        """Switch between inspecting all requests and inspecting only Metadata and FindCoordinator requests.

        All requests are inspected only while some client is expected to connect to the advertised address.
        """
        if self._is_watching != bool(self._tracked):
            self._is_watching = not self._is_watching
            self._dispatcher.set_middleware(Layer.ADVERTISED_LISTENER_CHECK, self)

    def _track_metadata(self, handle: Handler) -> Handler:
        def metadata(
            broker: Broker, context: Context, request: MetadataRequest
        ) -> AnyResponse | Awaitable[AnyResponse | None] | None:
            if request.topics is not None:  # a client that lists all topics may need nothing more
                with self._guard:
                    self._track(context, ApiKey.METADATA, request.topics)
            return handle(broker, context, request)

        return metadata

    def _track_coordinator(self, handle: Handler) -> Handler:
        from blumfeld.protocol.messages.find_coordinator import FindCoordinatorResponse

        def track(context: Context, response: FindCoordinatorResponse) -> FindCoordinatorResponse:
            with self._guard:
                found = [response.node_id] if response.host else [entry.node_id for entry in response.coordinators]
                if self._broker.node_id in found:
                    self._track(context, ApiKey.FIND_COORDINATOR)
            return response

        async def track_async(
            context: Context, response: Awaitable[FindCoordinatorResponse]
        ) -> FindCoordinatorResponse:
            return track(context, await response)

        def coordinator(
            broker: Broker, context: Context, request: FindCoordinatorRequest
        ) -> Reply[FindCoordinatorResponse]:
            response = cast("Reply[FindCoordinatorResponse]", handle(broker, context, request))
            if isinstance(response, FindCoordinatorResponse):
                return track(context, response)
            return track_async(context, response)

        return coordinator

    def _track(self, context: Context, api_key: ApiKey, topics: list[MetadataRequest.Topic] | None = None) -> None:
        """Start or continue checking whether a client connects to this broker's advertised address.

        This is called when the client has looked up its coordinator or the leaders of `topics`.
        """
        client = context.client_id.encode()
        if self._warning_task is not None or client in self._connected or client.startswith(OWN_CLIENT_ID_PREFIX):
            return
        advertised = AdvertisedAddresses(self._broker, context).for_broker_id(self._broker.node_id)
        local_address = (context.local_host, context.local_port)
        if (
            advertised is None
            or advertised[1:3] == local_address
            or not (self._is_single_broker or topics is None or self._leads_all(topics))
        ):
            return
        if client in self._tracked:
            self._tracked[client].requests.append(api_key)
        elif len(self._tracked) < MAX_TRACKED_CLIENTS:
            self._tracked[client] = _TrackedClient(
                context.client_host, local_address, advertised, {context.connection_id}, [api_key]
            )
            self._update_watching()
            asyncio.get_running_loop().call_later(CONNECT_TIMEOUT_S, self._on_timeout, client)

    @property
    def _is_single_broker(self) -> bool:
        return len(self._broker.image.cluster.brokers) == 1

    def _leads_all(self, topics: list[MetadataRequest.Topic]) -> bool:
        """Return whether this broker leads every partition of these topics."""
        if len(topics) > MAX_TOPICS:
            return False
        found = [self._broker.image.topics.get(topic.name or "") for topic in topics]
        return {p.leader for topic in found if topic for p in topic.partitions.values()} == {self._broker.node_id}

    def _has_connected(self, tracked: _TrackedClient) -> bool:
        """Return whether the client has probably connected to the advertised address.

        If a client has exactly two connections, the check assumes that one uses the bootstrap address and the other
        uses the advertised address.
        """
        if self._is_single_broker or len(tracked.connections) == 2:
            return len(tracked.connections) == 2
        if ApiKey.FIND_COORDINATOR in tracked.requests and len(tracked.connections) == 1:
            return False
        return len(tracked.requests) < REPEATED_REQUESTS  # with few requests, it may have moved to another broker

    def _inspect(self, peer: Peer, frame: bytearray) -> None:
        """Check whether a request shows that its client has reached this broker.

        If so, stop tracking the client.
        """
        size = int.from_bytes(frame[_CLIENT_ID_AT - 2 : _CLIENT_ID_AT], "big", signed=True)
        client = bytes(frame[_CLIENT_ID_AT : _CLIENT_ID_AT + size])
        tracked = self._tracked.get(client)
        if tracked is not None:
            tracked.connections.add(peer.connection_id)
            key = int.from_bytes(frame[:2], "big")
            # Only the coordinator serves InitProducerId for a transactional producer.
            is_coordinated = key == ApiKey.INIT_PRODUCER_ID and ApiKey.FIND_COORDINATOR in tracked.requests
            if key not in BOOTSTRAP_APIS or is_coordinated:
                del self._tracked[client]
                self._mark_connected(client)

    def _mark_connected(self, client: bytes) -> None:
        if len(self._connected) >= MAX_TRACKED_CLIENTS:
            self._connected.clear()
        self._connected.add(client)

    def _on_timeout(self, client: bytes) -> None:
        tracked = self._tracked.pop(client, None)
        self._update_watching()
        if tracked is not None and self._has_connected(tracked):
            self._mark_connected(client)
        elif tracked is not None and self._warning_task is None:
            self._warning_task = asyncio.ensure_future(self._warn(client, tracked))

    async def _warn(self, client: bytes, tracked: _TrackedClient) -> None:
        host, port = tracked.advertised.host, tracked.advertised.port
        try:
            addresses = await self._broker.env.network.names.addresses(host)
        except (OSError, ValueError):
            addresses = []
        if tracked.local_address in [(address, port) for address in addresses]:
            self._mark_connected(client)  # the advertised name resolves to the address that it already uses
            self._warning_task = None
            return
        _log.warning(
            "Client %r at %s was given the advertised address %s:%d but has not connected to it. If the "
            "client cannot connect, set advertised.listeners to an address that it can reach",
            client.decode(),
            tracked.client_host,
            host,
            port,
        )
