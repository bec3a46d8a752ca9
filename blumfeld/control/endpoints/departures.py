"""The endpoints that remove the group members, and abort the open transactions, of clients that have departed.

A producer also writes to brokers other than its coordinator. Call `clients/owners` on every broker, and then pass the
transactional IDs that are still in use to `clients/remove-departed`.

Invariant: a member or transaction stays unless the broker has seen its client depart (`client_tracker.py`).
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.control.injection.client_tracker import Owner
from blumfeld.control.injection.fault_injector import FaultInjector
from blumfeld.control.injection.request_log import RequestLog
from blumfeld.control.node import BadRequest
from blumfeld.coordinator.txn.config import UNLIMITED_TIMEOUT_MS
from blumfeld.protocol.internal_topics import TRANSACTIONS_TOPIC
from blumfeld.protocol.messages.leave_group import LeaveGroupRequest

if TYPE_CHECKING:
    from collections.abc import Iterator

    from blumfeld.broker.context import Broker
    from blumfeld.control.injection.client_tracker import Presence
    from blumfeld.control.node import Node
    from blumfeld.coordinator.group.member import Member

TIME_LIMIT_S: Final = 5.0
"""How long to wait for the removals and abort markers to be replicated."""
POLL_S: Final = 0.002


class GroupMember(NamedTuple):
    """A member of a group that this broker coordinates. A pending member has an ID, but has not joined with it."""

    group: str
    kind: str
    member_id: str
    client_id: str | None
    presence: Presence


class OpenTransaction(NamedTuple):
    """An open transaction that this broker coordinates."""

    transactional_id: str
    partitions: list[str]
    presence: Presence


def list_owners(node: Node) -> dict[str, Any]:
    """List the group members and open transactions of this coordinator, and whether their clients have departed."""
    log, broker = node.component(FaultInjector).log(RequestLog, for_tracking=True), cast("Broker", node.member)
    peers = (peer for listener in node.listeners for peer in listener.peers if not peer.client_information.closed_by)
    connections = filter(None, (log.connections.get((peer.listener, peer.connection_id)) for peer in peers))
    return {
        "members": [member._asdict() for member in _members(broker, log)],
        "transactions": [transaction._asdict() for transaction in _transactions(broker, log)],
        "in_use": sorted({activity.transaction for _, activity in connections} - {""}),
    }


async def remove_departed(node: Node, *, in_use: list[Any] | None = None) -> dict[str, Any]:
    """Remove the group members, and abort the open transactions, of clients that have closed their connections.

    The transactional IDs `in_use` are kept. Respond like `clients/owners` once the abort markers are written.
    """
    log, broker = node.component(FaultInjector).log(RequestLog, for_tracking=True), cast("Broker", node.member)
    departed = [member for member in _members(broker, log) if member.presence == "departed"]
    replies = [_remove(broker, member) for member in departed]
    aborted = [
        transaction.transactional_id
        for transaction in _transactions(broker, log)
        if transaction.presence == "departed" and transaction.transactional_id not in (in_use or ())
    ]
    try:
        async with asyncio.timeout(TIME_LIMIT_S):
            await asyncio.gather(*map(maybe_await, replies), *(_abort(broker, name) for name in aborted))
    except TimeoutError:
        raise BadRequest(
            f"broker {broker.node_id} could not remove the group members and abort the transactions {aborted} of "
            f"departed clients within {TIME_LIMIT_S:g} s: check that their partitions have enough in-sync replicas"
        ) from None
    return list_owners(node)


def _members(broker: Broker, log: RequestLog) -> Iterator[GroupMember]:
    presence = log.tracker.presence
    for machine, _ in broker.groups.runtime.machines():
        for group_id, group in machine.groups.items():
            for member_id, member in group.members.items():
                found = presence((group_id, member_id)) or _presence_of_joining(log, member)
                yield GroupMember(group_id, "classic", member_id, member.client_id, found)
            for member_id in group.pending_joins:
                yield GroupMember(group_id, "classic", member_id, None, presence((group_id, member_id)) or "unknown")
        for group_id, modern in machine.modern.items():
            for member_id, member in modern.members.items():
                found = presence((group_id, member_id)) or "unknown"
                yield GroupMember(group_id, modern.KIND, member_id, member.client_id, found)


def _presence_of_joining(log: RequestLog, member: Member) -> Presence:
    """Return the presence of a member that has not yet received its ID. Each listener has its own connection IDs."""
    found = {
        Owner(identity.introduction, activity).presence
        for identity, activity in log.connections.values()
        if identity.connection_id == member.connection_id and identity.introduction.client_id == member.client_id
    }
    return found.pop() if len(found) == 1 else "unknown"


def _remove(broker: Broker, member: GroupMember) -> object:
    """Remove a member from its group, and return the coordinator's reply, which may be awaitable."""
    # The removal of an earlier member may have downgraded a consumer group.
    if broker.groups.read(member.group, lambda machine: member.group in machine.groups, lambda _: False):
        # A classic member's session would not expire while its JoinGroup request is waiting.
        leaving = LeaveGroupRequest.Member(member_id=member.member_id, group_instance_id=None)
        return broker.groups.leave_group(LeaveGroupRequest(group_id=member.group, members=[leaving]))
    timer = member.kind, "session", member.group, member.member_id
    index = broker.groups.partition_for(member.group)
    broker.groups.runtime.execute(index, lambda machine, now_ms: machine.expire(timer, now_ms))
    return None


def _transactions(broker: Broker, log: RequestLog) -> Iterator[OpenTransaction]:
    if not broker.replicas.partitions_of(TRANSACTIONS_TOPIC):  # the coordinator is created on first use
        return
    for machine, _ in broker.transactions.runtime.machines():
        for name in machine.open_ids:
            transaction = machine.transactions[name]
            # A transaction with two-phase commit (KIP-939) is meant to outlive its producer.
            presence = None if transaction.timeout_ms == UNLIMITED_TIMEOUT_MS else log.tracker.presence(name)
            partitions = [f"{topic}-{index}" for topic, index in sorted(transaction.partitions)]
            yield OpenTransaction(name, partitions, presence or "unknown")


async def _abort(broker: Broker, name: str) -> None:
    """Abort a transaction, and wait until its markers are written or this broker is no longer its coordinator."""
    runtime, index = broker.transactions.runtime, broker.transactions.partition_for(name)
    runtime.execute(index, lambda machine, now_ms: machine.abort_open(name, now_ms))
    while (machine := runtime.machine(index)) and machine.transactions[name].is_prepared:  # noqa: ASYNC110
        await asyncio.sleep(POLL_S)
