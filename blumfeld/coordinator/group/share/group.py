"""The state of a share group, which is built by replay: its members and its initialized partitions."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, ClassVar, NamedTuple

from blumfeld.coordinator.group.modern.group import NO_PARTITIONS, Assignment, ModernGroup, Replays
from blumfeld.coordinator.group.share import records
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages import offsets_log as log

if TYPE_CHECKING:
    from blumfeld.coordinator.runtime.decision import LogRecord
    from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest


class ShareMember(NamedTuple):
    """An immutable share group member. `subscribed_topics` is sorted."""

    member_id: str
    member_epoch: int = 0
    previous_epoch: int = -1
    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    subscribed_topics: tuple[str, ...] = ()
    assigned: Assignment = NO_PARTITIONS

    def with_metadata(self, value: log.ShareGroupMemberMetadataValue) -> ShareMember:
        """Return a copy of the member with the fields of a member metadata record."""
        return self._replace(
            rack_id=value.rack_id,
            client_id=value.client_id,
            client_host=value.client_host,
            subscribed_topics=tuple(sorted(set(value.subscribed_topic_names))),
        )

    def with_assignment(self, value: log.ShareGroupCurrentMemberAssignmentValue | None) -> ShareMember:
        """Return a copy of the member updated from a current assignment record.

        If `value` is None (a tombstone), the copy has no assignment.
        """
        if value is None:
            return self._replace(member_epoch=-1, previous_epoch=-1, assigned=NO_PARTITIONS)
        return self._replace(
            member_epoch=value.member_epoch,
            previous_epoch=value.previous_member_epoch,
            assigned={t.topic_id: tuple(sorted(t.partitions)) for t in value.assigned_partitions},
        )


class StateTopic(NamedTuple):
    """A topic with the partitions whose share state is initialized or being initialized."""

    name: str
    partitions: frozenset[int]


StateTopics = Mapping[bytes, StateTopic]
"""Topics by topic ID."""


class StatePartitionMetadata(NamedTuple):
    """The topic partitions of a share group whose share state is initializing, initialized or being deleted.

    This corresponds to Kafka's ShareGroupStatePartitionMetadata record.
    """

    initializing: StateTopics
    initialized: StateTopics
    deleting: Mapping[bytes, str]
    """The names, by ID, of the topics whose share state is being deleted."""


NO_STATES = StatePartitionMetadata({}, {}, {})


class ShareGroup(ModernGroup[ShareMember]):
    """A share group (KIP-932)."""

    KIND = "share"
    PROTOCOL_TYPE = "share"

    def __init__(self, group_id: str) -> None:
        super().__init__(group_id)
        self.states = NO_STATES
        self.fully_assigned_at: tuple[StatePartitionMetadata, int] | None = None
        """The state partition metadata and assignment epoch at the last successful assignment check.

        The check succeeds if every initialized partition is assigned to a member.
        """

    @property
    def state(self) -> str:
        return "Stable" if self.members else "Empty"

    @property
    def has_states_record(self) -> bool:
        """Whether the group has a ShareGroupStatePartitionMetadata record, even one that lists no topics."""
        return self.states is not NO_STATES

    def validate_offset_commit(self, request: OffsetCommitRequest, version: int, *, in_transaction: bool) -> ErrorCode:
        return ErrorCode.GROUP_ID_NOT_FOUND

    def validate_offset_fetch(self, member_id: str | None, member_epoch: int) -> ErrorCode:
        """Accept every fetch. As in Apache Kafka, a share group appears as a group without committed offsets."""
        return ErrorCode.NONE

    @property
    def offset_delete_error(self) -> ErrorCode:
        return ErrorCode.GROUP_ID_NOT_FOUND

    @property
    def expires(self) -> bool:
        return False

    def _last_tombstones(self) -> Iterator[LogRecord]:
        yield records.states_tombstone(self.group_id)
        yield records.group_tombstone(self.group_id)

    def durable_state(self) -> object:
        return (super().durable_state(), self.states)

    def new_member(self, member_id: str) -> ShareMember:
        return ShareMember(member_id)

    # --- Replay ---

    def _replay_epoch(self, _: log.ShareGroupMetadataKey, value: log.ShareGroupMetadataValue) -> None:
        self.epoch = value.epoch
        self.metadata_hash = value.metadata_hash

    def _replay_states(
        self, _: log.ShareGroupStatePartitionMetadataKey, value: log.ShareGroupStatePartitionMetadataValue | None
    ) -> None:
        if value is None:
            self.states = NO_STATES
            return
        self.states = StatePartitionMetadata(
            {t.topic_id: StateTopic(t.topic_name, frozenset(t.partitions)) for t in value.initializing_topics},
            {t.topic_id: StateTopic(t.topic_name, frozenset(t.partitions)) for t in value.initialized_topics},
            {t.topic_id: t.topic_name for t in value.deleting_topics},
        )

    GROUP_KEY = log.ShareGroupMetadataKey
    MEMBER_KEY = log.ShareGroupMemberMetadataKey
    CURRENT_KEY = log.ShareGroupCurrentMemberAssignmentKey
    TARGET_KEY = log.ShareGroupTargetAssignmentMemberKey
    TARGET_EPOCH_KEY = log.ShareGroupTargetAssignmentMetadataKey
    REPLAY: ClassVar[Replays] = {
        log.ShareGroupMetadataKey: _replay_epoch,
        log.ShareGroupMemberMetadataKey: ModernGroup.replay_member,
        log.ShareGroupTargetAssignmentMetadataKey: ModernGroup.replay_target_epoch,
        log.ShareGroupTargetAssignmentMemberKey: ModernGroup.replay_target,
        log.ShareGroupCurrentMemberAssignmentKey: ModernGroup.replay_current,
        log.ShareGroupStatePartitionMetadataKey: _replay_states,
    }
