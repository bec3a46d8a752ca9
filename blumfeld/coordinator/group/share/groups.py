"""The share groups of one `__consumer_offsets` partition: heartbeats, timers and replay.

Only partitions whose share state is initialized are assigned. The share coordinator stores that state, and
`share_group_service` reports the results of its requests here. Members share partitions, so there is no revocation
step. The module uses these timers:

- session (group, member): the member must send a heartbeat.
- assign (group): compute the next slice of a target assignment.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING

from blumfeld.coordinator.group.modern.assigning import Assigner
from blumfeld.coordinator.group.modern.assignors.spec import GroupSpec, MemberSpec
from blumfeld.coordinator.group.modern.group import NO_EPOCH, NO_PARTITIONS, Assignment
from blumfeld.coordinator.group.modern.groups import RETRY_MS, ModernGroups
from blumfeld.coordinator.group.modern.refusing import Refused
from blumfeld.coordinator.group.share import records, states
from blumfeld.coordinator.group.share.group import ShareGroup, ShareMember, StateTopics
from blumfeld.coordinator.group.share.simple import assign_simply
from blumfeld.coordinator.runtime.decision import NOTHING, Answer, Decision, LogRecord, Ticket
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.share_group_describe import ShareGroupDescribeResponse
from blumfeld.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatResponse

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from blumfeld.coordinator.group.member import Client
    from blumfeld.coordinator.group.modern.assignors.spec import Assignor
    from blumfeld.coordinator.group.modern.kind import Partition
    from blumfeld.coordinator.group.share.group import States
    from blumfeld.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest

_log = logging.getLogger(__name__)

KIND = ShareGroup.KIND
JOINING_EPOCH = 0
LEAVING_EPOCH = -1
ASSIGNOR = "simple"

_Assignment = ShareGroupHeartbeatResponse.Assignment
_Described = ShareGroupDescribeResponse.Group
_DescribedAssignment = _Described.Member.Assignment


def refused_heartbeat(error: ErrorCode, message: str | None = None) -> ShareGroupHeartbeatResponse:
    """Return a ShareGroupHeartbeat error response."""
    return ShareGroupHeartbeatResponse(
        error_code=error, error_message=message or error.text, member_epoch=0, heartbeat_interval_ms=0
    )


class ShareGroups(ModernGroups[ShareGroup]):
    """The request handlers and timers for the share groups of one shard."""

    def __init__(self, partition: Partition) -> None:
        super().__init__(partition, ShareGroup)
        self._assigner: Assigner[ShareGroup] = Assigner(KIND, _Assignments(partition), partition.timers)

    # --- ShareGroupHeartbeat ---------------------------------------------------------------------------------------

    def heartbeat(self, request: ShareGroupHeartbeatRequest, client: Client, ticket: Ticket, now_ms: int) -> Decision:
        """Handle a ShareGroupHeartbeat request. The response is sent once all earlier writes are committed."""
        try:
            if request.member_epoch == LEAVING_EPOCH:
                return self._leave(request, ticket)
            return self._go_on(request, client, ticket, now_ms)
        except Refused as refused:
            return Decision(answers=[Answer(ticket, refused_heartbeat(refused.error, refused.message))])

    def _go_on(self, request: ShareGroupHeartbeatRequest, client: Client, ticket: Ticket, now_ms: int) -> Decision:
        joins = request.member_epoch == JOINING_EPOCH
        group = self.group(request.group_id)
        if group is None and joins and request.group_id not in self._partition.classic:
            group = None if request.group_id in self._partition.modern else ShareGroup(request.group_id)
        group = group or self.of_member(request.group_id)
        before = self._member(group, request, may_join=joins)
        after = before._replace(
            rack_id=before.rack_id if request.rack_id is None else request.rack_id,
            client_id=client.client_id,
            client_host=client.host,
            subscribed_topics=before.subscribed_topics
            if request.subscribed_topic_names is None
            else tuple(sorted(set(request.subscribed_topic_names))),
        )
        to_write: list[LogRecord] = []
        epoch, has_changed = self._describe(group, before, after, to_write)
        target_epoch, target = self._target(group, epoch, after, now_ms, to_write)
        after = self._reconcile(group, after, target_epoch, target, has_changed, to_write)
        wanted = states.missing(group.states, group.subscribers_with(before, after), self._partition.metadata)
        if wanted:
            to_write.append(records.states(group.group_id, states.to_begin(group.states, wanted)))
        response = ShareGroupHeartbeatResponse(
            error_code=ErrorCode.NONE,
            member_id=after.member_id,
            member_epoch=after.member_epoch,
            heartbeat_interval_ms=self._partition.setting(group.group_id, "share.heartbeat.interval.ms"),
        )
        if joins or request.subscribed_topic_names is not None or after.assigned != before.assigned:
            response.assignment = _Assignment(
                topic_partitions=[
                    _Assignment.TopicPartitions(topic_id=topic_id, partitions=list(partitions))
                    for topic_id, partitions in after.assigned.items()
                ]
            )

        def heard() -> Decision:
            self._hear_of(group.group_id, after.member_id)
            return NOTHING

        if to_write:
            return Decision(to_write, [Answer(ticket, response)], then=heard)
        heard()
        return Decision(answers=[Answer(ticket, response)], settled=True)

    def _member(self, group: ShareGroup, request: ShareGroupHeartbeatRequest, *, may_join: bool) -> ShareMember:
        """Validate the member ID and epoch, and return the member's state before this request."""
        member = group.members.get(request.member_id)
        if member is None and len(group.members) >= self._partition.config.share_max_size:
            raise Refused(
                ErrorCode.GROUP_MAX_SIZE_REACHED,
                f"Group {group.group_id} has reached its maximum size (group.share.max.size).",
            )
        if member is None and not may_join:
            raise Refused(
                ErrorCode.UNKNOWN_MEMBER_ID, f"Member {request.member_id} is not a member of group {group.group_id}."
            )
        if member is None:
            return ShareMember(request.member_id)
        if not may_join and request.member_epoch not in (member.member_epoch, member.previous_epoch):
            raise Refused(
                ErrorCode.FENCED_MEMBER_EPOCH,
                f"The member epoch ({request.member_epoch}) does not match the epoch known to the "
                f"coordinator ({member.member_epoch}). The member must rejoin.",
            )
        return member

    def _describe(
        self, group: ShareGroup, before: ShareMember, after: ShareMember, to_write: list[LogRecord]
    ) -> tuple[int, bool]:
        """Append the member metadata records. Return the group epoch and whether it was bumped."""
        if after != before or after.member_id not in group.members:
            to_write.append(records.member(group.group_id, after))
        rises = after.subscribed_topics != before.subscribed_topics
        rises = rises or (group.assignment_epoch >= group.epoch and self._has_more_to_assign(group))
        if not (rises or group.has_metadata_changed):
            return group.epoch, False
        epoch = group.epoch
        digest = self._partition.hashes.of_topics(group.subscribers_with(before, after))
        if rises or digest != group.metadata_hash:
            epoch += 1
            rises = True
            to_write.append(records.group_epoch(group.group_id, epoch, digest))
            _log.info("Bumped the epoch of group %s to %d", group.group_id, epoch)
            joins = after.member_id not in group.members
            why = (
                f"member {after.member_id} joined"
                if joins
                else "a subscription, topic or set of initialized partitions changed"
            )
            self._partition.config.causes.note(group.group_id, why)
        group.metadata_was_looked_at(epoch)
        return epoch, rises

    def _has_more_to_assign(self, group: ShareGroup) -> bool:
        """Return whether an initialized partition of a subscribed topic is not assigned to any member."""
        seen = group.assigned_all
        if not group.members or (seen and seen[0] is group.states and seen[1] == group.assignment_epoch):
            return False
        begun = {i: topic for i, topic in group.states.begun.items() if topic.name in group.subscribers}
        assigned: dict[bytes, set[int]] = {}
        for target in group.targets.values():
            for topic_id, partitions in target.items():
                assigned.setdefault(topic_id, set()).update(partitions)
        if any(assigned.get(topic_id, set()) != topic.partitions for topic_id, topic in begun.items()):
            return True
        group.assigned_all = group.states, group.assignment_epoch
        return False

    def _target(
        self, group: ShareGroup, epoch: int, member: ShareMember, now_ms: int, to_write: list[LogRecord]
    ) -> tuple[int, Assignment]:
        """Return the assignment epoch and the member's target assignment, computing a new assignment if one is due."""
        if group.assignment_epoch < epoch and self._may_assign(group, now_ms):
            made = self._assigner.make(group, epoch, {**group.members, member.member_id: member}, now_ms)
            if made is not None:
                to_write += made.records
                return epoch, made.targets.get(member.member_id, NO_PARTITIONS)
            if group.assignment_epoch == NO_EPOCH:  # Use an empty assignment until the first one is computed.
                digest = self._partition.hashes.of_topics(group.subscribers_with(None, member))
                to_write.append(records.target_epoch(group.group_id, epoch, now_ms))
                to_write.append(records.group_epoch(group.group_id, epoch + 1, digest))
                group.metadata_was_looked_at(epoch + 1)
                return epoch, NO_PARTITIONS
        return group.assignment_epoch, group.targets.get(member.member_id, NO_PARTITIONS)

    def _may_assign(self, group: ShareGroup, now_ms: int) -> bool:
        """Return whether the assignment interval has passed. An empty assignment may be replaced at any time."""
        interval_ms = self._partition.setting(group.group_id, "share.assignment.interval.ms")
        is_due = not 0 <= now_ms - group.assignment_timestamp_ms < interval_ms  # A future timestamp also counts as due.
        return is_due or not any(group.targets.values())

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
        topic_by_id = self._partition.metadata.topic_by_id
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
        group = self.known(request.group_id)
        member = group.members.get(request.member_id)
        if member is None:
            raise Refused(
                ErrorCode.UNKNOWN_MEMBER_ID, f"Member {request.member_id} is not a member of group {group.group_id}."
            )
        response = ShareGroupHeartbeatResponse(
            error_code=ErrorCode.NONE,
            member_id=request.member_id,
            member_epoch=request.member_epoch,
            heartbeat_interval_ms=0,
        )
        return self._remove(group, member, [Answer(ticket, response)], "it left the group")

    def _remove(self, group: ShareGroup, member: ShareMember, answers: list[Answer], why: str) -> Decision:
        """Remove a member and bump the group epoch."""
        _log.info("Removing member %s from group %s: %s", member.member_id, group.group_id, why)
        self._partition.config.causes.note(group.group_id, f"member {member.member_id} was removed: {why}")
        digest = self._partition.hashes.of_topics(group.subscribers_with(member, None))
        to_write = [
            records.current_tombstone(group.group_id, member.member_id),
            records.target_tombstone(group.group_id, member.member_id),
            records.member_tombstone(group.group_id, member.member_id),
            records.group_epoch(group.group_id, group.epoch + 1, digest),
        ]
        return Decision(to_write, answers)

    def _hear_of(self, group_id: str, member_id: str) -> None:
        """Restart the member's session timer."""
        timeout_ms = self._partition.setting(group_id, "share.session.timeout.ms")
        self._partition.timers.schedule((KIND, "session", group_id, member_id), timeout_ms)

    # --- State partition metadata ---

    def change_states(self, group_id: str, changed: States, *answers: Answer) -> Decision:
        """Write a group's new state partition metadata. The record creates the group if it does not exist."""
        group = self.group(group_id)
        if group is not None and group.states == changed:
            return Decision(answers=answers, settled=True)
        return Decision([records.states(group_id, changed)], answers)

    def begun(self, group_id: str, topics: StateTopics) -> Decision:
        """Record that the share state of the given partitions is initialized."""
        group = self.group(group_id)
        return NOTHING if group is None else self.change_states(group_id, states.begun(group.states, topics))

    def forget_missing_topics(self) -> Decision:
        """Remove the topics that were deleted while the shard had no coordinator."""
        topic_ids = {topic_id for group in self.all() for topics in group.states for topic_id in topics}
        return self.forget_topics({i for i in topic_ids if self._partition.metadata.topic_by_id(i) is None})

    def forget_topics(self, topic_ids: Collection[bytes]) -> Decision:
        """Remove deleted topics from all groups. The share coordinators delete the topics' state on their own."""
        to_write = []
        for group in self.all():
            left = states.ended(group.states, topic_ids)
            if left != group.states:
                to_write.append(records.states(group.group_id, left))
        return Decision(to_write, atomic=False)

    # --- ShareGroupDescribe ---

    def describe(self, group_id: str) -> ShareGroupDescribeResponse.Group:
        """Return the ShareGroupDescribe result for one group."""
        if not group_id:
            return undescribed(group_id, ErrorCode.INVALID_GROUP_ID)
        try:
            group = self.known(group_id)
        except Refused as refused:
            return undescribed(group_id, refused.error, refused.message)
        return _Described(
            error_code=ErrorCode.NONE,
            group_id=group_id,
            group_state=group.state,
            group_epoch=group.epoch,
            assignment_epoch=group.assignment_epoch,
            assignor_name=ASSIGNOR,
            members=[
                _Described.Member(
                    member_id=member.member_id,
                    rack_id=member.rack_id,
                    member_epoch=member.member_epoch,
                    client_id=member.client_id,
                    client_host=member.client_host,
                    subscribed_topic_names=list(member.subscribed_topics),
                    assignment=self._named(member.assigned),
                )
                for member in group.members.values()
            ],
        )

    def _named(self, assignment: Assignment) -> _DescribedAssignment:
        return _DescribedAssignment(
            topic_partitions=[
                _DescribedAssignment.TopicPartitions(
                    topic_id=topic_id, topic_name=topic.name, partitions=list(partitions)
                )
                for topic_id, partitions in assignment.items()
                if (topic := self._partition.metadata.topic_by_id(topic_id)) is not None
            ]
        )

    # --- Timers, metadata and replay ---

    def on_loaded(self, now_ms: int) -> None:
        """Start the session timers of all members after the shard has loaded."""
        for group in self.all():
            for member_id in group.members:
                self._hear_of(group.group_id, member_id)

    def expire(self, key: tuple[str, ...], now_ms: int) -> Decision:
        """Handle an expired timer."""
        deadline, group_id = key[1], key[2]
        group = self.group(group_id)
        if deadline == "assign":
            return self._assigner.go_on(group, group_id, now_ms)
        member = None if group is None else group.members.get(key[3])
        if group is None or member is None:
            return NOTHING
        # Retry if the write fails; replaying the removal cancels this timer.
        self._partition.timers.schedule(key, RETRY_MS)
        return self._remove(group, member, [], "its session timed out")

    def topics_changed(self, names: Collection[str]) -> None:
        """Mark the groups that subscribe to the changed topics for a metadata refresh on their next heartbeat."""
        for group in self.all():
            if not group.subscribers.keys().isdisjoint(names):
                group.look_at_metadata()


def undescribed(group_id: str, error: ErrorCode, message: str | None = None) -> ShareGroupDescribeResponse.Group:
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
    """The assignor input and the target assignment records for share groups."""

    def __init__(self, partition: Partition) -> None:
        self._metadata = partition.metadata

    def spec(self, group: ShareGroup, members: Mapping[str, ShareMember]) -> GroupSpec:
        counts: dict[bytes, int] = {}
        topic_ids: dict[tuple[str, ...], list[bytes]] = {}
        specs = {}
        for member_id, member in members.items():
            ids = topic_ids.get(member.subscribed_topics)
            if ids is None:
                known = [topic for name in member.subscribed_topics if (topic := self._metadata.topic(name))]
                ids = topic_ids[member.subscribed_topics] = [topic.id for topic in known]
                counts.update((topic.id, topic.partition_count) for topic in known)
            specs[member_id] = MemberSpec(ids, group.targets.get(member_id, NO_PARTITIONS))
        return GroupSpec(specs, counts, len(topic_ids) <= 1)

    def assignor(self, group: ShareGroup, members: Mapping[str, ShareMember]) -> Assignor:
        return partial(assign_simply, assignable={i: topic.partitions for i, topic in group.states.begun.items()})

    def target_record(self, group_id: str, member_id: str, target: Assignment) -> LogRecord:
        return records.target(group_id, member_id, target)

    def epoch_record(self, group_id: str, epoch: int, now_ms: int) -> LogRecord:
        return records.target_epoch(group_id, epoch, now_ms)
