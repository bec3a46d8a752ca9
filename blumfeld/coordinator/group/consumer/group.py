"""The state of a consumer group: its members, their assignments and the owner of each partition.

The state is built by replaying records with key types 3 to 8 and 16. A group is Empty without members, Assigning while
its target assignment is out of date, Reconciling until every member has reached its target, and then Stable. A change
of members, subscriptions or topics makes the group Assigning again.

Invariant: `partition_owners` maps each partition that is assigned or pending revocation to its member.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import TYPE_CHECKING, ClassVar, NamedTuple

from blumfeld.coordinator.group.consumer import records
from blumfeld.coordinator.group.consumer.member import ConsumerMember, MemberState, Owned
from blumfeld.coordinator.group.modern.group import NO_PARTITIONS, Assignment, ModernGroup, Replays, count
from blumfeld.protocol.messages import offsets_log as log

if TYPE_CHECKING:
    from blumfeld.coordinator.runtime.decision import LogRecord
    from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest


class ResolvedRegex(NamedTuple):
    """The topics that a regular expression matched at a given metadata version."""

    topics: frozenset[str]
    version: int
    timestamp_ms: int


class ConsumerGroup(ModernGroup[ConsumerMember]):
    """A group that uses the consumer rebalance protocol (KIP-848)."""

    KIND = "consumer"
    PROTOCOL_TYPE = "consumer"
    MAY_BECOME_CLASSIC = True

    def __init__(self, group_id: str) -> None:
        super().__init__(group_id)
        self.static_members: dict[str, str] = {}
        self.former_instances: dict[str, str] = {}
        """The member ID for each instance ID that a current member has exchanged for another. Not persisted."""
        self.partition_owners: dict[bytes, dict[int, str]] = {}
        self.assignors: dict[str, int] = {}
        """The number of members that prefer each server-side assignor."""
        self.classic_members = 0
        self.classic_protocols: dict[str, int] = {}
        self.regex_subscribers: dict[str, int] = {}
        self.regexes: dict[str, ResolvedRegex] = {}
        self.regex_topics: dict[str, int] = {}
        """The number of resolved regular expressions that match each topic."""
        self.has_old_metadata_record = False
        self.regexes_refreshed_ms = 0
        """The time at which this coordinator last started to resolve the group's regexes. Not persisted."""

    # --- ModernGroup interface ---

    @property
    def state(self) -> str:
        if not self.members:
            return "Empty"
        if self.epoch > self.assignment_epoch:
            return "Assigning"
        is_stable = all(member.is_reconciled_to(self.assignment_epoch) for member in self.members.values())
        return "Stable" if is_stable else "Reconciling"

    def is_subscribed_to(self, topic: str) -> bool:
        return topic in self.subscribers or topic in self.regex_topics

    def _is_classic(self, member: ConsumerMember) -> bool:
        return member.classic is not None

    def _owned_all_since(self, member: ConsumerMember, request: OffsetCommitRequest, epoch: int) -> bool:
        """Return whether the member has owned every partition in an offset commit since `epoch` or earlier (KIP-1251).

        A partition that is pending revocation still counts as owned.
        """
        for topic in request.topics:
            owned = member.owned.get(topic.topic_id, {})
            revoking = member.revoking.get(topic.topic_id, {})
            for partition in topic.partitions:
                index = partition.partition_index
                assigned_epoch = owned.get(index, revoking.get(index))
                if assigned_epoch is None or epoch < assigned_epoch:
                    return False
        return True

    def _last_tombstones(self) -> Iterator[LogRecord]:
        group_id = self.group_id
        for pattern in self.regexes:
            yield records.regex_tombstone(group_id, pattern)
        yield records.subscription_metadata_tombstone(group_id)
        yield records.group_tombstone(group_id)

    def durable_state(self) -> object:
        return (super().durable_state(), self.static_members, self.partition_owners, self.regexes, self.regex_topics)

    # --- Queries ---

    def new_member(self, member_id: str) -> ConsumerMember:
        return ConsumerMember(member_id)

    def static_member(self, instance_id: str | None) -> ConsumerMember | None:
        """Return the static member with this instance ID, or None."""
        member_id = None if instance_id is None else self.static_members.get(instance_id)
        return None if member_id is None else self.members.get(member_id)

    def last_owner(self, instance_id: str) -> ConsumerMember | None:
        """Return the member that has this instance ID, or else the one that has exchanged it for another."""
        return self.static_member(instance_id) or self.members.get(self.former_instances.get(instance_id, ""))

    def has_room_for(self, member_id: str, instance_id: str | None, max_size: int) -> bool:
        """Return whether the size limit admits a member. A static member that restarts takes its previous place."""
        return len(self.members) < max_size or member_id in self.members or self.static_member(instance_id) is not None

    def target_of(self, member: ConsumerMember) -> Assignment:
        """Return a member's target assignment. A static member inherits the target of the member that it replaces."""
        member_id = member.member_id
        if member.instance_id is not None:
            member_id = self.static_members.get(member.instance_id, member_id)
        return self.targets.get(member_id, NO_PARTITIONS)

    def has_owner(self, topic_id: bytes, partition: int) -> bool:
        """Return whether a partition is assigned to a member or is pending revocation."""
        return partition in self.partition_owners.get(topic_id, ())

    def has_unreleased_partitions(self, member: ConsumerMember) -> bool:
        """Return whether `member` is waiting for another member to release a partition of its target assignment."""
        return member.state is MemberState.UNRELEASED_PARTITIONS and any(
            partition not in member.owned.get(topic_id, ()) and self.has_owner(topic_id, partition)
            for topic_id, partitions in self.targets.get(member.member_id, NO_PARTITIONS).items()
            for partition in partitions
        )

    def topics_of(self, member: ConsumerMember) -> frozenset[str]:
        """Return the topics that a member subscribes to by name or by regular expression."""
        names = frozenset(member.subscribed_topics)
        resolved = self.regexes.get(member.subscribed_regex or "")
        return names if resolved is None else names | resolved.topics

    def changes_preferred_assignor(self, before: ConsumerMember, after: ConsumerMember, default: str) -> bool:
        """Return whether a member's update changes the server-side assignor that most members prefer."""
        if before.server_assignor == after.server_assignor:
            return False
        votes = dict(self.assignors)
        old = max(votes, key=votes.__getitem__, default=default)
        for name, change in ((before.server_assignor, -1), (after.server_assignor, 1)):
            if name is not None:
                count(votes, (name,), change)
        return old != max(votes, key=votes.__getitem__, default=default)

    def topics_with(self, before: ConsumerMember, after: ConsumerMember) -> Collection[str]:
        """Return the topics that the group would subscribe to if member `before` were replaced by `after`."""
        names = self.subscribers_with(before, after)
        removed = before.subscribed_regex
        if not removed or removed == after.subscribed_regex or self.regex_subscribers.get(removed) != 1:
            removed = None
        return self._with_regexes(names, () if removed is None else (removed,))

    def topics_without(self, members: Collection[ConsumerMember]) -> Collection[str]:
        """Return the topics that the group would subscribe to without the given members."""
        names = dict(self.subscribers)
        for member in members:
            count(names, member.subscribed_topics, -1)
        return self._with_regexes(names, self.regexes_only_of(members))

    def regexes_only_of(self, members: Collection[ConsumerMember]) -> list[str]:
        """Return the subscribed regular expressions that would have no subscribers left without the given members."""
        counts: dict[str, int] = {}
        count(counts, (member.subscribed_regex for member in members if member.subscribed_regex), 1)
        return [pattern for pattern, number in counts.items() if self.regex_subscribers.get(pattern) == number]

    def _with_regexes(self, names: Mapping[str, int], removed: Collection[str]) -> Collection[str]:
        if not removed:
            return names.keys() | self.regex_topics.keys() if self.regex_topics else names
        remaining = (resolved.topics for pattern, resolved in self.regexes.items() if pattern not in removed)
        return names.keys() | set().union(*remaining)

    # --- Replay ---

    def put_member(self, member: ConsumerMember) -> ConsumerMember | None:
        before = super().put_member(member)
        self._count(before, -1)
        self._count(member, 1)
        self._release_instance_id(before)
        if before is not None and before.instance_id is not None:
            self.former_instances[before.instance_id] = member.member_id
        if member.instance_id is not None:
            self.former_instances.pop(member.instance_id, None)
            self.static_members[member.instance_id] = member.member_id
        return before

    def remove_member(self, member_id: str) -> ConsumerMember | None:
        member = super().remove_member(member_id)
        self._count(member, -1)
        self._release_instance_id(member)
        self.former_instances = {name: owner for name, owner in self.former_instances.items() if owner != member_id}
        return member

    def _release_instance_id(self, member: ConsumerMember | None) -> None:
        if member is not None and self.static_members.get(member.instance_id or "") == member.member_id:
            del self.static_members[member.instance_id or ""]

    def _count(self, member: ConsumerMember | None, change: int) -> None:
        if member is None:
            return
        if member.server_assignor is not None:
            count(self.assignors, (member.server_assignor,), change)
        if member.subscribed_regex:
            count(self.regex_subscribers, (member.subscribed_regex,), change)
        if member.classic is not None:
            self.classic_members += change
            count(self.classic_protocols, (name for name, _ in member.classic.protocols), change)
        for owned in (member.owned, member.revoking):
            self._update_owners(member.member_id, owned, change)

    def _update_owners(self, member_id: str, owned: Owned, change: int) -> None:
        for topic_id, partitions in owned.items():
            partition_owners = self.partition_owners.setdefault(topic_id, {})
            for partition in partitions:
                if change > 0:
                    partition_owners[partition] = member_id
                elif partition_owners.get(partition) == member_id:
                    del partition_owners[partition]
            if not partition_owners:
                del self.partition_owners[topic_id]

    def _replay_epoch(self, _: log.ConsumerGroupMetadataKey, value: log.ConsumerGroupMetadataValue | None) -> None:
        assert value is not None, "group tombstones are handled by ModernGroups.replay"
        self.epoch = value.epoch
        self.metadata_hash = value.metadata_hash

    def _replay_old_metadata(self, _: log.ConsumerGroupPartitionMetadataKey, value: object) -> None:
        self.has_old_metadata_record = value is not None

    def _replay_regex(
        self, key: log.ConsumerGroupRegularExpressionKey, value: log.ConsumerGroupRegularExpressionValue | None
    ) -> None:
        before = self.regexes.pop(key.regular_expression, None)
        if before is not None:
            count(self.regex_topics, before.topics, -1)
        if value is not None:
            resolved = ResolvedRegex(frozenset(value.topics), value.version, value.timestamp)
            self.regexes[key.regular_expression] = resolved
            count(self.regex_topics, resolved.topics, 1)

    GROUP_KEY = log.ConsumerGroupMetadataKey
    MEMBER_KEY = log.ConsumerGroupMemberMetadataKey
    CURRENT_KEY = log.ConsumerGroupCurrentMemberAssignmentKey
    TARGET_KEY = log.ConsumerGroupTargetAssignmentMemberKey
    TARGET_EPOCH_KEY = log.ConsumerGroupTargetAssignmentMetadataKey
    REPLAY: ClassVar[Replays] = {
        log.ConsumerGroupMetadataKey: _replay_epoch,
        log.ConsumerGroupPartitionMetadataKey: _replay_old_metadata,
        log.ConsumerGroupMemberMetadataKey: ModernGroup.replay_member,
        log.ConsumerGroupTargetAssignmentMetadataKey: ModernGroup.replay_target_epoch,
        log.ConsumerGroupTargetAssignmentMemberKey: ModernGroup.replay_target,
        log.ConsumerGroupCurrentMemberAssignmentKey: ModernGroup.replay_current,
        log.ConsumerGroupRegularExpressionKey: _replay_regex,
    }
