"""JoinGroup handling for classic groups, including required member IDs (KIP-394) and static members (KIP-345).

The group state is in `classic`, and the rebalance phases are in `rebalance`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.coordinator.group import records
from blumfeld.coordinator.group.classic import ClassicGroup, max_metadata_bytes
from blumfeld.coordinator.group.config import (
    MAX_PENDING_JOINS,
    MEMBER_ID_PREFIX_CHARACTERS,
    NEW_MEMBER_JOIN_TIMEOUT_MS,
    GroupConfig,
)
from blumfeld.coordinator.group.member import Client, Member, MemberProtocol, distinct_protocols
from blumfeld.coordinator.group.rebalance import Rebalances, join_error, join_response, sync_error
from blumfeld.coordinator.group.state import GroupState
from blumfeld.coordinator.runtime.decision import Completion, Decision, Ticket
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.coordinator.runtime.decision import LogRecord
    from blumfeld.env.entropy import Entropy
    from blumfeld.protocol.messages.join_group import JoinGroupRequest

FIRST_VERSION_WITH_MEMBER_IDS = 4
FIRST_VERSION_WITH_SKIP_ASSIGNMENT = 9


class Join(NamedTuple):
    """A JoinGroup request with its API version, its client and the handle used to respond to it."""

    request: JoinGroupRequest
    version: int
    client: Client
    ticket: Ticket
    protocols: tuple[MemberProtocol, ...]

    @classmethod
    def of(cls, request: JoinGroupRequest, version: int, client: Client, ticket: Ticket) -> Join:
        return cls(request, version, client, ticket, distinct_protocols(request.protocols))

    @property
    def rebalance_timeout_ms(self) -> int:
        """The rebalance timeout. Version 0 has no such field and uses the session timeout."""
        return self.request.session_timeout_ms if self.version == 0 else max(self.request.rebalance_timeout_ms, 0)

    def reject(self, error: ErrorCode, member_id: str = "") -> Decision:
        return Decision(responses=[Completion(self.ticket, join_error(error, member_id))])


class JoinHandler:
    """The JoinGroup handler for classic groups."""

    def __init__(
        self,
        groups: dict[str, ClassicGroup],
        rebalances: Rebalances,
        config: GroupConfig,
        entropy: Entropy,
        max_record_bytes: Callable[[], int],
    ) -> None:
        self._groups = groups
        self._max_record_bytes = max_record_bytes
        self._rebalances = rebalances
        self._config = config
        self._entropy = entropy

    def join(self, join: Join, now_ms: int) -> Decision:
        """Respond to a JoinGroup request, or hold it until the join phase completes."""
        request = join.request
        group = self._groups.get(request.group_id)
        if group is None:
            return self.create(join, now_ms)
        if not self._has_capacity(group, request.member_id):
            return self._reject_group_full(join, group, now_ms)
        if not self._fits_in_record(group, join):
            return join.reject(ErrorCode.GROUP_MAX_SIZE_REACHED)
        if not group.supports(request.protocol_type, (name for name, _ in join.protocols)):
            return join.reject(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, request.member_id)
        if request.member_id:
            return self._join_with_id(join, group, now_ms)
        if request.group_instance_id is not None:
            return self._join_static(join, group, now_ms)
        return self._join_new(join, group, now_ms)

    def create(self, join: Join, now_ms: int, before: Iterable[LogRecord] = ()) -> Decision:
        """Write the metadata record of a new classic group, then add its first member.

        If an empty group of another type has the same ID, `before` holds the tombstones that delete it.
        """
        if join.request.member_id:
            return join.reject(ErrorCode.UNKNOWN_MEMBER_ID, join.request.member_id)
        if not join.request.protocol_type or not join.protocols:
            return join.reject(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
        record = records.new_group(join.request.group_id, now_ms)
        return Decision([*before, record], then=lambda: self.join(join, now_ms))

    def _has_capacity(self, group: ClassicGroup, member_id: str) -> bool:
        """Return whether group.max.size allows the member to join.

        During a rebalance only the members that have rejoined are counted, so a group that is too large shrinks.
        """
        if group.state is GroupState.EMPTY:
            return True
        member = group.members.get(member_id)
        if group.state is GroupState.PREPARING_REBALANCE:
            has_joined = member is not None and member.join_ticket is not None
            return has_joined or group.awaiting_join < self._config.max_size
        return member is not None or len(group.members) < self._config.max_size

    def _fits_in_record(self, group: ClassicGroup, join: Join) -> bool:
        """Return whether the group metadata record would still fit in one batch after the member joins.

        If the record were too large, every SyncGroup request would fail.
        """
        request = join.request
        member = group.members.get(request.member_id or group.static_member(request.group_instance_id) or "")
        current_bytes = 0 if member is None else max_metadata_bytes(member.protocols)
        return group.metadata_bytes - current_bytes + max_metadata_bytes(join.protocols) <= self._max_record_bytes()

    def _reject_group_full(self, join: Join, group: ClassicGroup, now_ms: int) -> Decision:
        """Reject a join because the group is full.

        If the sender is already a member, it is removed from the group, so that the rebalance does not wait for it.
        """
        responses = [Completion(join.ticket, join_error(ErrorCode.GROUP_MAX_SIZE_REACHED, ""))]
        self._rebalances.remove_member(group, join.request.member_id, responses)
        return self._rebalances.complete_if_all_joined(group, now_ms, responses)

    # --- Joins without a member ID ---

    def _join_new(self, join: Join, group: ClassicGroup, now_ms: int) -> Decision:
        member_id = self._new_member_id(join.client.client_id)
        if join.version < FIRST_VERSION_WITH_MEMBER_IDS:
            return self._add(join, group, member_id, now_ms)
        if len(group.pending_joins) >= MAX_PENDING_JOINS:
            return join.reject(ErrorCode.GROUP_MAX_SIZE_REACHED)
        self._rebalances.await_pending(group, member_id, join.request.session_timeout_ms)
        return join.reject(ErrorCode.MEMBER_ID_REQUIRED, member_id)

    def _join_static(self, join: Join, group: ClassicGroup, now_ms: int) -> Decision:
        instance_id = join.request.group_instance_id
        assert instance_id is not None
        member_id = self._new_member_id(instance_id)
        old_member_id = group.static_members.get(instance_id)
        if old_member_id is None:
            return self._add(join, group, member_id, now_ms)
        if group.state is GroupState.STABLE:
            chosen = group.select_protocol({old_member_id: join.protocols})
            if chosen == group.protocol_name:
                return self._replace_without_rebalance(join, group, old_member_id, member_id)
        return self._replace(join, group, old_member_id, member_id, now_ms)

    def _add(self, join: Join, group: ClassicGroup, member_id: str, now_ms: int) -> Decision:
        request = join.request
        member = Member(
            member_id,
            request.group_instance_id,
            join.client,
            rebalance_timeout_ms=join.rebalance_timeout_ms,
            session_timeout_ms=request.session_timeout_ms,
            protocols=join.protocols,
        )
        member.is_new = True
        self._rebalances.extend_initial_delay(group, now_ms)
        if not group.members:
            group.protocol_type = request.protocol_type
        group.add(member, join.ticket)
        self._rebalances.renew_session(group, member, NEW_MEMBER_JOIN_TIMEOUT_MS)
        return self._rebalances.prepare_or_complete(
            group, now_ms, [], f"member {member_id} joined{_reason_suffix(request)}"
        )

    # --- Restarted static members ---

    def _replace(self, join: Join, group: ClassicGroup, old_member_id: str, member_id: str, now_ms: int) -> Decision:
        """Give a static member a new member ID, fence the old ID, and rebalance the group."""
        responses: list[Completion] = []
        old = group.members[old_member_id]
        if old.join_ticket is not None:
            responses.append(Completion(old.join_ticket, join_error(ErrorCode.FENCED_INSTANCE_ID, old_member_id)))
        if old.sync_ticket is not None:
            responses.append(Completion(old.sync_ticket, sync_error(ErrorCode.FENCED_INSTANCE_ID)))
        self._rebalances.cancel_session(group, old_member_id)
        member = group.rename_static(old_member_id, member_id)
        self._update(join, group, member)
        self._rebalances.renew_session(group, member)
        group.await_join(member, join.ticket)
        reason = f"static member {join.request.group_instance_id} rejoined{_reason_suffix(join.request)}"
        return self._rebalances.prepare_or_complete(group, now_ms, responses, reason)

    def _replace_without_rebalance(
        self, join: Join, group: ClassicGroup, old_member_id: str, member_id: str
    ) -> Decision:
        """Give a restarted static member a new member ID without a rebalance.

        This is possible only if the group is Stable and its selected protocol does not change.
        """
        old_leader = group.leader
        old = group.members[old_member_id]
        renamed = Member(
            member_id,
            old.instance_id,
            Client(old.client_id, old.client_host, join.client.connection_id),
            rebalance_timeout_ms=join.rebalance_timeout_ms,
            session_timeout_ms=join.request.session_timeout_ms,
            protocols=join.protocols,
            assignment=old.assignment,
        )
        members = [renamed if m is old else m for m in group.members.values()]
        record = records.stable_group(
            group,
            [(member, member.assignment) for member in members],
            leader=member_id if old_leader == old_member_id else old_leader,
            timestamp_ms=group.state_timestamp_ms,
        )

        def replaced() -> Decision:
            self._rebalances.cancel_session(group, old_member_id)
            self._rebalances.mark_synced(group, old_member_id)
            member = group.members[member_id]
            self._update(join, group, member)
            member.connection_id = join.client.connection_id
            self._rebalances.renew_session(group, member)
            is_leader = group.leader == member_id
            if join.version >= FIRST_VERSION_WITH_SKIP_ASSIGNMENT:
                response = join_response(group, member_id, with_members=is_leader, skip_assignment=is_leader)
            else:
                response = join_response(group, member_id, leader=old_leader)
            return Decision(responses=[Completion(join.ticket, response)])

        return Decision([record], then=replaced)

    # --- Joins with a member ID ---

    def _join_with_id(self, join: Join, group: ClassicGroup, now_ms: int) -> Decision:
        member_id = join.request.member_id
        if member_id in group.pending_joins:
            if join.request.group_instance_id is not None:
                return join.reject(ErrorCode.UNKNOWN_MEMBER_ID, member_id)
            return self._add(join, group, member_id, now_ms)
        error = group.validate_member(member_id, join.request.group_instance_id)
        if error is not ErrorCode.NONE or group.state is GroupState.EMPTY:
            return join.reject(error or ErrorCode.UNKNOWN_MEMBER_ID, member_id)
        member = group.members[member_id]
        is_leader = group.leader == member_id
        is_unchanged = member.protocols == join.protocols
        if group.state is GroupState.COMPLETING_REBALANCE and is_unchanged:
            # The member may have missed its JoinGroup response, so send the response again.
            return Decision(
                responses=[Completion(join.ticket, join_response(group, member_id, with_members=is_leader))]
            )
        if group.state is GroupState.STABLE and is_unchanged and not is_leader:
            return Decision(responses=[Completion(join.ticket, join_response(group, member_id))])
        return self._rejoin(join, group, member, now_ms)

    def _rejoin(self, join: Join, group: ClassicGroup, member: Member, now_ms: int) -> Decision:
        """Update a rejoining member's protocols and timeouts, then start or continue a rebalance."""
        responses: list[Completion] = []
        if member.join_ticket is not None:
            # The client has abandoned its earlier JoinGroup. Kafka would never respond to that request.
            responses.append(
                Completion(member.join_ticket, join_error(ErrorCode.REBALANCE_IN_PROGRESS, member.member_id))
            )
        self._update(join, group, member)
        group.await_join(member, join.ticket)
        reason = f"member {member.member_id} rejoined{_reason_suffix(join.request)}"
        return self._rebalances.prepare_or_complete(group, now_ms, responses, reason)

    def _update(self, join: Join, group: ClassicGroup, member: Member) -> None:
        group.update(
            member,
            join.protocols,
            rebalance_timeout_ms=join.rebalance_timeout_ms,
            session_timeout_ms=join.request.session_timeout_ms,
        )
        member.connection_id = join.client.connection_id

    def _new_member_id(self, prefix: str) -> str:
        text = self._entropy.uuid().hex()
        prefix = prefix[:MEMBER_ID_PREFIX_CHARACTERS]
        return f"{prefix}-{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"


def _reason_suffix(request: JoinGroupRequest) -> str:
    return f" ({request.reason[:255]!r})" if request.reason else ""
