"""Apply a member update to its consumer group: group epoch, target assignment and reconciliation.

ConsumerGroupHeartbeat and classic JoinGroup share this code. Records are written in Apache Kafka's order: member
metadata, group epoch, target assignment, current assignment. The module also handles member removal.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from blumfeld.coordinator.group.consumer import records
from blumfeld.coordinator.group.consumer.conversion import can_downgrade, complete_downgrade, downgrade
from blumfeld.coordinator.group.consumer.group import ConsumerGroup
from blumfeld.coordinator.group.consumer.member import ConsumerMember, MemberState
from blumfeld.coordinator.group.consumer.reconciliation import ReportedPartitions, Target, reconciled
from blumfeld.coordinator.group.modern.assignors.spec import GroupSpec, MemberSpec
from blumfeld.coordinator.group.modern.errors import RequestRejected
from blumfeld.coordinator.group.modern.group import NO_EPOCH, NO_PARTITIONS, Assignment
from blumfeld.coordinator.group.modern.target_assignment import TargetAssignmentBuilder
from blumfeld.coordinator.runtime.decision import NOTHING, Decision
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from blumfeld.coordinator.group.consumer.regexes import Regexes
    from blumfeld.coordinator.group.modern.assignors.spec import Assignor
    from blumfeld.coordinator.group.modern.kind import GroupShardState
    from blumfeld.coordinator.runtime.decision import Completion, LogRecord

_log = logging.getLogger(__name__)
_removal_log = logging.getLogger("blumfeld.coordinator.group.consumer.groups")  # logger names are a public interface

KIND = ConsumerGroup.KIND


class Membership:
    """The logic for adding, updating and removing the members of consumer groups."""

    def __init__(self, shard: GroupShardState, regexes: Regexes) -> None:
        self._shard = shard
        self._regexes = regexes
        self._timers = shard.timers
        self.assigner: TargetAssignmentBuilder[ConsumerGroup] = TargetAssignmentBuilder(
            KIND, Assignments(shard), shard.timers
        )

    # --- Member lookup ---

    def get_or_create_member(
        self,
        group: ConsumerGroup,
        member_id: str,
        instance_id: str | None,
        *,
        may_join: bool,
        is_classic: bool,
        to_write: list[LogRecord],
    ) -> ConsumerMember:
        """Return the member that sent the request. If the member is unknown and `may_join` is set, create it.

        A restarted static member takes over the state of its old member ID, and the records for that change are
        appended to `to_write`. Raise RequestRejected if the member is unknown or fenced, or if its instance ID is still
        in use.
        """
        if instance_id is None:
            member = group.members.get(member_id)
            if member is None and not may_join:
                raise RequestRejected(
                    ErrorCode.UNKNOWN_MEMBER_ID, f"Member {member_id} is not a member of group {group.group_id}."
                )
            return member or ConsumerMember(member_id)
        existing = group.static_member(instance_id) if may_join else group.last_owner(instance_id)
        if not may_join:
            if existing is None:
                raise RequestRejected(
                    ErrorCode.UNKNOWN_MEMBER_ID, f"Instance ID {instance_id} is unknown in group {group.group_id}."
                )
            check_instance(existing, member_id, instance_id)
            return existing
        if existing is None:
            return group.members.get(member_id) or ConsumerMember(member_id)
        if not is_classic and existing.classic is None and existing.member_epoch != -2:
            raise RequestRejected(
                ErrorCode.UNRELEASED_INSTANCE_ID,
                f"Instance ID {instance_id} is in use by member {existing.member_id}, which has not left the group.",
            )
        member = existing._replace(member_id=member_id, member_epoch=0, previous_epoch=0)
        to_write += group.member_tombstones(existing.member_id)
        to_write.append(records.member(group.group_id, member))
        to_write.append(records.target(group.group_id, member_id, group.targets.get(existing.member_id, NO_PARTITIONS)))
        to_write.append(records.current(group.group_id, member))
        return member

    # --- Updates ---

    def update_member(
        self,
        group: ConsumerGroup,
        before: ConsumerMember,
        after: ConsumerMember,
        reported: ReportedPartitions,
        now_ms: int,
        to_write: list[LogRecord],
    ) -> ConsumerMember:
        """Append the records for a member update, reconcile the member's assignment, and return the member."""
        epoch, has_subscription_changed = self.update_metadata(group, before, after, now_ms, to_write)
        target_epoch, target = self._target(group, epoch, after, now_ms, to_write)
        return self.reconcile(group, after, target_epoch, target, reported, has_subscription_changed, to_write)

    def update_metadata(
        self,
        group: ConsumerGroup,
        before: ConsumerMember,
        after: ConsumerMember,
        now_ms: int,
        to_write: list[LogRecord],
    ) -> tuple[int, bool]:
        """Append the records for a member's changed metadata, and bump the group epoch if necessary.

        Return the resulting group epoch and whether the member's subscription changed.
        """
        if after != before:
            to_write.append(records.member(group.group_id, after))
        has_names_changed = after.subscribed_topics != before.subscribed_topics
        regex = self._regexes.change(group, before, after, now_ms, to_write)
        default = self._shard.config.consumer_assignors[0]
        has_assignor_changed = group.changes_preferred_assignor(before, after, default)
        bumps_epoch = has_names_changed or regex.is_resolved or has_assignor_changed
        epoch = group.epoch
        if bumps_epoch or group.needs_metadata_refresh:
            metadata_hash = self._shard.hashes.of_topics(group.topics_with(before, after))
            if bumps_epoch or metadata_hash != group.metadata_hash:
                epoch += 1
                to_write.append(records.group_epoch(group.group_id, epoch, metadata_hash))
                _log.info("Bumped the epoch of group %s to %d", group.group_id, epoch)
                reason = _bump_reason(group, after, has_names_changed, has_assignor_changed)
                self._shard.config.causes.record(group.group_id, reason)
            group.mark_metadata_refreshed(epoch)
            if group.has_old_metadata_record:
                to_write.append(records.subscription_metadata_tombstone(group.group_id))
        return epoch, has_names_changed or regex.has_changed

    def refresh(self, group: ConsumerGroup) -> Decision:
        """Bump the group epoch if the metadata of the subscribed topics has changed.

        A timer calls this method after a classic member's heartbeat, because the Heartbeat handler cannot write
        records.
        """
        if not group.needs_metadata_refresh:
            return NOTHING
        metadata_hash = self._shard.hashes.of_topics(group.topics_without(()))
        is_new = metadata_hash != group.metadata_hash
        group.mark_metadata_refreshed(group.epoch + is_new)
        if not is_new:
            return NOTHING
        self._timers.schedule((KIND, "assign", group.group_id), 0)
        return Decision([records.group_epoch(group.group_id, group.epoch + 1, metadata_hash)])

    def reconcile(
        self,
        group: ConsumerGroup,
        member: ConsumerMember,
        epoch: int,
        target: Assignment,
        reported: ReportedPartitions,
        has_subscription_changed: bool,
        to_write: list[LogRecord],
    ) -> ConsumerMember:
        """Move the member's assignment toward its target assignment and return the updated member."""
        if not has_subscription_changed and member.is_reconciled_to(epoch):
            return member
        topics = self._shard.metadata
        topic_ids = {topic.id for name in group.topics_of(member) if (topic := topics.topic(name)) is not None}
        after = reconciled(
            member,
            Target(epoch, target, topic_ids, group.has_owner),
            reported,
            has_subscription_changed=has_subscription_changed,
        )
        if after == member:
            return member
        to_write.append(records.current(group.group_id, after))
        return after

    def _target(
        self, group: ConsumerGroup, epoch: int, member: ConsumerMember, now_ms: int, to_write: list[LogRecord]
    ) -> tuple[int, Assignment]:
        """Return the assignment epoch and the member's target assignment.

        If the group's target assignment is older than `epoch` and the assignment interval has elapsed, the computation
        of a new one is started first.
        """
        wait_ms = self._assignment_wait_ms(group, now_ms) if group.assignment_epoch < epoch else 0
        if wait_ms and (member.classic is not None or group.classic_members):
            self._timers.schedule((KIND, "assign", group.group_id), wait_ms)  # Classic heartbeats never assign.
        elif group.assignment_epoch < epoch and not wait_ms:
            members = {**group.members, member.member_id: member}
            replaced = group.static_member(member.instance_id)
            if replaced is not None and replaced.member_id != member.member_id:
                del members[replaced.member_id]
            computed = self.assigner.compute(group, epoch, members, now_ms)
            if computed is not None:
                to_write += computed.records
                return epoch, computed.targets.get(member.member_id, NO_PARTITIONS)
            if group.assignment_epoch == NO_EPOCH:  # Use an empty assignment until the first one is computed.
                metadata_hash = self._shard.hashes.of_topics(
                    group.topics_with(ConsumerMember(member.member_id), member)
                )
                to_write.append(records.target_epoch(group.group_id, epoch, now_ms))
                to_write.append(records.group_epoch(group.group_id, epoch + 1, metadata_hash))
                group.mark_metadata_refreshed(epoch + 1)
                return epoch, NO_PARTITIONS
        return group.assignment_epoch, group.target_of(member)

    def _assignment_wait_ms(self, group: ConsumerGroup, now_ms: int) -> int:
        """Return the time in milliseconds until the next target assignment may be computed.

        Return 0 if the timestamp of the last assignment is in the future.
        """
        interval_ms = self._shard.setting(group.group_id, "consumer.assignment.interval.ms")
        since_ms = group.assignment_timestamp_ms
        return max(since_ms + interval_ms - now_ms, 0) if since_ms <= now_ms else 0

    # --- Timers and removal ---

    def renew_session(self, group_id: str, member_id: str, timeout_ms: int | None = None) -> None:
        """Restart the member's session timer."""
        if timeout_ms is None:
            timeout_ms = self._shard.setting(group_id, "consumer.session.timeout.ms")
        self._timers.schedule((KIND, "session", group_id, member_id), timeout_ms)

    def await_revocation(self, group_id: str, member: ConsumerMember) -> None:
        """Start the member's rebalance timer if it has partitions to revoke, and cancel the timer otherwise."""
        deadline = (KIND, "rebalance", group_id, member.member_id)
        if member.state is MemberState.UNREVOKED_PARTITIONS:
            self._timers.schedule(deadline, member.rebalance_timeout_ms)
        else:
            self._timers.cancel(deadline)

    def cancel_timers(self, group_id: str, member_id: str) -> None:
        for deadline in ("session", "rebalance", "join", "sync"):
            self._timers.cancel((KIND, deadline, group_id, member_id))

    def fence(
        self,
        group: ConsumerGroup,
        members: Collection[ConsumerMember],
        responses: list[Completion],
        reason: str,
        now_ms: int,
    ) -> Decision:
        """Remove members from the group, and downgrade the group if only classic members remain."""
        if not members:
            return Decision(responses=responses)
        for member in members:
            _removal_log.info("Removing member %s from group %s: %s", member.member_id, group.group_id, reason)
            self._shard.config.causes.record(group.group_id, f"member {member.member_id} was removed: {reason}")
        if not can_downgrade(self._shard, group, members):
            if group.classic_members:  # Classic heartbeats do not trigger a new target assignment.
                self._shard.timers.schedule((KIND, "assign", group.group_id), 0)
            return Decision(self.removal_records(group, members), responses)
        to_write, memberships = downgrade(self._shard, group, members, now_ms)

        def finish_downgrade() -> Decision:
            return complete_downgrade(self._shard, group.group_id, memberships, now_ms)

        return Decision(to_write, responses, then=finish_downgrade)

    def removal_records(self, group: ConsumerGroup, members: Collection[ConsumerMember]) -> list[LogRecord]:
        """Return the records that remove members and bump the group epoch."""
        to_write = [record for member in members for record in group.member_tombstones(member.member_id)]
        topics = group.topics_without(members)
        to_write += [records.regex_tombstone(group.group_id, pattern) for pattern in group.regexes_only_of(members)]
        epoch = group.epoch + 1
        to_write.append(records.group_epoch(group.group_id, epoch, self._shard.hashes.of_topics(topics)))
        if len(members) == len(group.members):  # The next member is assigned without a delay.
            to_write.append(records.target_epoch(group.group_id, epoch, 0))
        _log.info("Bumped the epoch of group %s to %d after removing %d member(s)", group.group_id, epoch, len(members))
        return to_write


def _bump_reason(
    group: ConsumerGroup, member: ConsumerMember, has_names_changed: bool, has_assignor_changed: bool
) -> str:
    """Describe the reason for a group epoch bump."""
    if member.member_id not in group.members:
        return f"member {member.member_id} of client {member.client_id} joined"
    if has_names_changed:
        return f"member {member.member_id} of client {member.client_id} changed its subscription"
    if has_assignor_changed:
        return f"member {member.member_id} of client {member.client_id} changed the group's assignor"
    return "the subscribed topics or their partitions changed"


class Assignments:
    """The adapter that supplies the assignor input and builds the assignment records of consumer groups."""

    def __init__(self, shard: GroupShardState) -> None:
        self._shard = shard

    def spec(self, group: ConsumerGroup, members: Mapping[str, ConsumerMember]) -> GroupSpec:
        counts: dict[bytes, int] = {}
        topic_ids: dict[tuple[tuple[str, ...], str | None], list[bytes]] = {}
        specs = {}
        for member_id, member in members.items():
            subscription = (member.subscribed_topics, member.subscribed_regex or None)
            ids = topic_ids.get(subscription)
            if ids is None:
                ids = topic_ids[subscription] = []
                for name in sorted(group.topics_of(member)):
                    topic = self._shard.metadata.topic(name)
                    if topic is not None:
                        counts[topic.id] = topic.partition_count
                        ids.append(topic.id)
            specs[member_id] = MemberSpec(ids, group.target_of(member), member.instance_id)
        return GroupSpec(specs, counts, len(topic_ids) <= 1)

    def assignor(self, group: ConsumerGroup, members: Mapping[str, ConsumerMember]) -> Assignor:
        """Return the assignor that most members prefer.

        If no member has a preference, return the first assignor in the broker's configured list.
        """
        preferences: dict[str, int] = {}
        for member in members.values():
            if member.server_assignor is not None:
                preferences[member.server_assignor] = preferences.get(member.server_assignor, 0) + 1
        name = (
            max(preferences, key=lambda name: preferences[name])
            if preferences
            else self._shard.config.consumer_assignors[0]
        )
        return assignor(name)

    def target_record(self, group_id: str, member_id: str, target: Assignment) -> LogRecord:
        return records.target(group_id, member_id, target)

    def epoch_record(self, group_id: str, epoch: int, now_ms: int) -> LogRecord:
        return records.target_epoch(group_id, epoch, now_ms)


def assignor(name: str) -> Assignor:
    """Return the server-side assignor with the given name."""
    if name == "range":
        from blumfeld.coordinator.group.modern.assignors.range import assign_ranges

        return assign_ranges
    from blumfeld.coordinator.group.modern.assignors.uniform import assign_uniformly

    return assign_uniformly


def check_instance(member: ConsumerMember, member_id: str, instance_id: str) -> None:
    """Raise RequestRejected with FENCED_INSTANCE_ID unless the instance ID belongs to `member_id`.

    `member` is the current owner of the instance ID.
    """
    if member.member_id != member_id:
        raise RequestRejected(
            ErrorCode.FENCED_INSTANCE_ID,
            f"Member {member_id} was fenced: instance ID {instance_id} now belongs to member {member.member_id}.",
        )
