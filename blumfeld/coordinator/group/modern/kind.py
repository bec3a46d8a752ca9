"""What the machine asks of a kind of groups, and what the machine gives to each kind.

Owns the two seams. A kind decides its own requests, and takes part in replay, deadlines and metadata changes; what
concerns groups of every kind (offsets, listing, deletion, expiry) asks `ModernGroup`. Adding a kind: a class with
these methods, and its line in `machine.KINDS`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from blumfeld.coordinator.group.classic import ClassicGroup

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from blumfeld.coordinator.group.config import GroupConfig
    from blumfeld.coordinator.group.join import Joining
    from blumfeld.coordinator.group.modern.group import ModernGroup
    from blumfeld.coordinator.group.modern.metadata import Metadata, TopicHashes
    from blumfeld.coordinator.group.offset_store import OffsetStore
    from blumfeld.coordinator.group.rebalance import Rebalances
    from blumfeld.coordinator.runtime.decision import Decision, LogRecord, Timers
    from blumfeld.env.entropy import Entropy


class Partition(NamedTuple):
    """One partition of `__consumer_offsets`, as the kinds of groups in it see it."""

    # One id names one group, whatever its kind: it is in `classic` or in `modern`.

    classic: dict[str, ClassicGroup]
    """Classic groups, and those that are offsets alone."""
    modern: dict[str, ModernGroup[Any]]
    """Groups of all other kinds."""
    offsets: OffsetStore
    rebalances: Rebalances
    joining: Joining
    """Both for groups that become classic."""
    timers: Timers
    """Deadlines of a kind begin with its name: ("consumer", "session", group, member)."""
    config: GroupConfig
    entropy: Entropy
    metadata: Metadata
    hashes: TopicHashes
    max_record_bytes: Callable[[], int]

    def setting(self, group_id: str, name: str) -> int:
        """A group's own value of an option, or the broker's."""
        own = self.metadata.configs(group_id).get(name)
        return self.config.settings[name] if own is None else int(own)

    def put(self, group: ModernGroup[Any]) -> None:
        """A group of a newer kind is there, in place of a classic one of that id."""
        self.modern[group.group_id] = group
        self.drop_classic(group.group_id)

    def drop(self, group_id: str) -> None:
        """A group of a newer kind is gone. Offsets that it leaves are a classic group."""
        if self.modern.pop(group_id, None) is not None and self.offsets.of_group(group_id):
            self.ensure(group_id)

    def ensure(self, group_id: str) -> None:
        """Offsets alone make a group, too: Empty, without a protocol type."""
        if group_id not in self.modern:
            self.classic.setdefault(group_id, ClassicGroup(group_id))

    def drop_classic(self, group_id: str) -> None:
        """A classic group is gone."""
        group = self.classic.pop(group_id, None)
        if group is not None:
            for member_id in [*group.members, *group.pending_joins]:
                self.rebalances.forget_session(group, member_id)


class Kind(Protocol):
    """All groups of one kind in one partition."""

    def replay(self, record: LogRecord) -> None:
        """Let a record of this kind's types take effect, live or from the log."""
        ...

    def on_loaded(self, now_ms: int) -> None:
        """Everything in the log was replayed: deadlines start."""
        ...

    def expire(self, key: tuple[str, ...], now_ms: int) -> Decision:
        """A deadline of this kind is due; `key` begins with the kind's name."""
        ...

    def topics_changed(self, names: Collection[str]) -> None:
        """Topics were made, grew, moved or are gone."""
        ...
