"""The `chaos` endpoints, which inject seeded faults that a correct Kafka application must survive.

`chaos_targets.py` finds the requests that may get a fault, and `chaos_schedule.py` chooses the
faults. This module carries out and records each fault, either by changing the outcome of a request or by causing a real
cluster event such as a leader move.

Invariants:
- A client sees only outcomes that Apache Kafka can produce, and no record that was acknowledged with acks=all is lost.
- A fault is recorded only if it took effect, and before the client can notice it.
"""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from blumfeld.broker.metadata.published_image import wait_for_metadata
from blumfeld.broker.request_types import OrderedResponse
from blumfeld.client.admin.leaders import Leaders
from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.control.endpoints.waiting import cluster_client
from blumfeld.control.evidence.chaos_plan import ChaosPlan, FaultGroup, Kind
from blumfeld.control.evidence.chaos_schedule import ChaosSchedule, Choice, Target
from blumfeld.control.evidence.chaos_targets import APIS, ChaosTargets, next_leader
from blumfeld.control.evidence.observer import Observer
from blumfeld.control.injection.error_injection import errors_in, fail_request, inject_error
from blumfeld.control.injection.fault import Fault
from blumfeld.control.injection.fault_injector import FaultInjector
from blumfeld.control.node import BadRequest
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.leave_group import LeaveGroupRequest
from blumfeld.protocol.schema import Response

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.broker.request_types import Handler
    from blumfeld.cluster.metadata.image import MetadataImage
    from blumfeld.control.node import Node

MAX_RECORDED: Final = 10_000
"""The number of most recently injected faults that a broker keeps for the chaos report."""
MOVE_TIMEOUT_S: Final = 2.0
REORDER_DELAY_S: Final = 0.05
"""The delay before a write without idempotence is rejected, in which the producer can send its next batch."""
_ERRORS: Final = {
    Kind.NOT_ENOUGH_REPLICAS: ErrorCode.NOT_ENOUGH_REPLICAS,
    Kind.LEADER_MOVE: ErrorCode.NOT_LEADER_OR_FOLLOWER,
    Kind.COORDINATOR_LOADING: ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
}


class Chaos:
    """The fault injector for chaos mode on one broker, active from `chaos/start` until `chaos/stop`."""

    def __init__(self, node: Node, plan: ChaosPlan) -> None:
        self._node = node
        self._plan = plan
        self._targets = ChaosTargets(plan)
        self._schedule = ChaosSchedule(plan)
        self._recorded: deque[dict[str, Any]] = deque(maxlen=MAX_RECORDED)
        self._count = 0
        self.test: str | None = None
        """The test to which new faults belong."""

    def affects(self, key: ApiKey) -> bool:
        """Return whether chaos mode needs to see the requests of an API."""
        return key in APIS

    def to_json(self) -> dict[str, Any]:
        """Return the random seed, the total number of injected faults, and a list of the most recent faults."""
        return {"seed": self._plan.seed, "count": self._count, "faults": list(self._recorded)}

    def handle(self, handler: Handler, broker: Broker, context: Context, request: Any) -> Any:
        """Run the handler for a request, and inject a fault if the chaos schedule selects the request."""
        target = self._targets.find(broker, context, request)
        choice = None if target is None else self._schedule.choose(target)
        if target is None or choice is None:
            return handler(broker, context, request)
        return OrderedResponse(self._inject(choice, target, handler, broker, context, request))

    async def _inject(
        self, choice: Choice, target: Target, handler: Handler, broker: Broker, context: Context, request: Any
    ) -> Any:
        kind, record = choice.kind, partial(self._record, choice, target, broker.env.clock.time_ms())
        if kind in (Kind.LOST_RESPONSE, Kind.TIMEOUT_AFTER_WRITE):
            response = await maybe_await(handler(broker, context, request))
            if not isinstance(response, Response) or any(errors_in(response)):
                return response
            if kind is Kind.LOST_RESPONSE:
                record("the records were written, but the connection closed before the response was sent")
                raise ProtocolError("injected fault: the request was handled and its response was dropped")
            record("the records were written, but the response was REQUEST_TIMED_OUT")
            return fail_request(broker, context, request, ErrorCode.REQUEST_TIMED_OUT)
        is_idempotent_write = request.KEY is ApiKey.PRODUCE and target.group is FaultGroup.RETRIES
        if kind is Kind.REBALANCE:
            if await _remove_member(broker, request):
                record("the member was removed from its group just before the commit")
        elif kind is Kind.LEADER_MOVE and (leader := await self._move_leader(broker, target)) is not None:
            record(f"the leader moved to broker {leader}")
        elif not is_idempotent_write:
            record(f"rejected with {_ERRORS[kind].name}")
            if request.KEY is ApiKey.PRODUCE:
                await asyncio.sleep(REORDER_DELAY_S)
            fault = Fault(id="chaos", entropy=broker.env.entropy, error=_ERRORS[kind])
            return await inject_error(fault, handler, broker, context, request)
        return await maybe_await(handler(broker, context, request))

    def _record(self, choice: Choice, target: Target, at_ms: int, outcome: str) -> None:
        self._count += 1
        self._recorded.append(
            {
                "at_ms": at_ms,
                "broker": self._node.member.node_id,
                "kind": choice.kind.value,
                "group": target.group_of(choice.kind).value,
                "api": target.api,
                "resource": target.resource,
                "resource_number": choice.resource_number,
                "partition": target.partition,
                "occurrence": choice.occurrence,
                "client_id": target.client_id,
                "fault": choice.kind.replace("-", " "),
                "target": target.resource if target.partition is None else f"{target.resource}-{target.partition}",
                "outcome": outcome,
                **({} if choice.selector is None else {"replays": str(choice.selector)}),
                **({} if self.test is None else {"test": self.test}),
            }
        )

    async def _move_leader(self, broker: Broker, target: Target) -> int | None:
        """Move a partition's leadership from this broker to another in-sync replica.

        Return the new leader's ID, or None if the leadership was not moved.
        """
        topic, index = target.resource, target.partition
        assert index is not None

        def has_moved(image: MetadataImage) -> bool:
            found = image.topics.get(topic)
            current = None if found is None else found.partitions.get(index)
            return current is None or current.leader != broker.node_id

        leader = next_leader(broker, topic, index) if self._plan.moves_leaders else None
        if leader is None:
            return None
        with suppress(BadRequest, TimeoutError):  # there is no quorum, or the replica has left the ISR
            async with cluster_client(self._node, MOVE_TIMEOUT_S) as cluster, asyncio.timeout(MOVE_TIMEOUT_S):
                await Leaders(cluster).move(topic, index, leader)
            if await wait_for_metadata(broker, has_moved, MOVE_TIMEOUT_S * 1000):
                return leader
        return None


async def _remove_member(broker: Broker, commit: Any) -> bool:
    """Remove the sender of an offset commit from its group, as if its session had expired.

    Return whether the member was removed. Failing the commit alone would leave the member in the group, and the next
    rebalance would then have to wait for the member's session to expire.
    """
    member = LeaveGroupRequest.Member(member_id=commit.member_id, reason="chaos mode")
    response = await maybe_await(
        broker.groups.leave_group(LeaveGroupRequest(group_id=commit.group_id, members=[member]))
    )
    return not response.error_code and not any(result.error_code for result in response.members)


def start(
    node: Node,
    *,
    seed: int,
    faults: list[str] | None = None,
    exempt: list[str] | None = None,
    replay: list[str] | None = None,
) -> None:
    """Start chaos mode, which randomly injects lost responses, retriable errors, leader moves and rebalances."""
    try:
        plan = ChaosPlan.parse(seed, faults, exempt, replay)
    except ValueError as error:
        raise BadRequest(str(error)) from error
    node.component(FaultInjector).set_chaos(Chaos(node, plan))
    node.component(Observer).start("chaos")


def show(node: Node) -> dict[str, Any] | None:
    """Return chaos mode's random seed and the faults injected so far, or null if chaos mode is off."""
    chaos = node.component(FaultInjector).chaos
    return None if chaos is None else chaos.to_json()


async def begin_test(node: Node, *, name: str | None = None) -> dict[str, Any] | None:
    """Attribute later chaos faults to the test `name`, and return the client behaviour since the previous call."""
    chaos = node.component(FaultInjector).chaos
    if chaos is None:
        return None
    chaos.test = name
    evidence = node.component(Observer).read("chaos")
    node.component(Observer).start("chaos")
    return {"at_ms": node.member.env.clock.time_ms(), "evidence": await evidence}


async def stop(node: Node) -> dict[str, Any] | None:
    """Stop chaos mode, and return its seed and the faults that it injected, or null if it was off."""
    report = show(node)
    node.component(FaultInjector).set_chaos(None)
    if report is not None:
        evidence = node.component(Observer).read("chaos")
        node.component(Observer).stop("chaos")
        report |= {"at_ms": node.member.env.clock.time_ms(), "evidence": await evidence}
    return report
