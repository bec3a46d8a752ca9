"""A consumer group: its members with what they own, who holds each partition, and what can be counted of them.

Owns what records of key types 3 to 8 and 16 add up to; changes in `replay` only.

    Empty ──join──▶ Assigning ──target made──▶ Reconciling ──every member has its own──▶ Stable
                        ▲                                                                   │
                        └──────────── members, subscriptions or topics change ──────────────┘

Invariant: `holders` has each partition that a member owns or has yet to give up, with that member.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import TYPE_CHECKING, ClassVar, NamedTuple

from blumfeld.coordinator.group.consumer import records
from blumfeld.coordinator.group.consumer.member import ConsumerMember, MemberState, Owned
from blumfeld.coordinator.group.modern.group import NO_PARTITIONS, Assignment, ModernGroup, Replays, count
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages import offsets_log as log

if TYPE_CHECKING:
    from blumfeld.coordinator.runtime.decision import LogRecord
    from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest

FIRST_COMMIT_VERSION_WITH_MEMBER_EPOCHS = 9


class ResolvedRegex(NamedTuple):
    """The topics that a regular expression stood for in that version of the metadata."""

    topics: frozenset[str]
    version: int
    timestamp_ms: int


class ConsumerGroup(ModernGroup[ConsumerMember]):
    """One group."""

    KIND = "consumer"
    PROTOCOL_TYPE = "consumer"
    MAY_BECOME_CLASSIC = True

    def __init__(self, group_id: str) -> None:
        super().__init__(group_id)
        self.static_members: dict[str, str] = {}
        self.holders: dict[bytes, dict[int, str]] = {}
        self.assignors: dict[str, int] = {}
        """How many members wish for which."""
        self.classic_members = 0
        self.classic_protocols: dict[str, int] = {}
        self.regex_subscribers: dict[str, int] = {}
        self.regexes: dict[str, ResolvedRegex] = {}
        self.regex_topics: dict[str, int] = {}
        """Topics that regular expressions stand for, with how many of them do."""
        self.has_old_metadata_record = False
        self.regexes_looked_at_ms = 0
        """When its regular expressions were last begun to be resolved here; the log does not tell."""

    # --- what everybody asks of a group ----------------------------------------------------------------------------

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

    def commit_refusal(self, request: OffsetCommitRequest, version: int, *, in_transaction: bool) -> ErrorCode:
        epoch = request.generation_id_or_member_epoch
        if epoch < 0 and not self.members:
            return ErrorCode.NONE
        if in_transaction and epoch == -1 and not request.member_id and request.group_instance_id is None:
            return ErrorCode.NONE
        member = self.members.get(request.member_id)
        if member is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        is_classic = member.classic is not None
        if not in_transaction and not is_classic and version < FIRST_COMMIT_VERSION_WITH_MEMBER_EPOCHS:
            return ErrorCode.UNSUPPORTED_VERSION
        if epoch == member.member_epoch or (epoch < member.member_epoch and _had_all(member, request, epoch)):
            return ErrorCode.NONE
        return ErrorCode.ILLEGAL_GENERATION if is_classic or in_transaction else ErrorCode.STALE_MEMBER_EPOCH

    def fetch_refusal(self, member_id: str | None, member_epoch: int) -> ErrorCode:
        if member_id is None and member_epoch < 0:
            return ErrorCode.NONE
        member = self.members.get(member_id or "")
        if member is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        if member_epoch == member.member_epoch:
            return ErrorCode.NONE
        return ErrorCode.STALE_MEMBER_EPOCH if member.classic is None else ErrorCode.ILLEGAL_GENERATION

    def tombstones(self) -> Iterator[LogRecord]:
        group_id = self.group_id
        for member_id in self.members:
            yield records.current_tombstone(group_id, member_id)
        for member_id in self.members:
            yield records.target_tombstone(group_id, member_id)
        yield records.target_epoch_tombstone(group_id)
        for member_id in self.members:
            yield records.member_tombstone(group_id, member_id)
        for pattern in self.regexes:
            yield records.regex_tombstone(group_id, pattern)
        yield records.subscription_metadata_tombstone(group_id)
        yield records.group_tombstone(group_id)

    def durable_state(self) -> object:
        return (super().durable_state(), self.static_members, self.holders, self.regexes, self.regex_topics)

    # --- questions -------------------------------------------------------------------------------------------------

    def new_member(self, member_id: str) -> ConsumerMember:
        return ConsumerMember(member_id)

    def static_member(self, instance_id: str | None) -> ConsumerMember | None:
        """The member that an instance is."""
        member_id = None if instance_id is None else self.static_members.get(instance_id)
        return None if member_id is None else self.members.get(member_id)

    def target_of(self, member: ConsumerMember) -> Assignment:
        """What the member is to own; one that has taken a static member's place has that one's."""
        member_id = member.member_id
        if member.instance_id is not None:
            member_id = self.static_members.get(member.instance_id, member_id)
        return self.targets.get(member_id, NO_PARTITIONS)

    def is_held(self, topic_id: bytes, partition: int) -> bool:
        """Whether a member owns the partition, or has yet to give it up."""
        return partition in self.holders.get(topic_id, ())

    def waits_for_others(self, member: ConsumerMember) -> bool:
        """Whether a partition of the member's target is still somebody else's."""
        return member.state is MemberState.UNRELEASED_PARTITIONS and any(
            partition not in member.owned.get(topic_id, ()) and self.is_held(topic_id, partition)
            for topic_id, partitions in self.targets.get(member.member_id, NO_PARTITIONS).items()
            for partition in partitions
        )

    def topics_of(self, member: ConsumerMember) -> frozenset[str]:
        """What the member subscribes to, by name and by regular expression."""
        names = frozenset(member.subscribed_topics)
        resolved = self.regexes.get(member.subscribed_regex or "")
        return names if resolved is None else names | resolved.topics

    def topics_with(self, before: ConsumerMember, after: ConsumerMember) -> Collection[str]:
        """All topics of the group, if a member were another or new."""
        names = self.subscribers_with(before, after)
        gone = before.subscribed_regex
        if not gone or gone == after.subscribed_regex or self.regex_subscribers.get(gone) != 1:
            gone = None
        return self._with_regexes(names, () if gone is None else (gone,))

    def topics_without(self, members: Collection[ConsumerMember]) -> Collection[str]:
        """All topics of the group, if these members were gone."""
        names = dict(self.subscribers)
        for member in members:
            count(names, member.subscribed_topics, -1)
        return self._with_regexes(names, self.regexes_only_of(members))

    def regexes_only_of(self, members: Collection[ConsumerMember]) -> list[str]:
        """The regular expressions that nobody but these members subscribes to."""
        counts: dict[str, int] = {}
        count(counts, (member.subscribed_regex for member in members if member.subscribed_regex), 1)
        return [pattern for pattern, number in counts.items() if self.regex_subscribers.get(pattern) == number]

    def _with_regexes(self, names: Mapping[str, int], gone: Collection[str]) -> Collection[str]:
        if not gone:
            return names.keys() | self.regex_topics.keys() if self.regex_topics else names
        left = (resolved.topics for pattern, resolved in self.regexes.items() if pattern not in gone)
        return names.keys() | set().union(*left)

    # --- replay ----------------------------------------------------------------------------------------------------

    def put_member(self, member: ConsumerMember) -> ConsumerMember | None:
        before = super().put_member(member)
        self._count(before, -1)
        self._count(member, 1)
        if member.instance_id is not None:
            self.static_members[member.instance_id] = member.member_id
        return before

    def remove_member(self, member_id: str) -> ConsumerMember | None:
        member = super().remove_member(member_id)
        self._count(member, -1)
        if member is not None and self.static_members.get(member.instance_id or "") == member_id:
            del self.static_members[member.instance_id or ""]
        return member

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
            self._hold(member.member_id, owned, change)

    def _hold(self, member_id: str, owned: Owned, change: int) -> None:
        for topic_id, partitions in owned.items():
            holders = self.holders.setdefault(topic_id, {})
            for partition in partitions:
                if change > 0:
                    holders[partition] = member_id
                elif holders.get(partition) == member_id:
                    del holders[partition]
            if not holders:
                del self.holders[topic_id]

    def _replay_epoch(self, _: log.ConsumerGroupMetadataKey, value: log.ConsumerGroupMetadataValue | None) -> None:
        assert value is not None, "the group's own tombstone is replayed where groups are kept"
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
    REPLAY: ClassVar[Replays] = {
        log.ConsumerGroupMetadataKey: _replay_epoch,
        log.ConsumerGroupPartitionMetadataKey: _replay_old_metadata,
        log.ConsumerGroupMemberMetadataKey: ModernGroup.replay_member,
        log.ConsumerGroupTargetAssignmentMetadataKey: ModernGroup.replay_target_epoch,
        log.ConsumerGroupTargetAssignmentMemberKey: ModernGroup.replay_target,
        log.ConsumerGroupCurrentMemberAssignmentKey: ModernGroup.replay_current,
        log.ConsumerGroupRegularExpressionKey: _replay_regex,
    }


def _had_all(member: ConsumerMember, request: OffsetCommitRequest, epoch: int) -> bool:
    """Whether the member had every partition of the request already in that earlier epoch (KIP-1251)."""
    for topic in request.topics:
        owned = member.owned.get(topic.topic_id, {})
        revoking = member.revoking.get(topic.topic_id, {})
        for partition in topic.partitions:
            index = partition.partition_index
            since = owned.get(index, revoking.get(index))
            if since is None or epoch < since:
                return False
    return True
