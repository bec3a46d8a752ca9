"""Expire the member IDs that an evicted consumer was given but will never use.

A consumer joins in two steps (KIP-394): its first JoinGroup request obtains a member ID, and its second one uses it.
librdkafka discards the first response if one of its topics appears or disappears meanwhile, and asks for another ID.
The first ID stays pending, and each later rebalance waits for it until the session timeout, by default 45 seconds.
Apache Kafka waits too, but here the cleanup causes the rejoin, at the very time when topics are deleted and created.

Invariant: only the IDs of evicted groups expire early, and they expire as after a session timeout.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from typing import TYPE_CHECKING, Any

from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.broker.request_types import Handler
    from blumfeld.coordinator.group.group_metadata_manager import GroupMachine
    from blumfeld.coordinator.runtime.decision import Decision
    from blumfeld.protocol.messages.join_group import JoinGroupRequest


class PendingIds:
    """The member IDs that the evicted consumers of classic groups were last given."""

    def __init__(self, broker: Broker) -> None:
        self._groups = broker.groups
        self._issued: dict[tuple[str, int], str] = {}
        """The last ID by group and connection. It is empty until the consumer asks for one."""

    def watch(self, group_id: str, connection_id: int) -> None:
        """Follow the JoinGroup requests of an evicted consumer."""
        self._issued.setdefault((group_id, connection_id), "")

    def retain(self, connections: AbstractSet[int]) -> None:
        """Stop following all connections but these."""
        self._issued = {key: member_id for key, member_id in self._issued.items() if key[1] in connections}

    def join(self, handler: Handler, broker: Broker, context: Context, request: JoinGroupRequest) -> Any:
        """Handle a JoinGroup request. If it gives an evicted consumer a new ID, expire the previous one."""
        key = request.group_id, context.connection_id
        if self._groups.config.groups_reset.stale_connections.get(context.connection_id) == request.group_id:
            self.watch(*key)  # another broker may have been the coordinator at the eviction
        response = handler(broker, context, request)
        return self._replace(key, response) if key in self._issued and not request.member_id else response

    async def _replace(self, key: tuple[str, int], pending: Any) -> Any:
        response = await maybe_await(pending)
        if response.error_code == ErrorCode.MEMBER_ID_REQUIRED:
            self.expire(key[0], self._issued.get(key, ""))
            self._issued[key] = response.member_id
        return response

    def expire(self, group_id: str, member_id: str) -> None:
        """Expire a member ID if it is still pending."""

        def is_pending(machine: GroupMachine) -> bool:
            return group_id in machine.groups and member_id in machine.groups[group_id].pending_joins

        def decide(machine: GroupMachine, now_ms: int) -> Decision:
            return machine.expire(("session", group_id, member_id), now_ms)

        if self._groups.read(group_id, is_pending, lambda _: False):
            self._groups.runtime.execute(self._groups.partition_for(group_id), decide)
