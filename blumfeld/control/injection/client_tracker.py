"""Track what each client connection does: what it fetches, and which group members and transactions it owns.

The request log calls the tracker for every request, so tracking starts together with request logging.

A connection *owns* a group member or a transactional ID once it has sent a request for it. The owner has *departed* if
all its connections are closed, and the client closed the last one without a reason to reconnect. A connection that the
broker closed, or that the client closed during a fault, says nothing about the client.

A fetch position is valid if the response has no error for the partition. A fetch that waits for records is valid too,
because the broker responds to an error at once.

Invariant: every table has a bound. A dropped entry makes an answer unknown, and never makes a client look departed.
The same holds for a request that could not be observed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple, TypeAlias, TypeVar

from blumfeld.broker.fetch.fetch_session_cache import FIRST_EPOCH
from blumfeld.broker.request_types import OrderedResponse
from blumfeld.control.injection.connection_activity import FetchPosition
from blumfeld.control.injection.fault import is_internal_client
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.list_offsets import LATEST

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.broker.middleware.observer_guard import ObserverGuard
    from blumfeld.broker.request_types import ClientInformation
    from blumfeld.control.injection.connection_activity import ConnectionActivity

K = TypeVar("K")
V = TypeVar("V")
Observer: TypeAlias = Callable[[Any], None]
"""A function that takes the response to one request."""
Owned: TypeAlias = tuple[str, str] | str
"""A group ID with a member ID, or a transactional ID."""
Presence: TypeAlias = Literal["connected", "departed", "unknown"]

MAX_OWNED: Final = 5_000
MAX_POSITIONS: Final = 2_000
"""The maximum number of fetch positions of one connection."""
MAX_PARTITIONS: Final = 5_000
MAX_CLIENTS: Final = 20
"""The maximum number of client IDs that are remembered for one partition or group."""
_MEMBER_APIS: Final = frozenset(
    {
        *(ApiKey.JOIN_GROUP, ApiKey.SYNC_GROUP, ApiKey.HEARTBEAT, ApiKey.OFFSET_COMMIT),
        *(ApiKey.CONSUMER_GROUP_HEARTBEAT, ApiKey.SHARE_GROUP_HEARTBEAT, ApiKey.STREAMS_GROUP_HEARTBEAT),
    }
)
_TRANSACTION_APIS: Final = frozenset(
    {
        *(ApiKey.INIT_PRODUCER_ID, ApiKey.PRODUCE, ApiKey.END_TXN),
        *(ApiKey.ADD_PARTITIONS_TO_TXN, ApiKey.ADD_OFFSETS_TO_TXN, ApiKey.TXN_OFFSET_COMMIT),
    }
)


class Owner(NamedTuple):
    """A connection that has sent a request for a group member or a transactional ID."""

    client: ClientInformation
    activity: ConnectionActivity

    @property
    def presence(self) -> Presence:
        """What this connection says about its client."""
        if not self.client.closed_by:
            return "connected"
        may_reconnect = self.activity.is_delayed or self.activity.has_reconnect_error
        return "departed" if self.client.closed_by == "client" and not may_reconnect else "unknown"


@dataclass(slots=True)
class Reads:
    """What the connections of one client ID have read from one partition. An offset is -1 until it is known."""

    first_offset: int = -1
    """The lowest offset of a fetch that returned records."""
    end_offset: int = -1
    """The high watermark of the last fetch that returned records. The client has received no record from there on."""
    fetched_s: float | None = None
    """The monotonic time at which a connection last received records that were new to it."""
    latest_offset: int = -1
    """The end offset that the client last asked for with ListOffsets."""
    skipped: tuple[int, int] | None = None
    """The range of offsets that the client last passed over by starting at `latest_offset`."""


class ClientTracker:
    """The fetch positions, reads and owners that one broker has seen."""

    def __init__(self, broker: Broker, guard: ObserverGuard) -> None:
        self._broker = broker
        self._guard = guard
        self.id = f"{broker.node_id}-{broker.env.entropy.randrange(1 << 62):x}"
        """A name that differs after a restart, when connection IDs start again."""
        self.has_clients = False
        """Whether a client other than Blumfeld's own has sent a request."""
        self.untracked = {(p.topic_id, p.index): end for p in broker.replicas.all() if (end := p.log.log_end_offset)}
        """The end offsets when tracking started. A client may have read the earlier records."""
        self.reads: dict[tuple[bytes, int], dict[str, Reads]] = {}
        """The reads by topic ID and partition index, and then by client ID."""
        self.group_clients: dict[str, dict[str, None]] = {}
        """The client IDs that have joined each group, or have committed or asked for its offsets."""
        self._owners: dict[Owned, list[Owner]] = {}
        """The connections of each owner, with the most recently used one last."""

    def on_request(
        self, context: Context, request: Any, activity: ConnectionActivity, response: Any
    ) -> Observer | None:
        """Record a request whose handling has started. Return the function that needs its response, if any."""
        key = request.KEY
        is_application = not is_internal_client(context.client_id)
        self.has_clients |= is_application
        activity.is_delayed = isinstance(response, OrderedResponse)
        if key in _TRANSACTION_APIS:
            name = "v3_and_below_transactional_id" if key is ApiKey.ADD_PARTITIONS_TO_TXN else "transactional_id"
            if transactional_id := getattr(request, name):
                activity.transaction = transactional_id
                self._own(transactional_id, Owner(context.peer.client_information, activity))
        elif key in _MEMBER_APIS:
            return self._on_member_request(context, request, Owner(context.peer.client_information, activity))
        elif is_application and key is ApiKey.FETCH:
            activity.fetches += 1
            observe = partial(self._on_fetch, context.client_id, request, activity)
            if isinstance(response, Awaitable) and not activity.is_delayed:
                observe(None)
            return observe
        elif is_application and key is ApiKey.SHARE_FETCH:
            _on_share_fetch(request, activity)
            return partial(self._on_share_records, activity)
        elif is_application and key is ApiKey.OFFSET_FETCH:  # a consumer that uses assign() joins no group
            for group in request.groups or [request]:
                self._add_to_group(group.group_id, context.client_id)
        elif is_application and key is ApiKey.LIST_OFFSETS:
            return partial(self._on_list_offsets, context.client_id, request)
        return None

    # Owners.

    def presence(self, owned: Owned) -> Presence | None:
        """Return the presence of the owner of a member or transactional ID, or None if no request has named it."""
        found = [owner.presence for owner in self._owners.get(owned, ())]
        if "connected" in found:
            return "connected"
        if self._guard.failures:  # the request that was missed may have come from a new connection of this owner
            return "unknown"
        return found[-1] if found else None

    def _own(self, owned: Owned, owner: Owner) -> None:
        others = [other for other in self._owners.get(owned, ()) if other.client is not owner.client]
        _put(self._owners, owned, [*(other for other in others if not other.client.closed_by), owner], MAX_OWNED)

    def _on_member_request(self, context: Context, request: Any, owner: Owner) -> Observer | None:
        group_id = request.group_id
        self._add_to_group(group_id, context.client_id)

        def own_member(message: Any) -> None:
            if member_id := getattr(message, "member_id", None):
                self._own((group_id, member_id), owner)

        own_member(request)
        return None if request.member_id else own_member  # a new member gets its ID in the response

    def _add_to_group(self, group_id: str, client_id: str) -> None:
        clients = _put(self.group_clients, group_id, self.group_clients.get(group_id, {}), MAX_OWNED)
        _put(clients, client_id, None, MAX_CLIENTS)

    # Fetches.

    def _on_fetch(self, client_id: str, request: Any, activity: ConnectionActivity, response: Any) -> None:
        """Record the positions of a fetch. `response` is None if the fetch is waiting for records."""
        if response is not None and response.error_code:
            return
        results = {
            (self._topic_id(topic.topic, topic.topic_id), result.partition_index): result
            for topic in (() if response is None else response.responses)
            for result in topic.partitions
        }
        for partition, offset in self._fetch_offsets(request):
            result = results.get(partition)
            if result is not None and result.error_code:
                activity.positions.pop(partition, None)
                continue
            reads = self._reads(partition, client_id)
            if offset == reads.latest_offset > reads.end_offset:
                reads.skipped = max(reads.end_offset, 0), offset
            served_offset = activity.positions.get(partition, FetchPosition(0)).served_offset
            if result is not None and result.records is not None and len(result.records):
                reads.first_offset = offset if reads.first_offset < 0 else min(offset, reads.first_offset)
                reads.end_offset = result.high_watermark
                self._on_records(activity, partition[0])
                if offset > served_offset:
                    served_offset, reads.fetched_s = offset, self._broker.env.clock.monotonic()
            _put(activity.positions, partition, FetchPosition(activity.fetches, served_offset), MAX_POSITIONS)

    def _on_share_records(self, activity: ConnectionActivity, response: Any) -> None:
        for topic in response.responses:
            if any(result.acquired_records for result in topic.partitions):
                self._on_records(activity, topic.topic_id)

    def _on_records(self, activity: ConnectionActivity, topic_id: bytes) -> None:
        if topic_id not in activity.first_records_s:
            _put(activity.first_records_s, topic_id, self._broker.env.clock.monotonic(), MAX_POSITIONS)

    def _fetch_offsets(self, request: Any) -> Iterator[tuple[tuple[bytes, int], int]]:
        """Yield the partitions of a fetch with their offsets, including those that only its session has."""
        if request.session_epoch > FIRST_EPOCH:
            for entry in self._broker.fetch_sessions.entries(request.session_id):
                yield (self._topic_id(entry.topic, entry.topic_id), entry.index), entry.offset
            return
        for topic in request.topics:
            for item in topic.partitions:
                yield (self._topic_id(topic.topic, topic.topic_id), item.partition), item.fetch_offset

    def _on_list_offsets(self, client_id: str, request: Any, response: Any) -> None:
        asked = {(t.name, p.partition_index): p.timestamp for t in request.topics for p in t.partitions}
        for topic in response.topics:
            for result in topic.partitions:
                if not result.error_code and asked.get((topic.name, result.partition_index)) == LATEST:
                    partition = self._topic_id(topic.name, b""), result.partition_index
                    self._reads(partition, client_id).latest_offset = result.offset

    def _reads(self, partition: tuple[bytes, int], client_id: str) -> Reads:
        clients = _put(self.reads, partition, self.reads.get(partition, {}), MAX_PARTITIONS)
        return _put(clients, client_id, clients.get(client_id) or Reads(), MAX_CLIENTS)

    def _topic_id(self, name: str, topic_id: bytes) -> bytes:
        topic = self._broker.image.topics.get(name) if name else None
        return topic_id if topic is None else topic.id


def _on_share_fetch(request: Any, activity: ConnectionActivity) -> None:
    """Record the partitions of a share session. Whether they have a position is checked when they are listed."""
    activity.fetches += 1
    if request.share_session_epoch <= FIRST_EPOCH:
        activity.positions.clear()
    for topic in request.topics:
        for item in topic.partitions:
            position = FetchPosition(activity.fetches, share_group=request.group_id or "")
            _put(activity.positions, (topic.topic_id, item.partition_index), position, MAX_POSITIONS)
    for topic in request.forgotten_topics_data:
        for index in topic.partitions:
            activity.positions.pop((topic.topic_id, index), None)


def _put(table: dict[K, V], key: K, value: V, limit: int) -> V:
    """Store a value as the newest entry, drop the oldest entry if the table is too large, and return the value."""
    table.pop(key, None)
    table[key] = value
    if len(table) > limit:
        del table[next(iter(table))]
    return value
