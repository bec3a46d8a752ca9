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

from blumfeld.coordinator.group.records import tombstone
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Self

    from blumfeld.coordinator.runtime.decision import LogRecord
    from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest

Assignment: TypeAlias = Mapping[bytes, tuple[int, ...]]
"""Sorted partition indexes by topic ID. Topics without partitions are omitted."""

Replays: TypeAlias = "Mapping[type, Callable[[Any, Any, Any], None]]"

FIRST_COMMIT_VERSION_WITH_MEMBER_EPOCHS = 9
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
    CURRENT_KEY: ClassVar[type]
    TARGET_KEY: ClassVar[type]
    TARGET_EPOCH_KEY: ClassVar[type]
    """The key types of a member's current assignment, of its target assignment, and of the assignment epoch."""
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
        epoch = request.generation_id_or_member_epoch
        if epoch < 0 and not self.members:
            return ErrorCode.NONE
        if in_transaction and epoch == -1 and not request.member_id and request.group_instance_id is None:
            return ErrorCode.NONE
        member = self.members.get(request.member_id)
        if member is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        is_classic = self._is_classic(member)
        if not in_transaction and not is_classic and version < FIRST_COMMIT_VERSION_WITH_MEMBER_EPOCHS:
            return ErrorCode.UNSUPPORTED_VERSION
        if epoch == member.member_epoch or (
            epoch < member.member_epoch and self._owned_all_since(member, request, epoch)
        ):
            return ErrorCode.NONE
        return ErrorCode.ILLEGAL_GENERATION if is_classic else ErrorCode.STALE_MEMBER_EPOCH

    def validate_offset_fetch(self, member_id: str | None, member_epoch: int) -> ErrorCode:
        """Validate an offset fetch and return an error code or NONE."""
        if member_id is None and member_epoch < 0:
            return ErrorCode.NONE
        member = self.members.get(member_id or "")
        if member is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        if member_epoch == member.member_epoch:
            return ErrorCode.NONE
        return ErrorCode.ILLEGAL_GENERATION if self._is_classic(member) else ErrorCode.STALE_MEMBER_EPOCH

    def _is_classic(self, member: M) -> bool:
        """Return whether the member uses the classic protocol, which has other error codes."""
        return False

    def _owned_all_since(self, member: M, request: OffsetCommitRequest, epoch: int) -> bool:
        """Return whether the member has owned every partition in an offset commit since `epoch` or earlier."""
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
        group_id = self.group_id
        for member_id in self.members:
            yield tombstone(self.CURRENT_KEY(group_id=group_id, member_id=member_id))
        for member_id in self.members:
            yield tombstone(self.TARGET_KEY(group_id=group_id, member_id=member_id))
        yield tombstone(self.TARGET_EPOCH_KEY(group_id=group_id))
        for member_id in self.members:
            yield tombstone(self.MEMBER_KEY(group_id=group_id, member_id=member_id))
        yield from self._last_tombstones()

    def _last_tombstones(self) -> Iterator[LogRecord]:
        """Yield the tombstones of the group record and of the records that only this group type has."""
        raise NotImplementedError

    def member_tombstones(self, member_id: str) -> list[LogRecord]:
        """Return the tombstones that remove a member, assignments first."""
        key_types = (self.CURRENT_KEY, self.TARGET_KEY, self.MEMBER_KEY)
        return [tombstone(key_type(group_id=self.group_id, member_id=member_id)) for key_type in key_types]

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
