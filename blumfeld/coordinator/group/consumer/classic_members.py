"""JoinGroup, SyncGroup, Heartbeat and LeaveGroup for classic-protocol members of a consumer group.

The coordinator takes the role of the group leader. JoinGroup returns without waiting for other members and uses the
member epoch as the generation. SyncGroup returns the member's current assignment. Heartbeat returns
REBALANCE_IN_PROGRESS if the member has partitions to revoke or receive, which makes the member rejoin.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.coordinator.group.consumer import conversion, protocol
from blumfeld.coordinator.group.consumer.member import ClassicMembership, ConsumerMember, MemberState
from blumfeld.coordinator.group.consumer.membership import KIND, Membership, check_instance
from blumfeld.coordinator.group.join import FIRST_VERSION_WITH_MEMBER_IDS, FIRST_VERSION_WITH_SKIP_ASSIGNMENT, Join
from blumfeld.coordinator.group.modern.errors import RequestRejected
from blumfeld.coordinator.group.rebalance import join_response, sync_error
from blumfeld.coordinator.runtime.decision import NOTHING, Completion, Decision
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.messages.join_group import JoinGroupResponse
from blumfeld.protocol.messages.leave_group import LeaveGroupResponse
from blumfeld.protocol.messages.sync_group import SyncGroupResponse
from blumfeld.protocol.primitives import uuid_to_text

if TYPE_CHECKING:
    from blumfeld.coordinator.group.consumer.group import ConsumerGroup
    from blumfeld.coordinator.group.modern.kind import GroupShardState
    from blumfeld.coordinator.runtime.decision import LogRecord, Ticket
    from blumfeld.protocol.messages.heartbeat import HeartbeatRequest
    from blumfeld.protocol.messages.leave_group import LeaveGroupRequest
    from blumfeld.protocol.messages.sync_group import SyncGroupRequest

PROTOCOL_TYPE = "consumer"


class ClassicMembers:
    """The handler of classic-protocol requests for consumer groups."""

    def __init__(self, shard: GroupShardState, membership: Membership) -> None:
        self._shard = shard
        self._membership = membership
        self._timers = shard.timers
        self._rejoining: set[tuple[str, str]] = set()

    # --- JoinGroup -------------------------------------------------------------------------------------------------

    def join(self, join: Join, group: ConsumerGroup, now_ms: int) -> Decision:
        """Add or update a classic member and reconcile its assignment, without waiting for other members."""
        request = join.request
        if self._shard.config.consumer_migration_policy == "disabled":
            return join.reject(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
        member_id = request.member_id or uuid_to_text(self._shard.entropy.uuid())
        if not group.has_room_for(member_id, request.group_instance_id, self._shard.config.consumer_max_size):
            return join.reject(ErrorCode.GROUP_MAX_SIZE_REACHED)
        if request.protocol_type != PROTOCOL_TYPE or not _is_supported(group, join):
            return join.reject(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
        needs_id = join.version >= FIRST_VERSION_WITH_MEMBER_IDS and request.group_instance_id is None
        if needs_id and not request.member_id:
            return join.reject(ErrorCode.MEMBER_ID_REQUIRED, member_id)
        try:
            return self._join(join, group, member_id, now_ms)
        except RequestRejected as rejection:
            return join.reject(rejection.error)
        except ProtocolError:
            return join.reject(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)

    def _join(self, join: Join, group: ConsumerGroup, member_id: str, now_ms: int) -> Decision:
        request = join.request
        subscription = protocol.subscription(join.protocols[0].metadata)
        to_write: list[LogRecord] = []
        replaced = group.static_member(request.group_instance_id)
        before = self._membership.get_or_create_member(
            group,
            member_id,
            request.group_instance_id,
            may_join=request.group_instance_id is None or not request.member_id,
            is_classic=True,
            to_write=to_write,
        )
        if replaced is not None and replaced.classic is None and not request.member_id and self._becomes_classic(group):
            return self._join_classic_group(join, group, replaced, member_id, now_ms)
        after = before._replace(
            instance_id=request.group_instance_id or before.instance_id,
            rack_id=subscription.rack_id or before.rack_id,
            rebalance_timeout_ms=join.rebalance_timeout_ms,
            subscribed_topics=tuple(sorted(set(subscription.topics))),
            subscribed_regex="",
            client_id=join.client.client_id,
            client_host=join.client.host,
            classic=ClassicMembership(request.session_timeout_ms, join.protocols),
        )
        metadata = self._shard.metadata
        owned = {
            topic.id: part.partitions
            for part in subscription.owned_partitions
            if (topic := metadata.topic(part.topic)) is not None
        }
        after = self._membership.update_member(group, before, after, owned, now_ms, to_write)

        def joined() -> Decision:
            key = (group.group_id, member_id)
            self._timers.cancel((KIND, "join", *key))
            self._rejoining.discard(key)
            self._membership.renew_session(*key, request.session_timeout_ms)
            self._timers.schedule((KIND, "sync", *key), join.rebalance_timeout_ms)
            return NOTHING

        responses = [Completion(join.ticket, _join_response(join, after))]
        if to_write:
            return Decision(to_write, responses, then=joined)
        joined()
        return Decision(responses=responses, await_commit=True)

    def _becomes_classic(self, group: ConsumerGroup) -> bool:
        """Return whether a consumer group can become a classic group once one consumer-protocol member is replaced.

        All other members must already use the classic protocol. The migration policy and `group.max.size` must also
        allow the downgrade.
        """
        config = self._shard.config
        are_classic = group.classic_members == len(group.members) - 1
        return are_classic and config.can_downgrade and len(group.members) <= config.max_size

    def _join_classic_group(
        self, join: Join, group: ConsumerGroup, replaced: ConsumerMember, member_id: str, now_ms: int
    ) -> Decision:
        """Convert a consumer group to a classic group, and respond to JoinGroup without waiting for other members.

        This happens when the last consumer-protocol member is a static member that restarts with the classic protocol.
        If the assignment can stay, the member becomes the leader, because only a leader watches the subscribed topics.
        Otherwise the group rebalances, which the member learns from its SyncGroup response.
        """
        if len(group.members) == 1:
            return self._shard.join_handler.create(join, now_ms, group.tombstones())
        leads = self._keeps_assignment(join, group, replaced)
        member = replaced._replace(
            member_id=member_id,
            rebalance_timeout_ms=join.rebalance_timeout_ms,
            client_id=join.client.client_id,
            client_host=join.client.host,
            classic=ClassicMembership(join.request.session_timeout_ms, join.protocols),
        )
        leader = member_id if leads else None
        to_write, memberships = conversion.downgrade(self._shard, group, [replaced], now_ms, member, leader)

        def finish_downgrade() -> Decision:
            conversion.complete_downgrade(self._shard, group.group_id, memberships, now_ms)
            classic = self._shard.classic[group.group_id]
            classic.members[member_id].connection_id = join.client.connection_id
            response = join_response(classic, member_id, with_members=leads, skip_assignment=leads)
            return Decision(responses=[Completion(join.ticket, response)])

        return Decision(to_write, then=finish_downgrade)

    def _keeps_assignment(self, join: Join, group: ConsumerGroup, replaced: ConsumerMember) -> bool:
        """Return whether a downgrade needs no rebalance.

        The target assignment must be current, every member must have reached it, and the joining member must be able
        to become the leader without computing an assignment (KIP-814).
        """
        topics = protocol.subscription(join.protocols[0].metadata).topics
        owned = {(topic_id, p) for topic_id, partitions in replaced.owned.items() for p in partitions}
        target = {(topic_id, p) for topic_id, partitions in group.target_of(replaced).items() for p in partitions}
        return (
            join.version >= FIRST_VERSION_WITH_SKIP_ASSIGNMENT
            and set(topics) == set(replaced.subscribed_topics)
            and not replaced.subscribed_regex
            and group.assignment_epoch == group.epoch
            and group.metadata_hash == self._shard.hashes.of_topics(group.topics_without(()))
            and owned == target
            and all(m is replaced or m.is_reconciled_to(group.epoch) for m in group.members.values())
        )

    # --- SyncGroup and Heartbeat -----------------------------------------------------------------------------------

    def sync(self, request: SyncGroupRequest, group: ConsumerGroup, ticket: Ticket) -> Decision:
        """Return the member's current assignment in a SyncGroup response."""
        try:
            member, classic = _get_classic_member(group, request.member_id, request.group_instance_id)
        except RequestRejected as rejection:
            return Decision(responses=[Completion(ticket, sync_error(rejection.error))])
        error = ErrorCode.NONE
        name = classic.protocols[0].name
        if member.member_epoch != request.generation_id:
            error = ErrorCode.ILLEGAL_GENERATION
        elif request.protocol_type not in (None, PROTOCOL_TYPE) or request.protocol_name not in (None, name):
            error = ErrorCode.INCONSISTENT_GROUP_PROTOCOL
        elif group.assignment_epoch > member.member_epoch and member.state is not MemberState.UNREVOKED_PARTITIONS:
            self._await_join(group, member)
            error = ErrorCode.REBALANCE_IN_PROGRESS
        if error is not ErrorCode.NONE:
            return Decision(responses=[Completion(ticket, sync_error(error))])
        key = (group.group_id, member.member_id)
        self._timers.cancel((KIND, "sync", *key))
        self._membership.renew_session(*key, classic.session_timeout_ms)
        owned = {topic_id: tuple(epochs) for topic_id, epochs in member.owned.items()}
        response = SyncGroupResponse(
            error_code=ErrorCode.NONE,
            protocol_type=request.protocol_type,
            protocol_name=request.protocol_name,
            assignment=protocol.assignment(self._shard.metadata, owned, classic.protocols[0].metadata),
        )
        return Decision(responses=[Completion(ticket, response)], await_commit=True)

    def heartbeat(self, request: HeartbeatRequest, group: ConsumerGroup) -> ErrorCode:
        """Handle a classic member's Heartbeat request: renew its session and return an error code.

        The code is REBALANCE_IN_PROGRESS if the member must rejoin to update its assignment.
        """
        try:
            member, classic = _get_classic_member(group, request.member_id, request.group_instance_id)
        except RequestRejected as rejection:
            return rejection.error
        if member.member_epoch != request.generation_id:
            return ErrorCode.ILLEGAL_GENERATION
        self._membership.renew_session(group.group_id, member.member_id, classic.session_timeout_ms)
        if group.needs_metadata_refresh:
            self._timers.schedule((KIND, "refresh", group.group_id), 0)
        is_behind = (
            member.member_epoch < group.assignment_epoch
            or member.state is MemberState.UNREVOKED_PARTITIONS
            or (member.state is MemberState.UNRELEASED_PARTITIONS and not group.has_unreleased_partitions(member))
        )
        if not is_behind:
            return ErrorCode.NONE
        self._await_join(group, member)
        return ErrorCode.REBALANCE_IN_PROGRESS

    def _await_join(self, group: ConsumerGroup, member: ConsumerMember) -> None:
        """Start the timer within which a classic member must send JoinGroup, unless that timer is already running.

        The timer lasts for the member's rebalance timeout.
        """
        key = (group.group_id, member.member_id)
        if key not in self._rejoining:
            self._rejoining.add(key)
            self._timers.schedule((KIND, "join", *key), member.rebalance_timeout_ms)

    def on_member_removed(self, group_id: str, member_id: str) -> None:
        """Discard the state that tracks whether a classic member must rejoin, because the member was removed."""
        self._rejoining.discard((group_id, member_id))

    # --- LeaveGroup ------------------------------------------------------------------------------------------------

    def leave(self, request: LeaveGroupRequest, group: ConsumerGroup, ticket: Ticket, now_ms: int) -> Decision:
        """Handle a LeaveGroup request, which can remove members of either protocol.

        Administrators use this request to remove static members.
        """
        response = LeaveGroupResponse(error_code=ErrorCode.NONE)
        leaving: dict[str, ConsumerMember] = {}
        for leaving_member in request.members:
            error, member = ErrorCode.UNKNOWN_MEMBER_ID, group.members.get(leaving_member.member_id)
            if leaving_member.group_instance_id is not None:
                member = group.static_member(leaving_member.group_instance_id)
            if member is not None and leaving_member.member_id and member.member_id != leaving_member.member_id:
                error = ErrorCode.FENCED_INSTANCE_ID
            elif member is not None:
                error = ErrorCode.NONE
                leaving[member.member_id] = member
            response.members.append(
                LeaveGroupResponse.Member(
                    member_id=leaving_member.member_id,
                    group_instance_id=leaving_member.group_instance_id,
                    error_code=error,
                )
            )
        return self._membership.fence(
            group, list(leaving.values()), [Completion(ticket, response)], "it sent a LeaveGroup request", now_ms
        )


def _is_supported(group: ConsumerGroup, join: Join) -> bool:
    """Return whether the joining member supports a protocol that every classic member of the group also supports."""
    names = [name for name, _ in join.protocols]
    return any(group.classic_protocols.get(name, 0) == group.classic_members for name in names)


def _get_classic_member(
    group: ConsumerGroup, member_id: str, instance_id: str | None
) -> tuple[ConsumerMember, ClassicMembership]:
    member = group.members.get(member_id) if instance_id is None else group.static_member(instance_id)
    if member is not None and instance_id is not None:
        check_instance(member, member_id, instance_id)
    if member is None or member.classic is None:
        raise RequestRejected(
            ErrorCode.UNKNOWN_MEMBER_ID,
            f"Member {member_id} is not a classic-protocol member of group {group.group_id}.",
        )
    return member, member.classic


def _join_response(join: Join, member: ConsumerMember) -> JoinGroupResponse:
    return JoinGroupResponse(
        error_code=ErrorCode.NONE,
        generation_id=member.member_epoch,
        protocol_type=PROTOCOL_TYPE,
        protocol_name=join.protocols[0].name,
        leader="",
        member_id=member.member_id,
        members=[],
    )
