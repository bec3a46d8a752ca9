"""The `crash-test` endpoints, with which `blumfeld crash-test` stops a service at a chosen request.

They add faults that select requests by their content, and remove the waits that would make each run take minutes.

Invariants:
- Nothing here is installed before `crash-test/start`.
- A service sees only what Apache Kafka could show it: slow or lost requests, errors, outages and expired sessions.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, cast

from blumfeld.broker.middleware.chain import Layer, Middleware
from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.control.injection.error_injection import name_of
from blumfeld.control.injection.fault import REPLY, REQUEST, Fault, is_internal_client
from blumfeld.control.injection.fault_injector import FaultInjector
from blumfeld.control.injection.name_lookup import parse_apis
from blumfeld.control.node import BadRequest
from blumfeld.protocol.batch import CorruptBatch, RecordBatch
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.records import read_records

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.broker.request_types import Handler
    from blumfeld.control.node import Node

MAX_FETCH_WAIT_MS: Final = 100
"""The limit on a fetch's wait, which would otherwise delay each shutdown and rebalance."""
MAX_SEARCHED_BYTES: Final = 1 << 20
"""The size up to which a batch is searched for a fault's text, which happens on the event loop."""
MAX_OUTAGE_S: Final = 30.0
_DROPS: Final = {"hold-request": REQUEST, "hold-response": REPLY}
# After MESSAGE_TOO_LARGE, the Java producer would split and resend the batch until its delivery timeout.
_ERRORS: Final = {"reject": ErrorCode.INVALID_RECORD, "reject-retriably": ErrorCode.NOT_ENOUGH_REPLICAS}
_APIS_WITH_CONTENT: Final = {ApiKey.PRODUCE, ApiKey.OFFSET_COMMIT, ApiKey.TXN_OFFSET_COMMIT, ApiKey.END_TXN}
_FAULT_ID: Final = "crash-test"


class CrashTest(Middleware):
    """The middleware that prepares a broker for a service whose groups and output topics are not known in advance."""

    def __init__(self, node: Node) -> None:
        self.input_topics: frozenset[str] = frozenset()
        self.all_topics_except: list[str] | None = None
        self.groups: list[str] | None = None
        self.fault: Fault | None = None
        self.first_fired_ms: int | None = None
        self.first_commit = ""

    def wrap_handler(self, key: ApiKey, handler: Handler) -> Handler:
        def handle(broker: Broker, context: Context, request: Any) -> Any:
            if is_internal_client(context.client_id):
                return handler(broker, context, request)
            if key is ApiKey.OFFSET_FETCH:
                return self._with_initial_offsets(broker, request, handler(broker, context, request))
            if key is ApiKey.FETCH:
                request.max_wait_ms = min(request.max_wait_ms, MAX_FETCH_WAIT_MS)
            elif "admin" not in context.client_id.lower():  # an admin client asks in order to create the topic itself
                request.allow_auto_topic_creation = True
            return handler(broker, context, request)

        return handle if key in (ApiKey.FETCH, ApiKey.METADATA, ApiKey.OFFSET_FETCH) else handler

    async def _with_initial_offsets(self, broker: Broker, request: Any, pending: Any) -> Any:
        """Let a new group start its topics at offset 0, as if it had run before."""
        response = await maybe_await(pending)
        for group in getattr(response, "groups", None) or [response]:
            if self.groups is not None and getattr(group, "group_id", request.group_id) not in self.groups:
                continue
            for topic in getattr(group, "topics", ()):
                name, exceptions = _topic_name(broker, topic), self.all_topics_except
                if name in self.input_topics or (exceptions is not None and name not in exceptions):
                    for partition in topic.partitions:
                        if partition.committed_offset < 0 and not partition.error_code:
                            partition.committed_offset = 0
        return response


def _topic_name(broker: Broker, topic: Any) -> str | None:
    return topic.name or name_of(broker, topic.topic_id)


def _has_text(records: Any, text: bytes) -> bool:
    """Return whether the key, the value or a header of a batch's record contains lower-case text, in any case."""
    with suppress(CorruptBatch):
        if len(records or b"") <= MAX_SEARCHED_BYTES:
            for record in read_records(RecordBatch(records or b""), MAX_SEARCHED_BYTES):
                parts = record.key, record.value, *(value for _, value in record.headers)
                if any(text in bytes(part).lower() for part in parts if part):
                    return True
    return False


def start(
    node: Node, *, topics: list[str], all_topics_except: list[str] | None = None, groups: list[str] | None = None
) -> None:
    """Shorten fetches, create missing topics for every client, and let new groups read `topics` from offset 0.

    With `all_topics_except`, they also begin all other topics at 0. With `groups`, only those groups do.
    """
    if node.set_middleware is None:
        raise BadRequest(f"node {node.member.node_id} is a controller-only node and has no clients")
    state = node.component(CrashTest)
    state.input_topics, state.all_topics_except, state.groups = frozenset(map(str, topics)), all_topics_except, groups
    node.set_middleware(Layer.CRASH_TEST, state)


def add_fault(
    node: Node,
    *,
    api: str,
    action: str,
    topics: list[str] | None = None,
    partition: int = 0,
    offset: int = -1,
    text: str = "",
) -> None:
    """Hold or reject the requests that concern one record, until `crash-test/release` is called.

    A Produce request matches if it writes `text` to one of `topics`, and an EndTxn request if it commits after such a
    write. An offset commit matches if it passes `offset` in `partition` of one, where -1 means any partition.
    Without `topics`, all of them match.
    """
    if action not in (*_DROPS, *_ERRORS):
        raise BadRequest(f"action must be one of {', '.join([*_DROPS, *_ERRORS])}, got {action!r}")
    broker, state, apis = cast("Broker", node.member), node.component(CrashTest), parse_apis(api)
    if not apis or (topics and apis - _APIS_WITH_CONTENT):
        raise BadRequest(f"api must be produce, offset_commit, txn_offset_commit or end_txn, got {api!r}")
    is_written = not topics

    def is_match(request: Any) -> bool:
        nonlocal is_written
        if request.KEY is ApiKey.END_TXN:
            return is_written and bool(request.committed)
        if not topics:
            return request.KEY in apis
        if request.KEY is ApiKey.PRODUCE:
            written = (found for found in request.topic_data if _topic_name(broker, found) in topics)
            batches = (data.records for found in written for data in found.partition_data)
            has_record = any(not text or _has_text(records, text.encode().lower()) for records in batches)
            is_written |= has_record
            return has_record and ApiKey.PRODUCE in apis
        commits = [
            f"{name}-{item.partition_index} offset {item.committed_offset}"
            for found in request.topics
            if (name := _topic_name(broker, found)) in topics
            for item in found.partitions
            if partition in (item.partition_index, -1) and item.committed_offset > offset
        ]
        state.first_commit = state.first_commit or ", ".join(commits)
        return bool(commits)

    def condition(request: Any) -> bool:
        if not is_match(request):
            return False
        state.first_fired_ms = state.first_fired_ms or broker.env.clock.time_ms()
        return True

    release(node)
    state.first_fired_ms, state.first_commit = None, ""
    state.fault = Fault(
        id=_FAULT_ID,
        apis=apis | {ApiKey.PRODUCE} if ApiKey.END_TXN in apis else apis,
        topic=topics[0] if topics and action in _ERRORS else None,
        condition=condition,
        error=_ERRORS.get(action),
        drop=_DROPS.get(action),
        entropy=broker.env.entropy,
    )
    node.component(FaultInjector).add(state.fault)


def status(node: Node) -> dict[str, int | str | None]:
    """Return how often the last fault of `crash-test/fault` has fired, and when and at which commit it first did."""
    state = node.component(CrashTest)
    fired = state.fault.fired if state.fault else 0
    return {"fired": fired, "first_ms": state.first_fired_ms, "commit": state.first_commit}


def release(node: Node, *, discard: bool = False) -> None:
    """Remove the fault of `crash-test/fault`. Handle the held requests, or discard them and close their connections."""
    fault = node.component(FaultInjector).remove(_FAULT_ID)
    if fault is not None and discard and fault.drop == REQUEST:
        fault.close = REQUEST


async def outage(node: Node, *, seconds: float) -> None:
    """Close all connections, discard the held requests, and refuse new connections for a time."""
    if not 0 <= seconds <= MAX_OUTAGE_S:
        raise BadRequest(f"seconds must be between 0 and {MAX_OUTAGE_S:g}, got {seconds!r}")
    addresses = [(listener, listener.host, listener.port) for listener in node.listeners]
    for listener in node.listeners:
        await listener.stop(0)
    release(node, discard=True)
    await asyncio.sleep(seconds)
    for listener, host, port in addresses:
        try:
            await listener.start(host, port)
        except OSError as error:
            raise BadRequest(f"cannot listen on port {port} again after the outage: {error}") from error


def expire(node: Node, *, members: list[str] | None = None) -> None:
    """Expire the sessions of the group members with these IDs, or of all members. The offsets remain."""
    broker = cast("Broker", node.member)
    now_ms = broker.env.clock.time_ms()
    for machine, shard in list(broker.groups.runtime.machines()):
        sessions: list[tuple[str, ...]] = [
            *(("session", name, m) for name, g in machine.groups.items() for m in (*g.pending_joins, *g.members)),
            *((g.KIND, "session", name, m) for name, g in machine.modern.items() for m in g.members),
        ]
        for key in sessions:
            if members is None or key[-1] in members:
                shard.execute(machine.expire(key, now_ms))
        if members is None:  # a member that waits for a response has no session that could expire
            for name in [name for name, group in machine.groups.items() if group.members]:
                shard.execute(machine.evict(name, "its process has ended", now_ms))
