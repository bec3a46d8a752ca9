"""Request middleware that records what clients do, as evidence for chaos reports and the audit.

The observer appends events to a bounded log and draws no conclusions; `checks/` analyses them. It is installed
only while chaos mode or an audit runs. It runs before injected faults, so an event's `error` is what the client saw. A
second layer behind the faults notes the offsets of the writes that really happened.

`events.py` describes the events.

Invariants:
- A request's partitions are listed before it is handled, because later layers remove the partitions that they reject.
- Records are decompressed and decoded only in a worker thread.
- Whatever a limit discards is counted in `dropped`, except for the records after a batch's first `SAMPLED_RECORDS`.
  So is each error of the observer itself.
"""

from __future__ import annotations

import asyncio
import re
import struct
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import count, islice
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypedDict, TypeVar, cast
from zlib import crc32

from blumfeld.broker.middleware.chain import Layer, Middleware
from blumfeld.broker.middleware.observer_guard import ObserverGuard
from blumfeld.broker.request_types import OrderedResponse
from blumfeld.concurrency.executor import ThreadPool
from blumfeld.control.evidence.events import (
    NO_RESPONSE,
    Begin,
    Closed,
    Commit,
    Committed,
    Created,
    End,
    Event,
    Latest,
    Leave,
    Log,
    Member,
    Position,
    Read,
    Setting,
    Write,
    is_own_client,
    to_json,
)
from blumfeld.control.evidence.libraries import SIGNATURE_APIS
from blumfeld.control.injection.error_injection import name_of
from blumfeld.control.injection.fault import is_internal_client
from blumfeld.control.injection.request_log import MAX_NAME_LENGTH
from blumfeld.control.node import BadRequest
from blumfeld.protocol.batch import PREFIX_SIZE, CorruptBatch, RecordBatch
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.frame import EncodedResponse
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.list_offsets import LATEST
from blumfeld.protocol.records import read_records
from blumfeld.protocol.schema import R
from blumfeld.storage.errors import SliceLost
from blumfeld.storage.segment.file_slice import FileSlice

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.broker.request_types import Handler
    from blumfeld.control.node import Node
    from blumfeld.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
    from blumfeld.protocol.messages.alter_configs import AlterConfigsRequest, AlterConfigsResponse
    from blumfeld.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
    from blumfeld.protocol.messages.end_txn import EndTxnRequest
    from blumfeld.protocol.messages.fetch import FetchRequest, FetchResponse
    from blumfeld.protocol.messages.heartbeat import HeartbeatRequest
    from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsRequest
    from blumfeld.protocol.messages.init_producer_id import InitProducerIdRequest
    from blumfeld.protocol.messages.join_group import JoinGroupRequest
    from blumfeld.protocol.messages.leave_group import LeaveGroupRequest
    from blumfeld.protocol.messages.list_offsets import ListOffsetsRequest, ListOffsetsResponse
    from blumfeld.protocol.messages.metadata import MetadataRequest
    from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest, OffsetCommitResponse
    from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchResponse
    from blumfeld.protocol.messages.produce import ProduceRequest, ProduceResponse
    from blumfeld.protocol.messages.txn_offset_commit import TxnOffsetCommitRequest
    from blumfeld.protocol.primitives import Buffer

T = TypeVar("T")
P = TypeVar("P")
_Seen: TypeAlias = R | EncodedResponse | None
OnResponse = Callable[[Any], None]
"""A function that receives a request's response, or None if the client got no response."""

MAX_EVENTS: Final = 20_000
MAX_CONNECTIONS: Final = 2_000
MAX_ITEMS: Final = 1_000
"""The maximum number of partitions, topics or members that are examined in one message or kept for one connection."""
SAMPLED_RECORDS: Final = 20
MAX_KEY_BYTES: Final = 40
MAX_SAMPLING_BYTES: Final = 32 << 20
"""The limit on the batches that wait for the worker thread, and on the decompressed size of one batch."""
MAX_SCANNED_BATCHES: Final = 500
"""The number of fetched batches that are scanned for their end offset. Larger reads report the high watermark."""
_BATCH_HEADER: Final = struct.Struct(">qi11xi")
"""A batch's base offset, length and last offset delta."""
_GROUP_RESOURCE: Final = 32


class _Identity(TypedDict):
    connection: str
    client_id: str
    software: str
    version: str
    own: bool


class _Common(_Identity):
    at_ms: int
    sequence: int


@dataclass(slots=True)
class _Connection:
    identity: _Identity
    positions: dict[tuple[str, int], int] = field(default_factory=dict)
    """The latest fetch offset of each partition, which an incremental fetch does not repeat."""
    member: tuple[str, str] | None = None


@dataclass(slots=True)
class _Exchange:
    """One request and the attributes that all its events share."""

    context: Context
    connection: _Connection
    common: _Common


class _WrittenOffsets(Middleware):
    """The layer behind injected faults, which sees a Produce response before a fault replaces or discards it."""

    def __init__(self, guard: ObserverGuard) -> None:
        self._guard = guard
        self.listeners: dict[int, OnResponse] = {}
        """The receiver of each running request's response, by the `id` of the request's context."""

    def wrap_handler(self, key: ApiKey, handler: Handler) -> Handler:
        def handle(broker: Broker, context: Context, request: Any) -> Any:
            return _call(partial(handler, broker, context, request), self.listeners.get(id(context)), self._guard)

        return handle if key is ApiKey.PRODUCE else handler


def _call(handle: Callable[[], Any], on_response: OnResponse | None, guard: ObserverGuard) -> Any:
    """Run a handler and return its result. Call `on_response` once, however the request ends."""
    if on_response is None:
        return handle()

    def observe(response: object) -> None:
        with guard:
            on_response(response)

    try:
        result = handle()
    except Exception:
        observe(None)
        raise
    if not isinstance(result, Awaitable):
        observe(result)
        return result
    future = asyncio.ensure_future(result.response if isinstance(result, OrderedResponse) else result)
    future.add_done_callback(lambda _: observe(None if future.cancelled() or future.exception() else future.result()))
    return OrderedResponse(future) if isinstance(result, OrderedResponse) else future


class Observer(Middleware):
    """The log of one broker's client behaviour."""

    def __init__(self, node: Node) -> None:
        if node.set_middleware is None:
            raise BadRequest(f"node {node.member.node_id} is a controller-only node and has no clients")
        self._node, self._set_middleware = node, node.set_middleware
        self._broker = cast("Broker", node.member)
        self._thread = ThreadPool(node.member.env.threads, "observer")
        self._id = f"{node.member.node_id}-{node.member.env.entropy.uuid().hex()}"
        self._events: deque[Event] = deque(maxlen=MAX_EVENTS)
        self._count = self._skipped = self._sampling_bytes = 0
        self._sequence = count()
        self._connections: dict[tuple[str, int], _Connection] = {}
        self._guard = ObserverGuard("evidence log")
        self._written = _WrittenOffsets(self._guard)
        self._starts: dict[str, tuple[int, int]] = {}
        self._api_versions: dict[tuple[str, str, int], None] = {}
        """Outlives the log, because a client that stays connected rarely repeats its Metadata request."""

    @property
    def _missed(self) -> int:
        return self._skipped + self._guard.failures

    def start(self, user: str) -> None:
        """Start observing on behalf of `user`, whose reads begin at this point unless they pass a cursor."""
        self._starts[user] = self._count, self._missed
        self._set_middleware(Layer.OBSERVER, self)
        self._set_middleware(Layer.WRITTEN_OFFSETS, self._written)

    def stop(self, user: str) -> None:
        """Stop observing on behalf of `user`. The last user's stop removes the middleware and frees the log."""
        self._starts.pop(user, None)
        if not self._starts:
            self._set_middleware(Layer.OBSERVER, None)
            self._set_middleware(Layer.WRITTEN_OFFSETS, None)
            self._events.clear()
            self._connections.clear()

    def is_used_by(self, user: str) -> bool:
        """Return whether the observer was started on behalf of `user`."""
        return user in self._starts

    def read(self, user: str, cursor: Sequence[int] | None = None) -> Awaitable[Log]:
        """Return the events since `user` started, or since the `cursor` of an earlier result."""
        self._record_closed_connections()
        first, missed = cursor or self._starts[user]
        wanted = max(self._count - first, 0)
        events = list(islice(reversed(self._events), wanted))[::-1]
        result: Log = {
            "log": self._id,
            "cluster_id": self._broker.cluster_id,
            "cursor": [self._count, self._missed],
            "dropped": wanted - len(events) + self._missed - missed,
            "topics": list(islice(self._broker.image.topics.ids, MAX_ITEMS)),
            "events": [],
            "api_versions": list(self._api_versions),
        }

        def serialize() -> Log:
            result["events"] = [to_json(event) for event in events]
            return result

        return self._thread.do(serialize)  # runs after the sampling of these events' batches

    def wrap_handler(self, key: ApiKey, handler: Handler) -> Handler:
        observe = _OBSERVED.get(key)
        if observe is None:
            return handler

        def handle(broker: Broker, context: Context, request: Any) -> Any:
            on_response = None
            with self._guard:
                if (exchange := self._begin(context)) is not None:
                    if key.name in SIGNATURE_APIS and not (exchange.common["software"] or exchange.common["own"]):
                        self._note_versions(exchange.common["client_id"], key, context)
                    on_response = observe(self, exchange, request)
            return _call(partial(handler, broker, context, request), on_response, self._guard)

        return handle

    # --- The log ---

    def _begin(self, context: Context) -> _Exchange | None:
        """Return the exchange of a client's request, or None for a request from another node."""
        key = context.listener, context.connection_id
        connection = self._connections.pop(key, None)
        if connection is None:
            is_own = is_own_client(context.client_id)
            if not is_own and is_internal_client(context.client_id):
                return None
            if len(self._connections) >= MAX_CONNECTIONS:
                self._record_closed_connections()
            if len(self._connections) >= MAX_CONNECTIONS:
                for oldest in list(islice(self._connections, MAX_CONNECTIONS // 10)):
                    del self._connections[oldest]
                    self._skipped += 1
            information = context.peer.client_information
            connection = _Connection(
                {
                    "connection": f"{self._id}/{key[0]}/{key[1]}",
                    "client_id": context.client_id[:MAX_NAME_LENGTH],
                    "software": information.software,
                    "version": information.version,
                    "own": is_own,
                }
            )
        self._connections[key] = connection
        return _Exchange(context, connection, self._common(connection))

    def _note_versions(self, client_id: str, key: ApiKey, context: Context) -> None:
        first = context.peer.client_information.request_version
        for api, version in (ApiKey.API_VERSIONS, first), (key, context.api_version):
            if version >= 0:
                self._api_versions[client_id, api.name, version] = None
        if len(self._api_versions) > MAX_ITEMS:  # a part of a client's versions could match the wrong library
            oldest = next(iter(self._api_versions))[0]
            self._api_versions = {entry: None for entry in self._api_versions if entry[0] != oldest}

    def _common(self, connection: _Connection) -> _Common:
        return {**connection.identity, "at_ms": self._broker.env.clock.time_ms(), "sequence": next(self._sequence)}

    def _add(self, event: Event) -> None:
        if self._starts:
            self._events.append(event)
            self._count += 1

    def _record_closed_connections(self) -> None:
        peers = (peer for listener in self._node.listeners for peer in listener.peers)
        for key in sorted(self._connections.keys() - {(peer.listener, peer.connection_id) for peer in peers}):
            self._add(Closed(**self._common(self._connections.pop(key))))

    def _limited(self, items: Iterable[T]) -> list[T]:
        found = list(islice(items, MAX_ITEMS + 1))
        self._skipped += len(found) > MAX_ITEMS
        return found[:MAX_ITEMS]

    def _partitions(self, topics: Iterable[T], partitions_of: Callable[[T], Iterable[P]]) -> list[tuple[str, P]]:
        """Return the topic name and the struct of each partition in a message."""

        def entries() -> Iterator[tuple[str, P]]:
            for topic in self._limited(topics):
                name = getattr(topic, "name", None) or getattr(topic, "topic", None)
                name = (name or name_of(self._broker, getattr(topic, "topic_id", b"")) or "")[:MAX_NAME_LENGTH]
                yield from ((name, partition) for partition in partitions_of(topic))

        return self._limited(entries())

    def _array(self, response: _Seen[R], array_of: Callable[[R], Sequence[T]]) -> Sequence[T]:
        """Return an array of a response. It is empty if there is no response, or if a large one is already encoded."""
        self._skipped += isinstance(response, EncodedResponse)
        return () if response is None or isinstance(response, EncodedResponse) else array_of(response)

    # --- Producers ---

    def _produce(self, exchange: _Exchange, request: ProduceRequest) -> OnResponse:
        sent = self._partitions(request.topic_data, lambda t: t.partition_data)
        offsets: dict[tuple[str, int], int] = {}

        def results(response: _Seen[ProduceResponse]) -> dict[tuple[str, int], ProduceResponse.Topic.Partition]:
            topics = self._array(response, lambda r: r.responses)
            found = self._partitions(topics, lambda t: t.partition_responses)
            return {(topic, result.index): result for topic, result in found}

        def on_response(response: _Seen[ProduceResponse]) -> None:
            del self._written.listeners[id(exchange.context)]
            answered = results(response)
            for topic, data in sent:
                found = self._broker.image.topics.get(topic)
                try:
                    batch = RecordBatch(data.records or b"")
                except CorruptBatch:
                    continue
                event = Write(
                    **exchange.common,
                    error=_error(answered.get((topic, data.index))) if request.acks else "",
                    topic=topic,
                    partition=data.index,
                    topic_id=found.id.hex() if found else "",
                    partition_count=len(found.partitions) if found else 0,
                    offset=offsets.get((topic, data.index), -1),
                    count=batch.record_count,
                    acks=request.acks,
                    idempotent=batch.has_producer_id,
                    transactional_id=(request.transactional_id or "")[:MAX_NAME_LENGTH],
                )
                self._add(event)
                if not event.own:
                    self._sample_later(event, batch)

        self._written.listeners[id(exchange.context)] = lambda response: offsets.update(
            {partition: result.base_offset for partition, result in results(response).items()}
        )
        return on_response

    def _sample_later(self, event: Write, batch: RecordBatch) -> None:
        size = batch.length + 1024  # the queue's own memory, which limits the number of small batches
        if self._sampling_bytes + size > MAX_SAMPLING_BYTES:
            self._skipped += 1
            return

        def finish(future: asyncio.Future[bool]) -> None:
            self._sampling_bytes -= size
            with self._guard:
                self._skipped += future.cancelled() or not future.result()

        self._sampling_bytes += size
        self._thread.do(_sample, event, batch).add_done_callback(finish)

    def _transaction(
        self, exchange: _Exchange, request: InitProducerIdRequest | AddOffsetsToTxnRequest | EndTxnRequest
    ) -> OnResponse | None:
        """Observe a request that extends or ends a transaction. InitProducerId aborts the previous transaction."""
        name = request.transactional_id
        if not name:
            return None
        name, api = name[:MAX_NAME_LENGTH], request.KEY.name

        def on_response(response: object) -> None:
            if request.KEY is ApiKey.ADD_OFFSETS_TO_TXN:
                self._add(Begin(**exchange.common, error=_error(response), transactional_id=name, api=api))
            else:
                committed = getattr(request, "committed", False)
                self._add(
                    End(**exchange.common, error=_error(response), committed=committed, transactional_id=name, api=api)
                )

        return on_response

    # --- Consumers ---

    def _fetch(self, exchange: _Exchange, request: FetchRequest) -> OnResponse | None:
        if max(request.replica_id, request.replica_state.replica_id) >= 0:
            return None
        positions = exchange.connection.positions
        for topic, wanted in self._partitions(request.topics, lambda t: t.partitions):
            if (topic, wanted.partition) not in positions:
                if len(positions) >= MAX_ITEMS:
                    del positions[next(iter(positions))]
                    self._skipped += 1
                self._add(
                    Position(**exchange.common, topic=topic, partition=wanted.partition, offset=wanted.fetch_offset)
                )
            positions[topic, wanted.partition] = wanted.fetch_offset

        def on_response(response: _Seen[FetchResponse]) -> None:
            common = self._common(exchange.connection)  # a fetch may have waited for the records that it returns
            topics = self._array(response, lambda r: r.responses)
            for topic, result in self._partitions(topics, lambda t: t.partitions):
                key = topic, result.partition_index
                if key in positions and (result.error_code or len(result.records or b"")):
                    found = self._broker.image.topics.get(topic)
                    known_end, end = _end_offsets(result, positions[key])
                    self._add(
                        Read(
                            **common,
                            error=_error(result),
                            topic=topic,
                            topic_id=found.id.hex() if found else "",
                            partition=result.partition_index,
                            offset=positions.pop(key) if result.error_code else positions[key],
                            end=end,
                            unverified=end - known_end,
                            read_committed=bool(request.isolation_level),
                        )
                    )

        return on_response

    def _list_offsets(self, exchange: _Exchange, request: ListOffsetsRequest) -> OnResponse:
        asked = self._partitions(request.topics, lambda t: t.partitions)
        latest = {(topic, item.partition_index) for topic, item in asked if item.timestamp == LATEST}

        def on_response(response: _Seen[ListOffsetsResponse]) -> None:
            topics = self._array(response, lambda r: r.topics)
            for topic, result in self._partitions(topics, lambda t: t.partitions):
                if (topic, result.partition_index) in latest and not result.error_code:
                    found = self._broker.replicas.partitions_of(topic).get(result.partition_index)
                    event = Latest(
                        **exchange.common, topic=topic, partition=result.partition_index, offset=result.offset
                    )
                    event.log_start_offset = found.log_start_offset if found else result.offset
                    self._add(event)

        return on_response

    def _commit(self, exchange: _Exchange, request: OffsetCommitRequest | TxnOffsetCommitRequest) -> OnResponse:
        topics: Sequence[OffsetCommitRequest.Topic | TxnOffsetCommitRequest.Topic] = request.topics
        sent: Sequence[tuple[str, OffsetCommitRequest.Topic.Partition | TxnOffsetCommitRequest.Topic.Partition]]
        sent = self._partitions(topics, lambda t: t.partitions)

        def on_response(response: _Seen[OffsetCommitResponse]) -> None:
            answered = self._partitions(self._array(response, lambda r: r.topics), lambda t: t.partitions)
            results = {(topic, result.partition_index): result for topic, result in answered}
            for topic, item in sent:
                self._add(
                    Commit(
                        **exchange.common,
                        error=_error(results.get((topic, item.partition_index))),
                        group=request.group_id[:MAX_NAME_LENGTH],
                        member=request.member_id[:MAX_NAME_LENGTH],
                        transactional_id=getattr(request, "transactional_id", "")[:MAX_NAME_LENGTH],
                        topic=topic,
                        partition=item.partition_index,
                        offset=item.committed_offset,
                    )
                )

        return on_response

    def _offset_fetch(self, exchange: _Exchange, request: OffsetFetchRequest) -> OnResponse:
        def on_response(response: _Seen[OffsetFetchResponse]) -> None:
            # Consumers ask for one group. Only admin clients ask for several.
            groups = self._array(response, lambda r: r.groups)
            group = groups[0].group_id if groups else request.group_id
            topics: Sequence[OffsetFetchResponse.Group.Topic] = (
                groups[0].topics if groups else getattr(response, "topics", ())
            )
            for topic, result in self._partitions(topics, lambda t: t.partitions):
                self._add(
                    Committed(
                        **exchange.common,
                        error=_error(result),
                        group=group[:MAX_NAME_LENGTH],
                        topic=topic,
                        partition=result.partition_index,
                        offset=result.committed_offset,
                    )
                )

        return on_response

    def _membership(
        self,
        exchange: _Exchange,
        request: JoinGroupRequest | HeartbeatRequest | LeaveGroupRequest | ConsumerGroupHeartbeatRequest,
    ) -> OnResponse | None:
        """Observe a join, a heartbeat or a leave of either group protocol."""
        group, connection = request.group_id[:MAX_NAME_LENGTH], exchange.connection
        if request.KEY is ApiKey.LEAVE_GROUP or getattr(request, "member_epoch", 0) < 0:
            for leaving in self._limited(getattr(request, "members", None) or [request]):
                member, reason = leaving.member_id[:MAX_NAME_LENGTH], getattr(leaving, "reason", None) or ""
                self._add(Leave(**exchange.common, group=group, member=member, reason=reason[:MAX_NAME_LENGTH]))
            return None

        def on_response(response: object) -> None:
            if isinstance(response, EncodedResponse):  # a cached Heartbeat response of a few bytes
                response = response.decode()
            error = _error(response)
            if request.KEY is ApiKey.JOIN_GROUP and error in ("", "MEMBER_ID_REQUIRED", NO_RESPONSE):
                timeout_ms = cast("JoinGroupRequest", request).session_timeout_ms
                self._add(Setting(**exchange.common, group=group, name="session.timeout.ms", value=timeout_ms))
            member = (getattr(response, "member_id", None) or request.member_id)[:MAX_NAME_LENGTH]
            is_join = request.KEY is ApiKey.JOIN_GROUP or getattr(request, "member_epoch", None) == 0
            if error or is_join or connection.member != (group, member):
                connection.member = None if error else (group, member)
                static = bool(getattr(request, "group_instance_id", None) or getattr(request, "instance_id", None))
                event = Member(
                    **exchange.common, error=error, group=group, member=member, static=static, is_join=is_join
                )
                event.protocol_type = getattr(request, "protocol_type", "")[:MAX_NAME_LENGTH]
                event.protocol = (getattr(response, "protocol_name", None) or "")[:MAX_NAME_LENGTH]
                self._add(event)

        return on_response

    # --- Topics and settings ---

    def _metadata(self, exchange: _Exchange, request: MetadataRequest) -> OnResponse | None:
        if not request.allow_auto_topic_creation or not request.topics:
            return None
        names = (topic.name for topic in self._limited(request.topics))
        missing = [name for name in names if name and self._broker.image.topics.get(name) is None]

        def on_response(response: object) -> None:
            for name in missing:
                if self._broker.image.topics.get(name) is not None:
                    self._add(Created(**exchange.common, topic=name))

        return on_response if missing else None

    def _alter_configs(
        self, exchange: _Exchange, request: AlterConfigsRequest | IncrementalAlterConfigsRequest
    ) -> OnResponse:
        def on_response(response: _Seen[AlterConfigsResponse]) -> None:
            results = self._limited(self._array(response, lambda r: r.responses))
            accepted = {result.resource_name for result in results if not result.error_code}
            resources: Sequence[AlterConfigsRequest.Resource | IncrementalAlterConfigsRequest.Resource] = (
                request.resources
            )
            groups = (item for item in self._limited(resources) if item.resource_type == _GROUP_RESOURCE)
            for group, config in self._limited((item.resource_name, c) for item in groups for c in item.configs):
                if group in accepted and config.value and re.fullmatch(r"[0-9]{1,10}", config.value):
                    name, value = config.name[:MAX_NAME_LENGTH], int(config.value)
                    self._add(Setting(**exchange.common, group=group[:MAX_NAME_LENGTH], name=name, value=value))

        return on_response


_OBSERVED: Final[Mapping[ApiKey, Callable[[Observer, _Exchange, Any], OnResponse | None]]] = {
    ApiKey.PRODUCE: Observer._produce,
    ApiKey.FETCH: Observer._fetch,
    ApiKey.LIST_OFFSETS: Observer._list_offsets,
    ApiKey.METADATA: Observer._metadata,
    ApiKey.OFFSET_FETCH: Observer._offset_fetch,
    **dict.fromkeys((ApiKey.OFFSET_COMMIT, ApiKey.TXN_OFFSET_COMMIT), Observer._commit),
    **dict.fromkeys((ApiKey.INIT_PRODUCER_ID, ApiKey.ADD_OFFSETS_TO_TXN, ApiKey.END_TXN), Observer._transaction),
    **dict.fromkeys((ApiKey.ALTER_CONFIGS, ApiKey.INCREMENTAL_ALTER_CONFIGS), Observer._alter_configs),
    **dict.fromkeys(
        (ApiKey.JOIN_GROUP, ApiKey.HEARTBEAT, ApiKey.LEAVE_GROUP, ApiKey.CONSUMER_GROUP_HEARTBEAT), Observer._membership
    ),
}


def _error(result: Any) -> str:
    """Return the name of the error in a response or a part of it, or an empty string if there is none."""
    if result is None:
        return NO_RESPONSE
    return ErrorCode(result.error_code).name if getattr(result, "error_code", 0) else ""


def _end_offsets(result: FetchResponse.Topic.Partition, offset: int) -> tuple[int, int]:
    """Return the lowest and the highest possible end offset of a partition's fetch result that starts at `offset`."""
    records = cast("Buffer | FileSlice", result.records or b"")
    at, size = 0, _BATCH_HEADER.size
    with suppress(SliceLost, OSError):
        for _ in range(MAX_SCANNED_BATCHES):
            if at + size > len(records):
                return offset, offset
            header = records.read(at, size) if isinstance(records, FileSlice) else records[at : at + size]
            if header is None or len(header) < size:  # reading it would block
                break
            base_offset, length, last_offset_delta = _BATCH_HEADER.unpack(header)
            at += PREFIX_SIZE + length
            if at <= len(records):
                offset = base_offset + last_offset_delta + 1
    return offset, max(offset, result.high_watermark)


def _sample(event: Write, batch: RecordBatch) -> bool:
    """Add the digests and keys of a batch's first records to its event, and return whether the batch could be read.

    A digest omits the timestamp, because kafkajs sets a new one for each retry.
    """
    try:
        records = list(islice(read_records(batch, MAX_SAMPLING_BYTES), SAMPLED_RECORDS))
    except CorruptBatch:
        return bool(event.error)  # the broker rejected the batch too, so no evidence is lost
    event.digests = [crc32(record.value or b"", crc32(record.key or b"")) for record in records]
    event.keys = list(dict.fromkeys(_key_text(record.key) for record in records if record.key))
    return True


def _key_text(key: bytes) -> str:
    """Return a key as quoted, printable text. A long key is shortened and ends with a checksum."""
    return repr(key[:MAX_KEY_BYTES])[1:] + (f"...{crc32(key):08x}" if len(key) > MAX_KEY_BYTES else "")
