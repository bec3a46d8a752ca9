"""Track the consumers that a test has removed from their groups, and withhold records from them until they rejoin.

A fetch names no member, and clients fetch on another connection than the one to their coordinator. A fetch is therefore
attributed to a removed member if it has the member's client ID and host, and its connection was open at the removal.
Only the records of the removed topics are withheld, and only for a limited time. The other brokers of a cluster do not
see the member rejoin, so only a single broker withholds records.

Invariant: a changed response is one that Apache Kafka sends when a partition's records do not fit into the response.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from blumfeld.broker.middleware.chain import Layer, Middleware
from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.control.injection.error_injection import name_of
from blumfeld.control.injection.fault_injector import is_fetch
from blumfeld.control.injection.pending_ids import PendingIds
from blumfeld.control.injection.stale_metadata import StaleMetadata
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.fetch import FetchResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.broker.request_types import Handler
    from blumfeld.control.node import Node
    from blumfeld.coordinator.group.member import Member

HEARTBEAT_S: Final = 1.0
"""How long records are withheld from a member whose heartbeat is overdue. A suspended client sends it on resuming."""
REJOIN_S: Final = 0.2
"""How long records are withheld from a notified member. It rejoins before its next fetch, or when it is next polled."""
RETRY_DELAY_S: Final = 0.05
"""The delay of a response whose records were withheld, because the client fetches again at once."""
MAX_TRACKED: Final = 1_000
_MEMBER_APIS: Final = (ApiKey.HEARTBEAT, ApiKey.OFFSET_COMMIT, ApiKey.JOIN_GROUP, ApiKey.CONSUMER_GROUP_HEARTBEAT)


@dataclass(slots=True)
class StaleMember:
    """A removed member that may still have fetch positions. Its client is known only in a classic group."""

    heartbeat_deadline_s: float
    connection_id: int | None = None
    client: tuple[str, str] | None = None
    """The client ID and host."""
    topics: AbstractSet[str] = frozenset()
    earlier_connections: AbstractSet[int] = frozenset()
    is_notified: bool = False
    rejoin_deadline_s: float | None = None
    """The end of the withholding, which is set when it begins."""


class StaleMembers(Middleware):
    """The middleware that follows removed members until they rejoin."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._broker = cast("Broker", node.member)
        self._flag = self._broker.groups.config.groups_reset
        self.members: dict[str, StaleMember] = {}
        self.pending_ids = PendingIds(self._broker)
        self._metadata = StaleMetadata()
        self._earlier_connections: set[int] = set()
        self._senders: dict[int, str] = {}
        """The member that each connection last spoke for. A member rejoins without its ID."""
        self._rejoined: deque[str] = deque(maxlen=MAX_TRACKED)
        assert node.set_middleware is not None, "only a broker has groups"
        node.set_middleware(Layer.EVICTIONS, self)

    @property
    def _is_single_broker(self) -> bool:
        return len(self._broker.image.cluster.brokers) <= 1

    def connections(self) -> set[int]:
        """Return the IDs of the broker's open connections."""
        return {peer.connection_id for listener in self._node.listeners for peer in listener.peers}

    def begin(self) -> None:
        """Prepare for a removal. The classic members that have not rejoined since an earlier one stay tracked."""
        self._earlier_connections = connections = self.connections()
        self.pending_ids.retain(connections)
        self._metadata.watch(connections)
        earlier = self.members if self._is_single_broker else {}
        self.members = {name: member for name, member in earlier.items() if member.connection_id in connections}
        self._note_notifications()
        self._senders = {cast("int", member.connection_id): name for name, member in self.members.items()}
        self._flag.happened = True
        self._flag.notified.clear()
        self._rejoined.clear()

    def _note_notifications(self) -> None:
        for name in self.members.keys() & self._flag.notified:
            if not (member := self.members[name]).is_notified:
                member.is_notified, member.heartbeat_deadline_s, member.rejoin_deadline_s = True, 0, None

    def add_classic(self, member: Member, topics: set[str], deadline_s: float) -> None:
        """Track a member of a classic group, which is about to be removed because of `topics`."""
        client = member.client_id, member.client_host
        stale = StaleMember(deadline_s, member.connection_id, client, topics, self._earlier_connections)
        self.members[member.member_id] = stale
        self._senders[member.connection_id] = member.member_id
        self._broker.purgatory.expire_matching(is_fetch)  # a fetch that is already waiting would get the next records

    def status(self) -> dict[str, list[str]]:
        """Return the members that can still send a heartbeat in time, those notified, and those that have rejoined."""
        reachable, now_s = {None, *self.connections()}, self._broker.env.clock.monotonic()
        return {
            "expected": [
                name
                for name, member in self.members.items()
                if now_s < member.heartbeat_deadline_s and member.connection_id in reachable
            ],
            "notified": list(self._flag.notified),
            "rejoined": list(self._rejoined),
        }

    def wrap_handler(self, key: ApiKey, handler: Handler) -> Handler:
        def fetch(broker: Broker, context: Context, request: Any) -> Any:
            suspects = self._find_senders(context) if self.members and self._is_single_broker else None
            response = handler(broker, context, request)
            return self._withhold(response, suspects) if suspects else response

        def follow(broker: Broker, context: Context, request: Any) -> Any:
            connection = context.peer.connection_id
            if key is ApiKey.JOIN_GROUP or (key is ApiKey.CONSUMER_GROUP_HEARTBEAT and request.member_epoch == 0):
                self._on_rejoin(self._senders.pop(connection, request.member_id))
            elif request.member_id and len(self._senders) < MAX_TRACKED:
                self._senders[connection] = request.member_id
            if key is ApiKey.JOIN_GROUP:
                return self.pending_ids.join(handler, broker, context, request)
            return handler(broker, context, request)

        if key is ApiKey.METADATA:
            return partial(self._metadata.metadata, handler)
        if key is ApiKey.LIST_OFFSETS:
            return partial(self._metadata.list_offsets, handler)
        return fetch if key is ApiKey.FETCH else follow if key in _MEMBER_APIS else handler

    def _on_rejoin(self, member_id: str) -> None:
        self.members.pop(member_id, None)
        if member_id:
            self._rejoined.append(member_id)

    def _find_senders(self, context: Context) -> list[StaleMember]:
        """Return the members from whose clients a fetch may come."""
        self._note_notifications()
        client, now_s = (context.client_id, f"/{context.client_host}"), self._broker.env.clock.monotonic()
        return [
            member
            for member in self.members.values()
            if member.client == client
            and context.peer.connection_id in member.earlier_connections
            and (member.rejoin_deadline_s is None or now_s < max(member.rejoin_deadline_s, member.heartbeat_deadline_s))
            and member.connection_id in self.connections()
        ]

    async def _withhold(self, pending: Any, members: list[StaleMember]) -> Any:
        response = await maybe_await(pending)
        is_changed, now_s = False, self._broker.env.clock.monotonic()
        for topic in response.responses if isinstance(response, FetchResponse) else ():
            name = topic.topic or name_of(self._broker, topic.topic_id)
            readers = [member for member in members if name in member.topics]
            for partition in topic.partitions:
                if readers and partition.records:
                    partition.records, is_changed = b"", True
                    for member in readers:
                        limit_s = REJOIN_S if member.is_notified else HEARTBEAT_S
                        member.rejoin_deadline_s = member.rejoin_deadline_s or now_s + limit_s
        if is_changed:
            await asyncio.sleep(RETRY_DELAY_S)
        return response
