"""The `chaos` endpoints, which inject seeded faults that a correct Kafka application must survive.

`injection/chaos_schedule.py` chooses the faults. This module carries out and records each fault, either by changing the
outcome of a request or by causing a real cluster event such as a leader move.

Invariants:
- A client sees only outcomes that Apache Kafka can produce, and no acknowledged record is lost.
- Requests from other nodes, `blumfeld.testing` and the console are never affected.
- Writes with acks=0 are never affected, and neither are transactional writes. The client library hides the retries of
  transactional writes from the application, and librdkafka 2.16 hangs in `abort_transaction` if a write fails during
  the abort.
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from blumfeld.broker.context import OrderedResponse
from blumfeld.broker.metadata.published_image import wait_for_metadata
from blumfeld.broker.metadata.response_cache import maybe_await
from blumfeld.client.admin.leaders import Leaders
from blumfeld.control.endpoints.waiting import cluster_client
from blumfeld.control.injection.chaos_schedule import EFFECTS, ChaosSchedule, Effect
from blumfeld.control.injection.error_injection import affected_partitions
from blumfeld.control.injection.fault import REPLY, Fault, is_internal_client
from blumfeld.control.injection.fault_injector import FaultInjector, apply_fault
from blumfeld.control.injection.request_log import MAX_NAME_LENGTH
from blumfeld.control.node import BadRequest
from blumfeld.protocol.batch import CorruptBatch, RecordBatch
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.leave_group import LeaveGroupRequest

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.broker.dispatch import AnyResponse, Handler
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.cluster.metadata.topics import PartitionRegistration
    from blumfeld.control.node import Node

MAX_RECORDED: Final = 1_000
"""The number of most recently injected faults that a broker keeps for the chaos report."""
MOVE_TIMEOUT_S: Final = 2.0
_FAULTS: Final[dict[Effect, tuple[dict[str, Any], str]]] = {
    Effect.LOST_RESPONSE: (
        {"close": REPLY},
        "the records were written, but the connection closed before the response was sent",
    ),
    Effect.TIMEOUT_AFTER_WRITE: (
        {"error": ErrorCode.REQUEST_TIMED_OUT, "applied": True},
        "the records were written, but the response was REQUEST_TIMED_OUT",
    ),
    Effect.NOT_ENOUGH_REPLICAS: ({"error": ErrorCode.NOT_ENOUGH_REPLICAS}, "rejected with NOT_ENOUGH_REPLICAS"),
    Effect.LEADER_MOVE: ({"error": ErrorCode.NOT_LEADER_OR_FOLLOWER}, "rejected with NOT_LEADER_OR_FOLLOWER"),
    Effect.COORDINATOR_LOADING: (
        {"error": ErrorCode.COORDINATOR_LOAD_IN_PROGRESS},
        "rejected with COORDINATOR_LOAD_IN_PROGRESS",
    ),
}
"""The definition of each kind of chaos fault: the fault injection settings that cause it, and its description."""
_GROUPS: Final = {
    Effect.LOST_RESPONSE: "duplicates",
    Effect.TIMEOUT_AFTER_WRITE: "duplicates",
    Effect.REBALANCE: "rebalances",
}


class Chaos:
    """The fault injector for chaos mode on one broker, active from `chaos/start` until `chaos/stop`."""

    def __init__(self, node: Node, seed: int) -> None:
        self._node = node
        self._seed = seed
        self._schedule = ChaosSchedule(seed)
        self._recorded: deque[dict[str, Any]] = deque(maxlen=MAX_RECORDED)
        self._count = 0
        self._occurrences: Counter[tuple[Effect, ApiKey, str]] = Counter()

    def affects(self, key: ApiKey) -> bool:
        """Return whether chaos mode injects faults into an API."""
        return key in EFFECTS

    def to_json(self) -> dict[str, Any]:
        """Return the random seed, the total number of injected faults, and a list of the most recent faults."""
        return {"seed": self._seed, "count": self._count, "faults": list(self._recorded)}

    def handle(self, handler: Handler, broker: Broker, context: Context, request: Any) -> Any:
        """Run the handler for a request, and inject a fault if the chaos schedule selects the request."""
        found = None if is_internal_client(context.client_id) else _subject(broker, request)
        effect = None if found is None else self._schedule.next_effect(request.KEY, found[0], context.client_id)
        if found is None or effect is None:
            return handler(broker, context, request)
        return OrderedResponse(self._inject(effect, *found, handler, broker, context, request))

    async def _inject(
        self,
        effect: Effect,
        subject: str,
        partition: int | None,
        handler: Handler,
        broker: Broker,
        context: Context,
        request: Any,
    ) -> AnyResponse | None:
        outcome = None
        if effect is Effect.REBALANCE and await _remove_member(broker, request):
            outcome = "the member was removed from its group just before the commit"
        elif effect is Effect.LEADER_MOVE and partition is not None:
            leader = await self._move_leader(broker, subject, partition)
            outcome = None if leader is None else f"the leader moved to broker {leader}"
        fault = None
        if outcome is None and effect in _FAULTS:
            effect = _safe_for_produce(effect, request) if request.KEY is ApiKey.PRODUCE else effect
            settings, outcome = _FAULTS[effect]
            fault = Fault(id="chaos", entropy=broker.env.entropy, **settings)
        if outcome is not None:
            self._count += 1
            self._occurrences[effect, request.KEY, subject] += 1
            self._recorded.append(
                {
                    "at_ms": broker.env.clock.time_ms(),
                    "fault": effect.value,
                    "api": request.KEY.name,
                    "client_id": context.client_id[:MAX_NAME_LENGTH],
                    "target": subject if partition is None else f"{subject}-{partition}",
                    "outcome": outcome,
                    "kind": effect.value.replace(" ", "-"),
                    "group": _GROUPS.get(effect, "retries"),
                    "resource": subject,
                    "partition": partition,
                    "occurrence": self._occurrences[effect, request.KEY, subject],
                    "broker": broker.node_id,
                }
            )
        if fault is not None:
            return await apply_fault(fault, handler, broker, context, request)
        response: AnyResponse | None = await maybe_await(handler(broker, context, request))
        return response

    async def _move_leader(self, broker: Broker, topic: str, index: int) -> int | None:
        """Move a partition's leadership from this broker to another in-sync replica.

        Return the new leader's ID, or None if the leadership was not moved.
        """

        def find(image: MetadataImage) -> PartitionRegistration | None:
            found = image.topics.get(topic)
            return None if found is None else found.partitions.get(index)

        def has_moved(image: MetadataImage) -> bool:
            current = find(image)
            return current is None or current.leader != broker.node_id

        before = find(broker.image)
        if before is None or before.leader != broker.node_id or before.adding_replicas or before.removing_replicas:
            return None
        target = min(set(before.isr) - {broker.node_id}, default=None)
        if target is None:
            return None
        with suppress(BadRequest, TimeoutError):  # there is no quorum, or the target has left the ISR
            async with cluster_client(self._node, MOVE_TIMEOUT_S) as cluster, asyncio.timeout(MOVE_TIMEOUT_S):
                await Leaders(cluster).move(topic, index, target)
            if await wait_for_metadata(broker, has_moved, MOVE_TIMEOUT_S * 1000):
                return target
        return None


def _subject(broker: Broker, request: Any) -> tuple[str, int | None] | None:
    """Return the group, transactional ID or first topic partition that a request applies to.

    Return None if chaos mode must not inject a fault into the request.
    """
    if request.KEY is ApiKey.END_TXN:
        return request.transactional_id[:MAX_NAME_LENGTH], None
    if request.KEY in (ApiKey.OFFSET_COMMIT, ApiKey.TXN_OFFSET_COMMIT):
        return request.group_id[:MAX_NAME_LENGTH], None
    if request.KEY is ApiKey.PRODUCE and (request.acks == 0 or request.transactional_id):
        return None
    first = next(iter(affected_partitions(broker, request) or ()), None)
    return first if first is not None and broker.image.topics.get(first[0]) is not None else None


async def _remove_member(broker: Broker, commit: Any) -> bool:
    """Remove the sender of an offset commit from its group, as if its session had expired.

    Return whether the member was removed. Failing the commit alone would leave the member in the group, and the next
    rebalance would then have to wait for the member's session to expire.
    """
    if not commit.member_id:
        return False
    member = LeaveGroupRequest.Member(member_id=commit.member_id, reason="chaos mode")
    response = await maybe_await(
        broker.groups.leave_group(LeaveGroupRequest(group_id=commit.group_id, members=[member]))
    )
    return not response.error_code and not any(result.error_code for result in response.members)


def _safe_for_produce(effect: Effect, request: Any) -> Effect:
    """Return a fault that is safe to inject into a Produce request: the scheduled `effect` or a substitute.

    Chaos mode must not reject a write from an idempotent producer, because the producer's next batch would then be out
    of order. For such a producer, any fault except a lost response is replaced with `TIMEOUT_AFTER_WRITE`, which
    applies the write and reports a timeout. For other producers, `effect` is returned unchanged.
    """
    if effect is Effect.LOST_RESPONSE:
        return effect
    # A real rejection also hits the batches that are pipelined behind it. If only one batch of an idempotent producer
    # were rejected, the next would be out of order. librdkafka then bumps its epoch for all partitions, and the broker
    # cannot recognize the retry of a batch that it wrote in the previous epoch.
    batches = (partition.records for topic in request.topic_data for partition in topic.partition_data)
    with suppress(CorruptBatch):
        if any(data and RecordBatch(data).base_sequence >= 0 for data in batches):
            return Effect.TIMEOUT_AFTER_WRITE
    return effect


def start(node: Node, *, seed: int) -> None:
    """Start chaos mode, which randomly injects lost responses, retriable errors, leader moves and rebalances."""
    node.component(FaultInjector).set_chaos(Chaos(node, seed))


def show(node: Node) -> dict[str, Any] | None:
    """Return chaos mode's random seed and the faults injected so far, or null if chaos mode is off."""
    chaos = node.component(FaultInjector).chaos
    return None if chaos is None else chaos.to_json()


def stop(node: Node) -> dict[str, Any] | None:
    """Stop chaos mode, and return its seed and the faults that it injected, or null if it was off."""
    report = show(node)
    node.component(FaultInjector).set_chaos(None)
    return report
