"""The interface between the group state machine and the managers of consumer, share and streams groups.

A manager handles its own requests and takes part in replay, timers and metadata changes. Code that applies to every
group type (offsets, listing, deletion, expiry) uses `ModernGroup`. To add a group type, implement `GroupTypeManager`
and register it in `group_metadata_manager.KINDS`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from blumfeld.coordinator.group.classic import ClassicGroup

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from blumfeld.coordinator.group.config import GroupConfig
    from blumfeld.coordinator.group.join import JoinHandler
    from blumfeld.coordinator.group.modern.group import ModernGroup
    from blumfeld.coordinator.group.modern.metadata import Metadata, TopicHashes
    from blumfeld.coordinator.group.offset_store import OffsetStore
    from blumfeld.coordinator.group.rebalance import Rebalances
    from blumfeld.coordinator.runtime.decision import Decision, LogRecord, Timers
    from blumfeld.env.entropy import Entropy


class GroupShardState(NamedTuple):
    """The objects that all group types share. Each `__consumer_offsets` partition has its own instance."""

    # A group ID is in either `classic` or `modern`, never in both.

    classic: dict[str, ClassicGroup]
    """The classic groups, including simple groups that only have committed offsets."""
    modern: dict[str, ModernGroup[Any]]
    """The consumer, share and streams groups."""
    offsets: OffsetStore
    rebalances: Rebalances
    join_handler: JoinHandler
    """The handler of classic JoinGroup requests. It is needed when a consumer group is downgraded to a classic group.
    """
    timers: Timers
    """The timers of this `__consumer_offsets` partition.

    A timer key starts with the group type, for example ("consumer", "session", group, member).
    """
    config: GroupConfig
    entropy: Entropy
    metadata: Metadata
    hashes: TopicHashes
    max_record_bytes: Callable[[], int]

    def setting(self, group_id: str, name: str) -> int:
        """Return the group's override of a config, or the broker's default."""
        override = self.metadata.configs(group_id).get(name)
        return self.config.settings[name] if override is None else int(override)

    def put(self, group: ModernGroup[Any]) -> None:
        """Add a group, replacing any classic group with the same ID."""
        self.modern[group.group_id] = group
        self.drop_classic(group.group_id)

    def drop(self, group_id: str) -> None:
        """Remove a consumer, share or streams group.

        If the group still has committed offsets, an empty classic group with the same ID is created to hold them.
        """
        if self.modern.pop(group_id, None) is not None and self.offsets.of_group(group_id):
            self.ensure(group_id)

    def ensure(self, group_id: str) -> None:
        """Create an empty classic group with this ID if the ID is unused.

        Group IDs are unique across all group types.
        """
        if group_id not in self.modern and group_id not in self.classic:
            self.classic[group_id] = ClassicGroup(group_id)

    def drop_classic(self, group_id: str) -> None:
        """Remove a classic group and cancel its members' session timers."""
        group = self.classic.pop(group_id, None)
        if group is not None:
            for member_id in [*group.members, *group.pending_joins]:
                self.rebalances.cancel_session(group, member_id)


class GroupTypeManager(Protocol):
    """The manager of all groups of one type in a `__consumer_offsets` partition."""

    def replay(self, record: LogRecord) -> None:
        """Apply a record of this group type that was just written or was loaded from the log."""
        ...

    def on_loaded(self, now_ms: int) -> None:
        """Start the timers after the whole log has been replayed."""
        ...

    def expire(self, key: tuple[str, ...], now_ms: int) -> Decision:
        """Handle an expired timer. `key` starts with the name of the group type."""
        ...

    def topics_changed(self, names: Collection[str]) -> None:
        """Handle topics that were created, deleted, expanded or reassigned."""
        ...
