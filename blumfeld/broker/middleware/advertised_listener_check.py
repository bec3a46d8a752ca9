"""Log a warning when a client receives this broker's advertised address but never connects to it.

The broker cannot see which address a client uses, because ports may be forwarded, so it infers success from the
client's behavior. A working client opens a second connection or sends a request that only the right broker can serve. A
failing client requests metadata once and disappears, or keeps bootstrapping again.

In a cluster, a client may have moved to another broker. It is then tracked only if this broker is its coordinator, or
if it repeatedly requests topics that only this broker leads. Only listeners in `advertised.listeners` are checked.

Invariants:
- At most one warning is logged.
- While no client is tracked, only Metadata and FindCoordinator requests have any overhead.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from blumfeld.broker.metadata.advertised_addresses import Address, Addresses
from blumfeld.broker.middleware.chain import Layer, Middleware
from blumfeld.protocol.keys import ApiKey

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from blumfeld.broker.context import Broker, Context, Reply
    from blumfeld.broker.dispatch import Answer, Api, Dispatcher, Handler, Peer, Start, Started
    from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest, FindCoordinatorResponse
    from blumfeld.protocol.messages.metadata import MetadataRequest
    from blumfeld.protocol.primitives import Buffer

_log = logging.getLogger("blumfeld.broker")

PATIENCE_S: Final = 10.0
MOST_CLIENTS: Final = 1000
OUR_COMMANDS: Final = b"blumfeld"
"""The client ID prefix of Blumfeld's own commands, which report unreachable addresses themselves."""
ANYBODY_ANSWERS: Final = frozenset(
    {ApiKey.API_VERSIONS, ApiKey.METADATA, ApiKey.FIND_COORDINATOR, ApiKey.INIT_PRODUCER_ID}
)
"""The APIs that a client sends to its bootstrap broker before it connects to the right one."""
AGAIN_AND_AGAIN: Final = 3
"""The number of metadata requests within the timeout that indicates a client cannot reach the leader."""
MOST_TOPICS: Final = 10
_CLIENT_ID_AT: Final = 10


class _Sent(NamedTuple):
    """A client that was given the advertised address, with its connections and discovery requests since then."""

    client_host: str
    dialled: tuple[str, int]
    to: Address
    connections: set[int]
    questions: list[ApiKey]


class LostClients(Middleware):
    """Detects the clients of one dispatcher that never connect to the advertised address."""

    def __init__(self, broker: Broker, dispatcher: Dispatcher) -> None:
        self._broker = broker
        self._dispatcher = dispatcher
        self._is_watching = False
        self._waited_for: dict[bytes, _Sent] = {}
        self._get_on: set[bytes] = set()
        self._telling: asyncio.Task[None] | None = None

    def wrap_start(self, api: Api, start: Start) -> Start:
        if not self._is_watching:
            return start

        def watch(peer: Peer, frame: bytearray, version: int, waited_s: float) -> list[Buffer] | Started | None:
            self._see(peer, frame)
            return start(peer, frame, version, waited_s)

        return watch

    def wrap_handler(self, key: ApiKey, handler: Handler) -> Handler:
        if key is ApiKey.METADATA:
            return self._noting_metadata(handler)
        return self._noting_coordinator(handler) if key is ApiKey.FIND_COORDINATOR else handler

    def _update_watching(self) -> None:
        """Inspect all requests only while a client is expected."""
        if self._is_watching != bool(self._waited_for):
            self._is_watching = not self._is_watching
            self._dispatcher.set_middleware(Layer.ADVERTISED_LISTENER_CHECK, self)

    def _noting_metadata(self, handle: Handler) -> Handler:
        def metadata(
            broker: Broker, context: Context, request: MetadataRequest
        ) -> Answer | Awaitable[Answer | None] | None:
            if request.topics is not None:  # a client that lists all topics may need nothing more
                self._note(context, ApiKey.METADATA, request.topics)
            return handle(broker, context, request)

        return metadata

    def _noting_coordinator(self, handle: Handler) -> Handler:
        from blumfeld.protocol.messages.find_coordinator import FindCoordinatorResponse

        def noted(context: Context, answer: FindCoordinatorResponse) -> FindCoordinatorResponse:
            found = [answer.node_id] if answer.host else [each.node_id for each in answer.coordinators]
            if self._broker.node_id in found:
                self._note(context, ApiKey.FIND_COORDINATOR)
            return answer

        async def noted_later(context: Context, answer: Awaitable[FindCoordinatorResponse]) -> FindCoordinatorResponse:
            return noted(context, await answer)

        def coordinator(
            broker: Broker, context: Context, request: FindCoordinatorRequest
        ) -> Reply[FindCoordinatorResponse]:
            answer = cast("Reply[FindCoordinatorResponse]", handle(broker, context, request))
            if isinstance(answer, FindCoordinatorResponse):
                return noted(context, answer)
            return noted_later(context, answer)

        return coordinator

    def _note(self, context: Context, question: ApiKey, topics: list[MetadataRequest.Topic] | None = None) -> None:
        """Start or continue tracking a client that looked up its coordinator or the leaders of `topics`."""
        client = context.client_id.encode()
        if self._telling is not None or client in self._get_on or client.startswith(OUR_COMMANDS):
            return
        own = Addresses(self._broker, context).of_id(self._broker.node_id)
        dialled = (context.local_host, context.local_port)
        if own is None or own[1:3] == dialled or not (self._is_alone or topics is None or self._leads_all(topics)):
            return
        if client in self._waited_for:
            self._waited_for[client].questions.append(question)
        elif len(self._waited_for) < MOST_CLIENTS:
            self._waited_for[client] = _Sent(context.client_host, dialled, own, {context.connection_id}, [question])
            self._update_watching()
            asyncio.get_running_loop().call_later(PATIENCE_S, self._wait_no_longer, client)

    @property
    def _is_alone(self) -> bool:
        return len(self._broker.image.cluster.brokers) == 1

    def _leads_all(self, topics: list[MetadataRequest.Topic]) -> bool:
        """Return whether this broker leads every partition of these topics."""
        if len(topics) > MOST_TOPICS:
            return False
        found = [self._broker.image.topics.get(topic.name or "") for topic in topics]
        return {p.leader for topic in found if topic for p in topic.partitions.values()} == {self._broker.node_id}

    def _has_come(self, sent: _Sent) -> bool:
        """Return whether a client probably connected. Exactly two connections mean a bootstrap and a success."""
        if self._is_alone or len(sent.connections) == 2:
            return len(sent.connections) == 2
        if ApiKey.FIND_COORDINATOR in sent.questions and len(sent.connections) == 1:
            return False
        return len(sent.questions) < AGAIN_AND_AGAIN  # with few requests, it may have moved to another broker

    def _see(self, peer: Peer, frame: bytearray) -> None:
        """Inspect a request, and stop tracking its client if the request shows that it reached this broker."""
        size = int.from_bytes(frame[_CLIENT_ID_AT - 2 : _CLIENT_ID_AT], "big", signed=True)
        client = bytes(frame[_CLIENT_ID_AT : _CLIENT_ID_AT + size])
        sent = self._waited_for.get(client)
        if sent is not None:
            sent.connections.add(peer.connection_id)
            key = int.from_bytes(frame[:2], "big")
            # Only the coordinator serves InitProducerId for a transactional producer.
            is_coordinated = key == ApiKey.INIT_PRODUCER_ID and ApiKey.FIND_COORDINATOR in sent.questions
            if key not in ANYBODY_ANSWERS or is_coordinated:
                del self._waited_for[client]
                self._gets_on(client)

    def _gets_on(self, client: bytes) -> None:
        if len(self._get_on) >= MOST_CLIENTS:
            self._get_on.clear()
        self._get_on.add(client)

    def _wait_no_longer(self, client: bytes) -> None:
        sent = self._waited_for.pop(client, None)
        self._update_watching()
        if sent is not None and self._has_come(sent):
            self._gets_on(client)
        elif sent is not None and self._telling is None:
            self._telling = asyncio.ensure_future(self._tell(client, sent))

    async def _tell(self, client: bytes, sent: _Sent) -> None:
        host, port = sent.to.host, sent.to.port
        try:
            addresses = await self._broker.env.network.names.addresses(host)
        except (OSError, ValueError):
            addresses = []
        if sent.dialled in [(address, port) for address in addresses]:
            self._gets_on(client)  # the advertised name resolves to the address that it already uses
            self._telling = None
            return
        _log.warning(
            "Client %r at %s was given the advertised address %s:%d but has not connected to it. If the "
            "client cannot connect, set advertised.listeners to an address that it can reach",
            client.decode(),
            sent.client_host,
            host,
            port,
        )
