"""The base class of consumer, share and streams groups.

A group holds its epochs, members, subscription counts and target assignment. This state changes only when records are
replayed. There are three epochs:

- The group epoch increases with each change of members, subscriptions or topics.
- The assignment epoch is the group epoch for which the target assignment was computed.
- A member epoch is the assignment epoch that the member has reached.

Invariants:
- `subscribers` maps each topic that is subscribed to by name to its number of subscribers.
- Only the methods of the group modify `members` and `targets`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, ClassVar, Generic, Protocol, TypeAlias, TypeVar

from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Self

    from blumfeld.coordinator.runtime.decision import LogRecord
    from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest

Assignment: TypeAlias = Mapping[bytes, tuple[int, ...]]
"""Sorted partition indexes by topic ID. Topics without partitions are omitted."""

Replays: TypeAlias = "Mapping[type, Callable[[Any, Any, Any], None]]"

NO_PARTITIONS: Assignment = {}
NO_EPOCH = -1
"""The assignment epoch of a group that has never had a target assignment."""


class ModernMember(Protocol):
    """The interface that a group requires of its members. Members are immutable values."""

    @property
    def member_id(self) -> str: ...

    @property
    def member_epoch(self) -> int: ...

    @property
    def subscribed_topics(self) -> Collection[str]:
        """The distinct names of the subscribed topics."""
        ...

    def with_metadata(self, value: Any) -> Self:
        """Return a copy of the member with the fields of a member metadata record."""
        ...

    def with_assignment(self, value: Any) -> Self:
        """Return a copy of the member updated from a current assignment record.

        If `value` is None (a tombstone), the copy has no assignment.
        """
        ...


M = TypeVar("M", bound=ModernMember)


class ModernGroup(Generic[M]):
    """The base class of consumer, share and streams groups, whose assignments the coordinator computes."""

    KIND: ClassVar[str]
    """The group type, as reported by ListGroups."""
    PROTOCOL_TYPE: ClassVar[str]
    MAY_BECOME_CLASSIC: ClassVar[bool] = False
    """Whether a classic group may replace an empty group of this type.

    The replacement happens when a classic-protocol member joins.
    """
    GROUP_KEY: ClassVar[type]
    MEMBER_KEY: ClassVar[type]
    """The key types of the group record and the member record.

    A tombstone of the first type deletes the group. A tombstone of the second type deletes a member.
    """
    REPLAY: ClassVar[Replays]
    """The replay function for each record key type. Tombstones for unknown entries are ignored."""

    def __init__(self, group_id: str) -> None:
        self.group_id = group_id
        self.epoch = 1
        self.metadata_hash = 0
        self.assignment_epoch = NO_EPOCH
        self.assignment_timestamp_ms = 0
        self.members: dict[str, M] = {}
        self.targets: dict[str, Assignment] = {}
        self.subscribers: dict[str, int] = {}
        self._refreshed_epoch = -1

    # --- Interface for offsets, listing and expiry ---

    @property
    def state(self) -> str:
        """The name of the group's state, as reported to clients."""
        raise NotImplementedError

    @property
    def is_empty(self) -> bool:
        return not self.members

    def is_subscribed_to(self, topic: str) -> bool:
        """Return whether any member subscribes to the topic."""
        return topic in self.subscribers

    def validate_offset_commit(self, request: OffsetCommitRequest, version: int, *, in_transaction: bool) -> ErrorCode:
        """Validate an offset commit and return an error code or NONE. `version` is the OffsetCommit version."""
        raise NotImplementedError

    def validate_offset_fetch(self, member_id: str | None, member_epoch: int) -> ErrorCode:
        """Validate an offset fetch and return an error code or NONE."""
        raise NotImplementedError

    @property
    def offset_delete_error(self) -> ErrorCode:
        """The error code for OffsetDelete requests to this group, or NONE if the group accepts them.

        Even with NONE, the offsets of topics that the group subscribes to cannot be deleted.
        """
        return ErrorCode.NONE

    @property
    def expires(self) -> bool:
        """Whether the group is deleted once it is empty and has no offsets."""
        return True

    def tombstones(self) -> Iterator[LogRecord]:
        """Yield the tombstones that delete the group, members first. Committed offsets are not included."""
        raise NotImplementedError

    def durable_state(self) -> object:
        """Return the group's persisted state as a comparable value, for checking that replaying the log restores it."""
        return (
            self.KIND,
            self.epoch,
            self.metadata_hash,
            self.assignment_epoch,
            self.assignment_timestamp_ms,
            self.members,
            self.targets,
            self.subscribers,
        )

    def new_member(self, member_id: str) -> M:
        """Return a member with default values."""
        raise NotImplementedError

    # --- Replay ---

    def replay(self, record: LogRecord) -> None:
        """Apply one of this group's records."""
        self.REPLAY[type(record.key)](self, record.key, record.value)

    def replay_member(self, key: Any, value: Any) -> None:
        if value is None:
            self.remove_member(key.member_id)
        else:
            self.put_member((self.members.get(key.member_id) or self.new_member(key.member_id)).with_metadata(value))

    def replay_current(self, key: Any, value: Any) -> None:
        member = self.members.get(key.member_id)
        if value is not None or member is not None:
            self.put_member((member or self.new_member(key.member_id)).with_assignment(value))

    def replay_target(self, key: Any, value: Any) -> None:
        if value is None:
            self.remove_target(key.member_id)
        else:
            self.put_target(key.member_id, {t.topic_id: tuple(sorted(t.partitions)) for t in value.topic_partitions})

    def replay_target_epoch(self, _: Any, value: Any) -> None:
        self.assignment_epoch = NO_EPOCH if value is None else value.assignment_epoch
        self.assignment_timestamp_ms = 0 if value is None else value.assignment_timestamp

    def put_member(self, member: M) -> M | None:
        """Add or replace a member and return its previous state, if any."""
        before = self.members.get(member.member_id)
        self.members[member.member_id] = member
        if before is None or before.subscribed_topics != member.subscribed_topics:
            count(self.subscribers, () if before is None else before.subscribed_topics, -1)
            count(self.subscribers, member.subscribed_topics, 1)
        return before

    def remove_member(self, member_id: str) -> M | None:
        """Remove a member and return it, or None if it is unknown."""
        member = self.members.pop(member_id, None)
        if member is not None:
            count(self.subscribers, member.subscribed_topics, -1)
        assert self.members or not self.subscribers, "an empty group has subscribers"
        return member

    def put_target(self, member_id: str, target: Assignment) -> None:
        """Set a member's target assignment."""
        self.targets[member_id] = target

    def remove_target(self, member_id: str) -> None:
        self.targets.pop(member_id, None)

    # --- Topic metadata ---

    @property
    def needs_metadata_refresh(self) -> bool:
        """Whether the next heartbeat must recompute the hash of the group's topic metadata."""
        return self._refreshed_epoch < 0 or self.epoch < self._refreshed_epoch

    def mark_metadata_refreshed(self, epoch: int) -> None:
        """Record that the hash of the topic metadata is up to date as of group epoch `epoch`.

        This method can be called before the record for that epoch is written.
        """
        self._refreshed_epoch = epoch

    def request_metadata_refresh(self) -> None:
        """Make the next heartbeat recompute the metadata hash."""
        self._refreshed_epoch = -1

    # --- Previews of changes ---

    def subscribers_with(self, before: M | None, after: M | None) -> dict[str, int]:
        """Return the number of subscribers per topic if member `before` were replaced by `after`.

        Either member may be None.
        """
        if before is not None and after is not None and before.subscribed_topics == after.subscribed_topics:
            return self.subscribers
        changed = dict(self.subscribers)
        count(changed, () if before is None else before.subscribed_topics, -1)
        count(changed, () if after is None else after.subscribed_topics, 1)
        return changed


def count(counts: dict[str, int], names: Iterable[str], change: int) -> None:
    """Add `change` to `counts[name]` for each name in `names`, and delete the entries that reach zero."""
    for name in names:
        number = counts.get(name, 0) + change
        if number:
            counts[name] = number
        else:
            del counts[name]
