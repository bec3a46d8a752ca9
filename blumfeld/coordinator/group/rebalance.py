"""The rebalance phases of a classic group, shared by JoinGroup, SyncGroup, LeaveGroup and timeouts.

The module uses these timers:

- session (group, member): the member must send a heartbeat.
- join (group): the join phase completes with the members that have rejoined.
- sync (group): members that have not sent SyncGroup are removed.

A method that takes a `responses` list appends its responses to that list. A returned `Decision` holds the records to
write and the responses to send.

Invariant: a group in PreparingRebalance has a join timer, and a group in CompletingRebalance has a sync timer.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from itertools import chain
from typing import TYPE_CHECKING

from blumfeld.coordinator.group import records
from blumfeld.coordinator.group.state import GroupState
from blumfeld.coordinator.runtime.decision import NOTHING, Completion, Decision
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.join_group import JoinGroupResponse
from blumfeld.protocol.messages.sync_group import SyncGroupResponse

if TYPE_CHECKING:
    from blumfeld.coordinator.group.classic import ClassicGroup
    from blumfeld.coordinator.group.config import GroupConfig
    from blumfeld.coordinator.group.member import Member
    from blumfeld.coordinator.runtime.decision import Ticket, Timers

_log = logging.getLogger(__name__)

RETRY_MS = 1_000
"""The delay before a failed write of an empty group's metadata is retried.

It is also the minimum time that a rebalance waits if the only members left are static members that have not rejoined.
"""


def join_error(error: ErrorCode, member_id: str) -> JoinGroupResponse:
    """Return a JoinGroup error response."""
    return JoinGroupResponse(error_code=error, protocol_name=None, leader="", member_id=member_id, members=[])


def sync_error(error: ErrorCode) -> SyncGroupResponse:
    """Return a SyncGroup error response."""
    return SyncGroupResponse(error_code=error, assignment=b"")


def join_response(
    group: ClassicGroup,
    member_id: str,
    *,
    leader: str | None = None,
    with_members: bool = False,
    skip_assignment: bool = False,
) -> JoinGroupResponse:
    """Return a successful JoinGroup response for a member of the current generation.

    Args:
        leader: The leader to report, if it differs from the group's current leader.
        with_members: Include all members' subscriptions, which the leader needs.
        skip_assignment: Instruct the leader to keep the current assignment (KIP-814).
    """
    members = (
        [
            JoinGroupResponse.Member(
                member_id=member.member_id,
                group_instance_id=member.instance_id,
                metadata=member.metadata(group.protocol_name) or b"",
            )
            for member in group.members.values()
        ]
        if with_members
        else []
    )
    return JoinGroupResponse(
        error_code=ErrorCode.NONE,
        generation_id=group.generation,
        protocol_type=group.protocol_type,
        protocol_name=group.protocol_name,
        leader=(group.leader if leader is None else leader) or "",
        skip_assignment=skip_assignment,
        member_id=member_id,
        members=members,
    )


def sync_response(group: ClassicGroup, member: Member) -> SyncGroupResponse:
    """Return a successful SyncGroup response with the member's assignment."""
    return SyncGroupResponse(
        error_code=ErrorCode.NONE,
        protocol_type=group.protocol_type,
        protocol_name=group.protocol_name,
        assignment=member.assignment,
    )


class Rebalances:
    """The rebalance logic of all classic groups in one `__consumer_offsets` partition."""

    def __init__(self, timers: Timers, config: GroupConfig) -> None:
        self._timers = timers
        self._config = config

    # --- Sessions ---

    def renew_session(self, group: ClassicGroup, member: Member, timeout_ms: int | None = None) -> None:
        """Restart the member's session timer."""
        self._timers.schedule(
            ("session", group.group_id, member.member_id),
            member.session_timeout_ms if timeout_ms is None else timeout_ms,
        )

    def await_pending(self, group: ClassicGroup, member_id: str, timeout_ms: int) -> None:
        """Register a newly issued member ID as pending.

        The ID expires unless the client sends another JoinGroup request with it within `timeout_ms`.
        """
        group.pending_joins[member_id] = None
        self._timers.schedule(("session", group.group_id, member_id), timeout_ms)

    def cancel_session(self, group: ClassicGroup, member_id: str) -> None:
        self._timers.cancel(("session", group.group_id, member_id))

    def mark_synced(self, group: ClassicGroup, member_id: str) -> None:
        """Record that a member has sent SyncGroup, and cancel the sync timer once all members have."""
        group.pending_syncs.pop(member_id, None)
        if not group.pending_syncs:
            self._timers.cancel(("sync", group.group_id))

    def remove_member(self, group: ClassicGroup, member_id: str, responses: list[Completion]) -> None:
        """Remove a member from the group, and fail its waiting requests with UNKNOWN_MEMBER_ID.

        `member_id` may also be an ID that was issued to a client that has not joined with it yet.
        """
        self.cancel_session(group, member_id)
        member = group.remove(member_id)
        if member is not None:
            self._fail_pending_requests(member, responses)

    def _fail_pending_requests(self, member: Member, responses: list[Completion]) -> None:
        if member.join_ticket is not None:
            responses.append(Completion(member.join_ticket, join_error(ErrorCode.UNKNOWN_MEMBER_ID, "")))
        if member.sync_ticket is not None:
            responses.append(Completion(member.sync_ticket, sync_error(ErrorCode.UNKNOWN_MEMBER_ID)))
        member.join_ticket = member.sync_ticket = None

    # --- PreparingRebalance ---

    def prepare(self, group: ClassicGroup, now_ms: int, responses: list[Completion], reason: str) -> Decision:
        """Start a rebalance, which requires all members to rejoin."""
        if group.state is GroupState.COMPLETING_REBALANCE:
            self._cancel_syncs(group, responses)
        group.pending_syncs.clear()
        self._timers.cancel(("sync", group.group_id))
        was_empty = group.state is GroupState.EMPTY
        group.transition_to(GroupState.PREPARING_REBALANCE, now_ms)
        _log.info("Preparing to rebalance group %s for generation %d: %s", group.group_id, group.generation + 1, reason)
        self._config.causes.record(group.group_id, reason)
        if was_empty:
            group.initial_delay_deadline_ms = now_ms + max(
                group.rebalance_timeout_ms, self._config.initial_rebalance_delay_ms
            )
            self.extend_initial_delay(group, now_ms)
        elif group.has_all_joined:
            return self.complete(group, now_ms, responses)
        else:
            self._timers.schedule(("join", group.group_id), group.rebalance_timeout_ms)
        return Decision(responses=responses)

    def extend_initial_delay(self, group: ClassicGroup, now_ms: int) -> None:
        """Extend the initial rebalance delay after a member has joined a previously empty group."""
        if group.initial_delay_deadline_ms is not None:
            delay_ms = min(self._config.initial_rebalance_delay_ms, group.initial_delay_deadline_ms - now_ms)
            self._timers.schedule(("join", group.group_id), max(delay_ms, 0))

    def prepare_or_complete(
        self, group: ClassicGroup, now_ms: int, responses: list[Completion], reason: str
    ) -> Decision:
        """Start a rebalance, or advance the one in progress.

        A rebalance in progress completes its join phase if all members have rejoined.
        """
        if group.state is GroupState.PREPARING_REBALANCE:
            return self.complete_if_all_joined(group, now_ms, responses)
        return self.prepare(group, now_ms, responses, reason)

    def complete_if_all_joined(self, group: ClassicGroup, now_ms: int, responses: list[Completion]) -> Decision:
        """Complete the join phase if all members have rejoined.

        During the initial rebalance delay, the join phase stays open.
        """
        must_wait = group.previous_state is GroupState.EMPTY or not group.has_all_joined
        if group.state is not GroupState.PREPARING_REBALANCE or must_wait:
            return Decision(responses=responses)
        return self.complete(group, now_ms, responses)

    def _cancel_syncs(self, group: ClassicGroup, responses: list[Completion]) -> None:
        for member in group.members.values():
            member.assignment = b""
            if member.sync_ticket is not None:
                responses.append(Completion(member.sync_ticket, sync_error(ErrorCode.REBALANCE_IN_PROGRESS)))
                member.sync_ticket = None
                self.renew_session(group, member)

    # --- CompletingRebalance ---

    def complete(self, group: ClassicGroup, now_ms: int, responses: list[Completion]) -> Decision:
        """End the join phase of a rebalance and start the next generation.

        Dynamic members that did not rejoin are removed. If no members remain, the group becomes Empty. If the remaining
        members are all static and none has rejoined, the join phase is extended.
        """
        self._timers.cancel(("join", group.group_id))
        for member in list(group.members.values()):
            if member.join_ticket is None and not member.is_static:
                self.remove_member(group, member.member_id, responses)
        if not group.members:
            return self._complete_empty(group, now_ms, responses)
        if not group.elect_leader():
            self._timers.schedule(("join", group.group_id), max(group.rebalance_timeout_ms, RETRY_MS))
            return Decision(responses=responses)
        group.next_generation(now_ms)
        group.initial_delay_deadline_ms = None
        _log.info("Group %s has %d member(s) in generation %d", group.group_id, len(group.members), group.generation)
        recipients = []
        for member in group.members.values():
            recipients.append((member, member.join_ticket))
            group.await_join(member, None)
            member.is_new = False
            member.has_queued_response = True
        assert group.awaiting_join == 0, "the count of pending JoinGroup requests is wrong"
        self._timers.schedule(("sync", group.group_id), group.rebalance_timeout_ms)
        return Decision(
            responses=chain(responses, self._join_responses(group, group.generation, group.leader, recipients))
        )

    def _join_responses(
        self, group: ClassicGroup, generation: int, leader: str | None, recipients: list[tuple[Member, Ticket | None]]
    ) -> Iterator[Completion]:
        """Yield the JoinGroup responses of a new generation.

        Each member's session timer restarts when its response is sent. The member's entry in the group metadata record
        is encoded at the same time, so that the leader's SyncGroup request is faster to handle.
        """
        for member, ticket in recipients:
            self.on_response_sent(group, member)
            if group.generation == generation:
                records.stored(member, group.protocol_name)
            if ticket is None:
                continue
            if group.generation == generation:
                is_leader = member.member_id == leader
                yield Completion(ticket, join_response(group, member.member_id, leader=leader, with_members=is_leader))
            else:  # A later generation has already started.
                yield Completion(ticket, join_error(ErrorCode.REBALANCE_IN_PROGRESS, member.member_id))

    def on_response_sent(self, group: ClassicGroup, member: Member) -> None:
        """Restart a member's session timer when its queued JoinGroup or SyncGroup response is sent."""
        member.has_queued_response = False
        if group.members.get(member.member_id) is member:
            self.renew_session(group, member)

    def _complete_empty(self, group: ClassicGroup, now_ms: int, responses: list[Completion]) -> Decision:
        """Write the group metadata record that moves a group without members to the Empty state.

        If the write fails, the join timer retries it.
        """
        self._timers.schedule(("join", group.group_id), RETRY_MS)

        def emptied() -> Decision:
            _log.info("Group %s is empty in generation %d", group.group_id, group.generation)
            self._timers.cancel(("join", group.group_id))
            return NOTHING

        return Decision([records.emptied_group(group, now_ms)], responses, then=emptied)

    # --- Timers ---

    def expire_session(self, group: ClassicGroup, member_id: str, now_ms: int) -> Decision:
        """Remove a member whose session has timed out, and rebalance the group if necessary.

        A member that is waiting for a JoinGroup or SyncGroup response is kept. If `member_id` was issued to a client
        that never joined with it, the ID is discarded.
        """
        member = group.members.get(member_id)
        if member is not None and member.is_awaiting_response:
            return NOTHING
        responses: list[Completion] = []
        self.remove_member(group, member_id, responses)
        if group.state is GroupState.PREPARING_REBALANCE and group.has_all_joined:
            return self.complete(group, now_ms, responses)
        if member is not None and group.state in (GroupState.STABLE, GroupState.COMPLETING_REBALANCE):
            return self.prepare(group, now_ms, responses, f"the session of member {member_id} timed out")
        return Decision(responses=responses)

    def expire_join(self, group: ClassicGroup, now_ms: int) -> Decision:
        """Complete the join phase when its timer expires."""
        return self.complete(group, now_ms, []) if group.state is GroupState.PREPARING_REBALANCE else NOTHING

    def expire_sync(self, group: ClassicGroup, now_ms: int) -> Decision:
        """Remove the members that did not send SyncGroup in time, and start a rebalance."""
        if group.state not in (GroupState.COMPLETING_REBALANCE, GroupState.STABLE) or not group.pending_syncs:
            return NOTHING
        responses: list[Completion] = []
        assert group.pending_syncs.keys() <= group.members.keys(), "a removed member is expected to send SyncGroup"
        late = list(group.pending_syncs)
        for member_id in late:
            self.remove_member(group, member_id, responses)
        return self.prepare(group, now_ms, responses, f"{len(late)} member(s) did not send SyncGroup in time")
