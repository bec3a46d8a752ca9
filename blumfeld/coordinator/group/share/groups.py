"""The share groups of one `__consumer_offsets` partition: heartbeats, timers and replay.

Only partitions whose share state is initialized are assigned. The share coordinator stores that state, and
`share_group_service` passes the share coordinator's responses to this module. Members share partitions, so there is no
revocation step. The module uses these timers:

- session (group, member): the member must send a heartbeat.
- assign (group): compute the next slice of a target assignment.
- topic-deletion: remove the deleted topics that a failed write has left in the groups.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING

from blumfeld.coordinator.group.modern.assignors.spec import GroupSpec, MemberSpec
from blumfeld.coordinator.group.modern.errors import RequestRejected
from blumfeld.coordinator.group.modern.group import NO_EPOCH, NO_PARTITIONS, Assignment
from blumfeld.coordinator.group.modern.groups import RETRY_MS, ModernGroups
from blumfeld.coordinator.group.modern.target_assignment import TargetAssignmentBuilder
from blumfeld.coordinator.group.share import records, states
from blumfeld.coordinator.group.share.group import ShareGroup, ShareMember, StateTopics
from blumfeld.coordinator.group.share.simple import assign_simple
from blumfeld.coordinator.runtime.decision import NOTHING, Completion, Decision, LogRecord, Ticket
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.share_group_describe import ShareGroupDescribeResponse
from blumfeld.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatResponse

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from blumfeld.coordinator.group.member import Client
    from blumfeld.coordinator.group.modern.assignors.spec import Assignor
    from blumfeld.coordinator.group.modern.kind import GroupShardState
    from blumfeld.coordinator.group.share.group import StatePartitionMetadata
    from blumfeld.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest

_log = logging.getLogger(__name__)

KIND = ShareGroup.KIND
JOINING_EPOCH = 0
LEAVING_EPOCH = -1
ASSIGNOR = "simple"
DELETION_KEY = (KIND, "topic-deletion")

_Assignment = ShareGroupHeartbeatResponse.Assignment
_Described = ShareGroupDescribeResponse.Group
_DescribedAssignment = _Described.Member.Assignment


def heartbeat_error(error: ErrorCode, message: str | None = None) -> ShareGroupHeartbeatResponse:
    """Return a ShareGroupHeartbeat error response."""
    return ShareGroupHeartbeatResponse(
        error_code=error, error_message=message or error.text, member_epoch=0, heartbeat_interval_ms=0
    )


class ShareGroups(ModernGroups[ShareGroup]):
    """The request handlers and timers of the share groups in one `__consumer_offsets` partition."""

    def __init__(self, shard: GroupShardState) -> None:
        super().__init__(shard, ShareGroup)
        self._assigner: TargetAssignmentBuilder[ShareGroup] = TargetAssignmentBuilder(
            KIND, _Assignments(shard), shard.timers
        )

    # --- ShareGroupHeartbeat ---------------------------------------------------------------------------------------

    def heartbeat(self, request: ShareGroupHeartbeatRequest, client: Client, ticket: Ticket, now_ms: int) -> Decision:
        """Handle a ShareGroupHeartbeat request. The response is sent once all earlier writes are committed."""
        try:
            if request.member_epoch == LEAVING_EPOCH:
                return self._leave(request, ticket)
            return self._handle_heartbeat(request, client, ticket, now_ms)
        except RequestRejected as rejection:
            return Decision(responses=[Completion(ticket, heartbeat_error(rejection.error, rejection.message))])

    def _handle_heartbeat(
        self, request: ShareGroupHeartbeatRequest, client: Client, ticket: Ticket, now_ms: int
    ) -> Decision:
        is_joining = request.member_epoch == JOINING_EPOCH
        group = self.group(request.group_id)
        if group is None and is_joining and request.group_id not in self._shard.classic:
            group = None if request.group_id in self._shard.modern else ShareGroup(request.group_id)
        group = group or self.get_for_member(request.group_id)
        before = self._member(group, request, may_join=is_joining)
        after = before._replace(
            rack_id=before.rack_id if request.rack_id is None else request.rack_id,
            client_id=client.client_id,
            client_host=client.host,
            subscribed_topics=before.subscribed_topics
            if request.subscribed_topic_names is None
            else tuple(sorted(set(request.subscribed_topic_names))),
        )
        to_write: list[LogRecord] = []
        epoch, has_changed = self._update_metadata(group, before, after, to_write)
        target_epoch, target = self._target(group, epoch, after, now_ms, to_write)
        after = self._reconcile(group, after, target_epoch, target, has_changed, to_write)
        uninitialized = states.missing(group.states, group.subscribers_with(before, after), self._shard.metadata)
        if uninitialized:
            to_write.append(records.states(group.group_id, states.mark_initializing(group.states, uninitialized)))
        response = ShareGroupHeartbeatResponse(
            error_code=ErrorCode.NONE,
            member_id=after.member_id,
            member_epoch=after.member_epoch,
            heartbeat_interval_ms=self._shard.setting(group.group_id, "share.heartbeat.interval.ms"),
        )
        if is_joining or request.subscribed_topic_names is not None or after.assigned != before.assigned:
            response.assignment = _Assignment(
                topic_partitions=[
                    _Assignment.TopicPartitions(topic_id=topic_id, partitions=list(partitions))
                    for topic_id, partitions in after.assigned.items()
                ]
            )

        def start_timers() -> Decision:
            self._renew_session(group.group_id, after.member_id)
            return NOTHING

        if to_write:
            return Decision(to_write, [Completion(ticket, response)], then=start_timers)
        start_timers()
        return Decision(responses=[Completion(ticket, response)], await_commit=True)

    def _member(self, group: ShareGroup, request: ShareGroupHeartbeatRequest, *, may_join: bool) -> ShareMember:
        """Validate a heartbeat's member ID and epoch, and return the member as it was before the heartbeat."""
        member = group.members.get(request.member_id)
        if member is None and len(group.members) >= self._shard.config.share_max_size:
            raise RequestRejected(
                ErrorCode.GROUP_MAX_SIZE_REACHED,
                f"Group {group.group_id} has reached its maximum size (group.share.max.size).",
            )
        if member is None and not may_join:
            raise RequestRejected(
                ErrorCode.UNKNOWN_MEMBER_ID, f"Member {request.member_id} is not a member of group {group.group_id}."
            )
        if member is None:
            return ShareMember(request.member_id)
        if not may_join and request.member_epoch not in (member.member_epoch, member.previous_epoch):
            raise RequestRejected(
                ErrorCode.FENCED_MEMBER_EPOCH,
                f"The member epoch ({request.member_epoch}) does not match the epoch known to the "
                f"coordinator ({member.member_epoch}). The member must rejoin.",
            )
        return member

    def _update_metadata(
        self, group: ShareGroup, before: ShareMember, after: ShareMember, to_write: list[LogRecord]
    ) -> tuple[int, bool]:
        """Append the records for a member's changed metadata, and bump the group epoch if necessary.

        Return the resulting group epoch and whether it was bumped.
        """
        if after != before or after.member_id not in group.members:
            to_write.append(records.member(group.group_id, after))
        bumps_epoch = after.subscribed_topics != before.subscribed_topics
        bumps_epoch = bumps_epoch or (group.assignment_epoch >= group.epoch and self._has_unassigned_partitions(group))
        if not (bumps_epoch or group.needs_metadata_refresh):
            return group.epoch, False
        epoch = group.epoch
        metadata_hash = self._shard.hashes.of_topics(group.subscribers_with(before, after))
        if bumps_epoch or metadata_hash != group.metadata_hash:
            epoch += 1
            bumps_epoch = True
            to_write.append(records.group_epoch(group.group_id, epoch, metadata_hash))
            _log.info("Bumped the epoch of group %s to %d", group.group_id, epoch)
            is_joining = after.member_id not in group.members
            reason = (
                f"member {after.member_id} joined"
                if is_joining
                else "a member's subscription, a subscribed topic or the group's initialized share partitions changed"
            )
            self._shard.config.causes.record(group.group_id, reason)
        group.mark_metadata_refreshed(epoch)
        return epoch, bumps_epoch

    def _has_unassigned_partitions(self, group: ShareGroup) -> bool:
        """Return whether an initialized partition of a subscribed topic is not assigned to any member."""
        seen = group.fully_assigned_at
        if not group.members or (seen and seen[0] is group.states and seen[1] == group.assignment_epoch):
            return False
        initialized = {i: topic for i, topic in group.states.initialized.items() if topic.name in group.subscribers}
        assigned: dict[bytes, set[int]] = {}
        for target in group.targets.values():
            for topic_id, partitions in target.items():
                assigned.setdefault(topic_id, set()).update(partitions)
        if any(assigned.get(topic_id, set()) != topic.partitions for topic_id, topic in initialized.items()):
            return True
        group.fully_assigned_at = group.states, group.assignment_epoch
        return False

    def _target(
        self, group: ShareGroup, epoch: int, member: ShareMember, now_ms: int, to_write: list[LogRecord]
    ) -> tuple[int, Assignment]:
        """Return the assignment epoch and the member's target assignment.

        A new assignment is computed first if one is due.
        """
        if group.assignment_epoch < epoch and self._may_assign(group, now_ms):
            computed = self._assigner.compute(group, epoch, {**group.members, member.member_id: member}, now_ms)
            if computed is not None:
                to_write += computed.records
                return epoch, computed.targets.get(member.member_id, NO_PARTITIONS)
            if group.assignment_epoch == NO_EPOCH:  # Use an empty assignment until the first one is computed.
                metadata_hash = self._shard.hashes.of_topics(group.subscribers_with(None, member))
                to_write.append(records.target_epoch(group.group_id, epoch, now_ms))
                to_write.append(records.group_epoch(group.group_id, epoch + 1, metadata_hash))
                group.mark_metadata_refreshed(epoch + 1)
                return epoch, NO_PARTITIONS
        return group.assignment_epoch, group.targets.get(member.member_id, NO_PARTITIONS)

    def _may_assign(self, group: ShareGroup, now_ms: int) -> bool:
        """Return whether the assignment interval has passed since the last target assignment."""
        interval_ms = self._shard.setting(group.group_id, "share.assignment.interval.ms")
        return not 0 <= now_ms - group.assignment_timestamp_ms < interval_ms  # A future timestamp also counts as due.

    def _reconcile(
        self,
        group: ShareGroup,
        member: ShareMember,
        epoch: int,
        target: Assignment,
        has_changed: bool,
        to_write: list[LogRecord],
    ) -> ShareMember:
        """Give the member its target assignment, limited to the topics that it subscribes to."""
        if epoch == member.member_epoch and not has_changed:
            return member
        topic_by_id = self._shard.metadata.topic_by_id
        assigned = {
            topic_id: partitions
            for topic_id, partitions in target.items()
            if (topic := topic_by_id(topic_id)) is not None and topic.name in member.subscribed_topics
        }
        after = member._replace(assigned=assigned)
        if epoch != member.member_epoch:
            after = after._replace(member_epoch=epoch, previous_epoch=member.member_epoch)
        if after != member:
            to_write.append(records.current(group.group_id, after))
        return after

    def _leave(self, request: ShareGroupHeartbeatRequest, ticket: Ticket) -> Decision:
        group = self.get_or_raise(request.group_id)
        member = group.members.get(request.member_id)
        if member is None:
            raise RequestRejected(
                ErrorCode.UNKNOWN_MEMBER_ID, f"Member {request.member_id} is not a member of group {group.group_id}."
            )
        response = ShareGroupHeartbeatResponse(
            error_code=ErrorCode.NONE,
            member_id=request.member_id,
            member_epoch=request.member_epoch,
            heartbeat_interval_ms=0,
        )
        return self._remove(group, member, [Completion(ticket, response)], "it left the group")

    def _remove(self, group: ShareGroup, member: ShareMember, responses: list[Completion], reason: str) -> Decision:
        """Remove a member and bump the group epoch."""
        _log.info("Removing member %s from group %s: %s", member.member_id, group.group_id, reason)
        self._shard.config.causes.record(group.group_id, f"member {member.member_id} was removed: {reason}")
        metadata_hash = self._shard.hashes.of_topics(group.subscribers_with(member, None))
        to_write = [
            *group.member_tombstones(member.member_id),
            records.group_epoch(group.group_id, group.epoch + 1, metadata_hash),
        ]
        if len(group.members) == 1:  # The next member is assigned without a delay.
            to_write.append(records.target_epoch(group.group_id, group.epoch + 1, 0))
        return Decision(to_write, responses)

    # --- State partition metadata ---

    def change_states(self, group_id: str, changed: StatePartitionMetadata, *responses: Completion) -> Decision:
        """Write the ShareGroupStatePartitionMetadata record of a group, unless its content is unchanged.

        The record lists the partitions that have share state. Replaying it creates the group if the group is missing.
        """
        group = self.group(group_id)
        if group is not None and group.states == changed:
            return Decision(responses=responses, await_commit=True)
        return Decision([records.states(group_id, changed)], responses)

    def mark_initialized(self, group_id: str, topics: StateTopics) -> Decision:
        """Record that the share state of the given partitions is initialized.

        Topics that were deleted meanwhile are left out. Their partitions would count as unassigned, so heartbeats
        would keep bumping the group epoch.
        """
        group = self.group(group_id)
        if group is None:
            return NOTHING
        existing = {i: topic for i, topic in topics.items() if self._shard.metadata.topic_by_id(i) is not None}
        return self.change_states(group_id, states.mark_initialized(group.states, existing))

    def remove_missing_topics(self) -> Decision:
        """Remove topics that no longer exist from each share group's list of partitions that have share state.

        This covers topics that were deleted before this broker became the coordinator.
        """
        topic_ids = {topic_id for group in self.all() for topics in group.states for topic_id in topics}
        return self.on_topics_deleted({i for i in topic_ids if self._shard.metadata.topic_by_id(i) is None})

    def on_topics_deleted(self, topic_ids: Collection[bytes]) -> Decision:
        """Remove deleted topics from each share group's list of partitions that have share state.

        The share coordinators delete the share state of these topics independently.
        """
        to_write = []
        for group in self.all():
            remaining = states.remove_topics(group.states, topic_ids)
            if remaining != group.states:
                to_write.append(records.states(group.group_id, remaining))
        if to_write:
            self._shard.timers.schedule(DELETION_KEY, RETRY_MS)
        return Decision(to_write, atomic=False)

    # --- ShareGroupDescribe ---

    def describe(self, group_id: str) -> ShareGroupDescribeResponse.Group:
        """Return the ShareGroupDescribe result for one group."""
        if not group_id:
            return describe_error(group_id, ErrorCode.INVALID_GROUP_ID)
        try:
            group = self.get_or_raise(group_id)
        except RequestRejected as rejection:
            return describe_error(group_id, rejection.error, rejection.message)
        return _Described(
            error_code=ErrorCode.NONE,
            group_id=group_id,
            group_state=group.state,
            group_epoch=group.epoch,
            assignment_epoch=group.epoch if group.assignment_epoch == NO_EPOCH else group.assignment_epoch,
            assignor_name=ASSIGNOR,
            members=[
                _Described.Member(
                    member_id=member.member_id,
                    rack_id=member.rack_id,
                    member_epoch=member.member_epoch,
                    client_id=member.client_id,
                    client_host=member.client_host,
                    subscribed_topic_names=list(member.subscribed_topics),
                    assignment=self._describe_assignment(member.assigned),
                )
                for member in group.members.values()
            ],
        )

    def _describe_assignment(self, assignment: Assignment) -> _DescribedAssignment:
        return _DescribedAssignment(
            topic_partitions=[
                _DescribedAssignment.TopicPartitions(
                    topic_id=topic_id, topic_name=topic.name, partitions=list(partitions)
                )
                for topic_id, partitions in assignment.items()
                if (topic := self._shard.metadata.topic_by_id(topic_id)) is not None
            ]
        )

    # --- Timers, metadata and replay ---

    def on_loaded(self, now_ms: int) -> None:
        """Start the session timers of all members after the `__consumer_offsets` partition has loaded."""
        for group in self.all():
            for member_id in group.members:
                self._renew_session(group.group_id, member_id)

    def expire(self, key: tuple[str, ...], now_ms: int) -> Decision:
        """Handle an expired timer by removing a timed-out member or deleted topics, or continuing an assignment."""
        if key == DELETION_KEY:
            return self.remove_missing_topics()
        deadline, group_id = key[1], key[2]
        group = self.group(group_id)
        if deadline == "assign":
            return self._assigner.resume(group, group_id, now_ms)
        member = None if group is None else group.members.get(key[3])
        if group is None or member is None:
            return NOTHING
        # Retry if the write fails; replaying the removal cancels this timer.
        self._shard.timers.schedule(key, RETRY_MS)
        return self._remove(group, member, [], "its session timed out")

    def topics_changed(self, names: Collection[str]) -> None:
        """Make each group that subscribes to a changed topic refresh its topic metadata on the next heartbeat."""
        for group in self.all():
            if not group.subscribers.keys().isdisjoint(names):
                group.request_metadata_refresh()


def describe_error(group_id: str, error: ErrorCode, message: str | None = None) -> ShareGroupDescribeResponse.Group:
    """Return the ShareGroupDescribe error result for one group."""
    return _Described(
        error_code=error,
        error_message=message or error.text,
        group_id=group_id,
        group_state="",
        group_epoch=0,
        assignment_epoch=0,
        assignor_name="",
        members=[],
    )


class _Assignments:
    """The adapter that supplies the assignor input and builds the assignment records of share groups."""

    def __init__(self, shard: GroupShardState) -> None:
        self._metadata = shard.metadata

    def spec(self, group: ShareGroup, members: Mapping[str, ShareMember]) -> GroupSpec:
        counts: dict[bytes, int] = {}
        topic_ids: dict[tuple[str, ...], list[bytes]] = {}
        specs = {}
        for member_id, member in members.items():
            ids = topic_ids.get(member.subscribed_topics)
            if ids is None:
                topics = [topic for name in member.subscribed_topics if (topic := self._metadata.topic(name))]
                ids = topic_ids[member.subscribed_topics] = [topic.id for topic in topics]
                counts.update((topic.id, topic.partition_count) for topic in topics)
            specs[member_id] = MemberSpec(ids, group.targets.get(member_id, NO_PARTITIONS))
        return GroupSpec(specs, counts, len(topic_ids) <= 1)

    def assignor(self, group: ShareGroup, members: Mapping[str, ShareMember]) -> Assignor:
        return partial(assign_simple, assignable={i: topic.partitions for i, topic in group.states.initialized.items()})

    def target_record(self, group_id: str, member_id: str, target: Assignment) -> LogRecord:
        return records.target(group_id, member_id, target)

    def epoch_record(self, group_id: str, epoch: int, now_ms: int) -> LogRecord:
        return records.target_epoch(group_id, epoch, now_ms)
