"""A group of one of the new protocols: what share, consumer and streams groups have in common.

Owns the epochs, the members, who subscribes to which topics, and the target assignment. Changes when records are
replayed, and then only. Decides nothing.

    group epoch       rises with each change of members, subscriptions or topics
    assignment epoch  the group epoch that the target assignment was made for
    member epoch      the assignment epoch that a member has reached

Invariants: `subscribers` has each topic that a member names, with the number of those who do; `members` and `targets`
are changed by this class's methods only.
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
"""Partitions by topic id, ascending; no topic without partitions."""

Replays: TypeAlias = "Mapping[type, Callable[[Any, Any, Any], None]]"

NO_PARTITIONS: Assignment = {}
NO_EPOCH = -1
"""The assignment epoch of a group that has never had a target."""


class ModernMember(Protocol):
    """What a group needs of its members, whatever else they are. They are values: a changed member is a new one."""

    @property
    def member_id(self) -> str: ...

    @property
    def member_epoch(self) -> int: ...

    @property
    def subscribed_topics(self) -> Collection[str]:
        """Names, each once."""
        ...

    def described_by(self, value: Any) -> Self:
        """What the record of its metadata says of it."""
        ...

    def owning(self, value: Any) -> Self:
        """What the record of its current assignment says that it has; None: nothing."""
        ...


M = TypeVar("M", bound=ModernMember)


class ModernGroup(Generic[M]):
    """One group, at first without members."""

    KIND: ClassVar[str]
    """As ListGroups calls it."""
    PROTOCOL_TYPE: ClassVar[str]
    MAY_BECOME_CLASSIC: ClassVar[bool] = False
    """Whether a classic member may join the group when it is empty."""
    GROUP_KEY: ClassVar[type]
    MEMBER_KEY: ClassVar[type]
    """The keys of records without which there is no group, and no member."""
    REPLAY: ClassVar[Replays]
    """What a record does to the group, given its key and value, by the type of its key. Tombstones of what is not known
    say nothing."""

    def __init__(self, group_id: str) -> None:
        self.group_id = group_id
        self.epoch = 1
        self.metadata_hash = 0
        self.assignment_epoch = NO_EPOCH
        self.assignment_timestamp_ms = 0
        self.members: dict[str, M] = {}
        self.targets: dict[str, Assignment] = {}
        self.subscribers: dict[str, int] = {}
        self._looked_at_epoch = -1

    # --- what everybody asks of a group ----------------------------------------------------------------------------

    @property
    def state(self) -> str:
        """As clients are told."""
        raise NotImplementedError

    @property
    def is_empty(self) -> bool:
        return not self.members

    def is_subscribed_to(self, topic: str) -> bool:
        """Whether the topic's offsets are in use."""
        return topic in self.subscribers

    def commit_refusal(self, request: OffsetCommitRequest, version: int, *, in_transaction: bool) -> ErrorCode:
        """Why these offsets may not be committed; NONE if they may. `version` is of OffsetCommit."""
        raise NotImplementedError

    def fetch_refusal(self, member_id: str | None, member_epoch: int) -> ErrorCode:
        """Why the group's offsets are not told; NONE if they are."""
        raise NotImplementedError

    @property
    def delete_offsets_refusal(self) -> ErrorCode:
        """Why offsets of topics that it does not subscribe to may not be deleted; NONE if they may."""
        return ErrorCode.NONE

    @property
    def expires(self) -> bool:
        """Whether the group is forgotten when it is empty and has no offsets."""
        return True

    def tombstones(self) -> Iterator[LogRecord]:
        """What makes the group be forgotten, members first; its offsets aside."""
        raise NotImplementedError

    def durable_state(self) -> object:
        """What the log determines, in a form that compares."""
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
        """A member of which nothing is known yet."""
        raise NotImplementedError

    # --- replay ----------------------------------------------------------------------------------------------------

    def replay(self, record: LogRecord) -> None:
        """Let a record of this group take effect."""
        self.REPLAY[type(record.key)](self, record.key, record.value)

    def replay_member(self, key: Any, value: Any) -> None:
        if value is None:
            self.remove_member(key.member_id)
        else:
            self.put_member((self.members.get(key.member_id) or self.new_member(key.member_id)).described_by(value))

    def replay_current(self, key: Any, value: Any) -> None:
        member = self.members.get(key.member_id)
        if value is not None or member is not None:
            self.put_member((member or self.new_member(key.member_id)).owning(value))

    def replay_target(self, key: Any, value: Any) -> None:
        if value is None:
            self.remove_target(key.member_id)
        else:
            self.put_target(key.member_id, {t.topic_id: tuple(sorted(t.partitions)) for t in value.topic_partitions})

    def replay_target_epoch(self, _: Any, value: Any) -> None:
        self.assignment_epoch = NO_EPOCH if value is None else value.assignment_epoch
        self.assignment_timestamp_ms = 0 if value is None else value.assignment_timestamp

    def put_member(self, member: M) -> M | None:
        """Take a member in, or in its new form. Returns the old one."""
        before = self.members.get(member.member_id)
        self.members[member.member_id] = member
        if before is None or before.subscribed_topics != member.subscribed_topics:
            count(self.subscribers, () if before is None else before.subscribed_topics, -1)
            count(self.subscribers, member.subscribed_topics, 1)
        return before

    def remove_member(self, member_id: str) -> M | None:
        """Let a member go."""
        member = self.members.pop(member_id, None)
        if member is not None:
            count(self.subscribers, member.subscribed_topics, -1)
        return member

    def put_target(self, member_id: str, target: Assignment) -> None:
        """What the member is to have."""
        self.targets[member_id] = target

    def remove_target(self, member_id: str) -> None:
        self.targets.pop(member_id, None)

    # --- metadata --------------------------------------------------------------------------------------------------

    @property
    def has_metadata_changed(self) -> bool:
        """Whether the hash of the group's topics is to be looked at again, with the next heartbeat."""
        return self._looked_at_epoch < 0 or self.epoch < self._looked_at_epoch

    def metadata_was_looked_at(self, epoch: int) -> None:
        """The hash is right in that epoch of the group, which may still have to be written."""
        self._looked_at_epoch = epoch

    def look_at_metadata(self) -> None:
        """The group's topics changed."""
        self._looked_at_epoch = -1

    # --- what would be ---------------------------------------------------------------------------------------------

    def subscribers_with(self, before: M | None, after: M | None) -> dict[str, int]:
        """`subscribers` if one member were another, or new, or gone."""
        if before is not None and after is not None and before.subscribed_topics == after.subscribed_topics:
            return self.subscribers
        changed = dict(self.subscribers)
        count(changed, () if before is None else before.subscribed_topics, -1)
        count(changed, () if after is None else after.subscribed_topics, 1)
        return changed


def count(counts: dict[str, int], names: Iterable[str], change: int) -> None:
    """Add `change` to the count of each name; what counts nothing is not kept."""
    for name in names:
        number = counts.get(name, 0) + change
        if number:
            counts[name] = number
        else:
            del counts[name]
