"""The handlers of SyncGroup, Heartbeat and LeaveGroup for classic groups.

A generation is persisted when the leader sends SyncGroup. Its record holds every member's subscription and assignment,
and no member receives an assignment before that record is committed.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from blumfeld.coordinator.group import records
from blumfeld.coordinator.group.rebalance import Rebalances, sync_error, sync_response
from blumfeld.coordinator.group.state import GroupState
from blumfeld.coordinator.runtime.decision import Completion, Decision, Ticket
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.leave_group import LeaveGroupResponse

if TYPE_CHECKING:
    from blumfeld.coordinator.group.classic import ClassicGroup
    from blumfeld.coordinator.group.member import Member
    from blumfeld.protocol.messages.heartbeat import HeartbeatRequest
    from blumfeld.protocol.messages.leave_group import LeaveGroupRequest
    from blumfeld.protocol.messages.sync_group import SyncGroupRequest


class SyncHandler:
    """The SyncGroup, Heartbeat and LeaveGroup handler for classic groups."""

    def __init__(self, groups: dict[str, ClassicGroup], rebalances: Rebalances) -> None:
        self._groups = groups
        self._rebalances = rebalances

    # --- SyncGroup -------------------------------------------------------------------------------------------------

    def sync(self, request: SyncGroupRequest, ticket: Ticket, now_ms: int) -> Decision:
        """Handle a SyncGroup request for a classic group.

        The leader's request stores the assignments of all members. Every other member receives its assignment, and
        waits if the leader has not sent it yet.
        """
        group = self._groups.get(request.group_id)
        if group is None or group.state is GroupState.EMPTY:
            return _reject_sync(ticket, ErrorCode.UNKNOWN_MEMBER_ID)
        error = group.validate_member(
            request.member_id, request.group_instance_id
        ) or _validate_generation_and_protocol(group, request)
        if error is not ErrorCode.NONE:
            return _reject_sync(ticket, error)
        if group.state is GroupState.PREPARING_REBALANCE:
            return _reject_sync(ticket, ErrorCode.REBALANCE_IN_PROGRESS)
        member = group.members[request.member_id]
        if group.state is GroupState.STABLE:
            self._rebalances.mark_synced(group, request.member_id)
            return Decision(responses=[Completion(ticket, sync_response(group, member))], await_commit=True)
        if request.member_id == group.leader:
            return self._store_assignments(group, request, ticket, now_ms)
        self._rebalances.mark_synced(group, request.member_id)
        responses = []
        if member.sync_ticket is not None:
            responses.append(Completion(member.sync_ticket, sync_error(ErrorCode.REBALANCE_IN_PROGRESS)))
        member.sync_ticket = ticket
        return Decision(responses=responses)

    def _store_assignments(
        self, group: ClassicGroup, request: SyncGroupRequest, ticket: Ticket, now_ms: int
    ) -> Decision:
        """Write the group metadata record with the leader's assignment, and respond to all waiting members."""
        assignments = {assignment.member_id: assignment.assignment for assignment in request.assignments}
        record = records.stable_group(
            group,
            [(member, assignments.get(member.member_id, b"")) for member in group.members.values()],
            leader=group.leader,
            timestamp_ms=now_ms,
        )

        def written() -> Decision:
            leader = group.members[request.member_id]
            self._rebalances.mark_synced(group, leader.member_id)
            recipients = [(leader, ticket)]
            for member in group.members.values():
                if member.sync_ticket is not None:
                    recipients.append((member, member.sync_ticket))
                    member.sync_ticket = None
                    member.has_queued_response = True
            return Decision(responses=self._sync_responses(group, recipients))

        return Decision([record], then=written)

    def _sync_responses(self, group: ClassicGroup, recipients: list[tuple[Member, Ticket]]) -> Iterator[Completion]:
        """Yield the SyncGroup responses, starting each member's session as its response is sent."""
        for member, ticket in recipients:
            self._rebalances.on_response_sent(group, member)
            yield Completion(ticket, sync_response(group, member))

    # --- Heartbeat -------------------------------------------------------------------------------------------------

    def heartbeat(self, request: HeartbeatRequest) -> ErrorCode:
        """Handle a Heartbeat request: renew the member's session and return an error code.

        The code is REBALANCE_IN_PROGRESS while the group is waiting for its members to rejoin.
        """
        group = self._groups.get(request.group_id)
        if group is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        error = group.validate_member(request.member_id, request.group_instance_id)
        if error is not ErrorCode.NONE:
            return error
        if request.generation_id != group.generation:
            return ErrorCode.ILLEGAL_GENERATION
        self._rebalances.renew_session(group, group.members[request.member_id])
        is_preparing = group.state is GroupState.PREPARING_REBALANCE
        return ErrorCode.REBALANCE_IN_PROGRESS if is_preparing else ErrorCode.NONE

    # --- LeaveGroup ------------------------------------------------------------------------------------------------

    def leave(self, request: LeaveGroupRequest, ticket: Ticket, now_ms: int) -> Decision:
        """Handle a LeaveGroup request: remove the members and rebalance the group.

        A member is identified by its member ID or, if it is static, by its instance ID (KIP-345).
        """
        group = self._groups.get(request.group_id)
        responses: list[Completion] = []
        response = LeaveGroupResponse(error_code=ErrorCode.NONE)
        members_before = len(group.members) if group is not None else 0
        for member in request.members:
            error = ErrorCode.UNKNOWN_MEMBER_ID
            if group is not None:
                error = self._remove_member(group, member, responses)
            response.members.append(
                LeaveGroupResponse.Member(
                    member_id=member.member_id, group_instance_id=member.group_instance_id, error_code=error
                )
            )
        responses.append(Completion(ticket, response))
        removed_count = members_before - len(group.members) if group is not None else 0
        if group is None or (not removed_count and group.state is not GroupState.PREPARING_REBALANCE):
            return Decision(responses=responses)
        return self._rebalances.prepare_or_complete(
            group, now_ms, responses, f"{removed_count} member(s) left the group"
        )

    def _remove_member(
        self, group: ClassicGroup, leaving_member: LeaveGroupRequest.Member, responses: list[Completion]
    ) -> ErrorCode:
        member_id = leaving_member.member_id
        if not member_id:
            static_member_id = group.static_member(leaving_member.group_instance_id)
            if static_member_id is None:
                return ErrorCode.UNKNOWN_MEMBER_ID
            member_id = static_member_id
        elif member_id not in group.pending_joins:
            error = group.validate_member(member_id, leaving_member.group_instance_id)
            if error is not ErrorCode.NONE:
                return error
        self._rebalances.remove_member(group, member_id, responses)
        return ErrorCode.NONE


def _reject_sync(ticket: Ticket, error: ErrorCode) -> Decision:
    return Decision(responses=[Completion(ticket, sync_error(error))])


def _validate_generation_and_protocol(group: ClassicGroup, request: SyncGroupRequest) -> ErrorCode:
    """Check a SyncGroup request's generation and protocol (KIP-559). Null protocol fields are not checked."""
    if request.generation_id != group.generation:
        return ErrorCode.ILLEGAL_GENERATION
    for requested, expected in (
        (request.protocol_type, group.protocol_type),
        (request.protocol_name, group.protocol_name),
    ):
        if requested is not None and expected is not None and requested != expected:
            return ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    return ErrorCode.NONE
