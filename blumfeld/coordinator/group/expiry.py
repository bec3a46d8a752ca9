"""Expire committed offsets after offsets.retention.minutes, and delete empty groups that have no offsets left.

The retention period (KIP-211) starts when a classic group becomes empty. In all other cases it starts at the commit.
Offsets of topics that an active group subscribes to never expire. A sweep runs in slices that each write a bounded
number of tombstones. The offsets of deleted topics are removed immediately.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.concurrency import budgets
from blumfeld.coordinator.group import records
from blumfeld.coordinator.group.classic import ClassicGroup
from blumfeld.coordinator.group.state import GroupState
from blumfeld.coordinator.runtime.decision import NOTHING, Decision, LogRecord

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping
    from typing import Any

    from blumfeld.coordinator.group.config import GroupConfig
    from blumfeld.coordinator.group.modern.group import ModernGroup
    from blumfeld.coordinator.group.offset_store import OffsetStore
    from blumfeld.coordinator.group.records import CommittedOffset
    from blumfeld.coordinator.runtime.decision import Timers

SWEEP_KEY = ("sweep",)
NEXT_TURN_MS = 10


class Expiry:
    """The periodic sweep that removes expired offsets and groups."""

    def __init__(
        self,
        groups: dict[str, ClassicGroup],
        modern: Mapping[str, ModernGroup[Any]],
        store: OffsetStore,
        timers: Timers,
        config: GroupConfig,
    ) -> None:
        self._groups = groups
        self._modern = modern
        self._store = store
        self._timers = timers
        self._config = config
        self._to_do: list[str] = []

    def start(self) -> None:
        """Schedule the next sweep one check interval from now."""
        self._timers.schedule(SWEEP_KEY, self._config.retention_check_interval_ms)

    def sweep(self, now_ms: int) -> Decision:
        """Run one slice of the sweep, starting a new sweep if necessary. A failed write ends the sweep."""
        to_do = self._to_do or [*self._groups, *self._modern]
        self._to_do = []
        self.start()
        to_write: list[LogRecord] = []
        looks = 0
        while to_do and len(to_write) < budgets.EXPIRY_TOMBSTONES and looks < budgets.EXPIRY_CHECKS:
            group = self._modern.get(to_do[-1]) or self._groups.get(to_do[-1])
            if group is None:
                to_do.pop()
                continue
            looks += 1 + sum(map(len, self._store.of_group(group.group_id).values()))
            if self._expire(group, now_ms, to_write):
                to_do.pop()

        def go_on() -> Decision:
            if to_do:
                self._to_do = to_do
                self._timers.schedule(SWEEP_KEY, NEXT_TURN_MS)
            return NOTHING

        if to_write:
            return Decision(to_write, atomic=False, then=go_on)
        return go_on()

    def forget_topics(self, deleted: Collection[tuple[str, bytes]]) -> Decision:
        """Delete the offsets of deleted topics, given as (name, ID), including offsets in open transactions.

        Offsets that were committed for a recreated topic with another ID are kept.
        """
        store, names, topics = self._store, {name for name, _ in deleted}, {*deleted}
        offsets = [
            ((group_id, topic, partition), committed)
            for group_id in store.groups()
            for topic in names
            for partition, committed in store.of_topic(group_id, topic).items()
        ]
        offsets += [(place, committed) for place, committed in store.pending() if place[1] in names]
        gone = dict.fromkeys(
            place
            for place, committed in offsets
            if not any(committed.topic_id) or (place[1], committed.topic_id) in topics
        )
        return Decision([records.offset_tombstone(*place) for place in gone], atomic=False)

    def _expire(self, group: ClassicGroup | ModernGroup[Any], now_ms: int, to_write: list[LogRecord]) -> bool:
        """Append tombstones for the expired state of a group. Return False if the slice filled up first."""
        group_id = group.group_id
        if not _can_expire(group):
            return True
        is_left = self._store.has_open_transactions(group_id)
        for topic, offsets in self._store.of_group(group_id).items():
            if group.is_subscribed_to(topic):
                is_left = True
                continue
            for partition in self._expired(group, topic, offsets, now_ms):
                if len(to_write) >= budgets.EXPIRY_TOMBSTONES:
                    return False
                if partition < 0:
                    is_left = True
                else:
                    to_write.append(records.offset_tombstone(group_id, topic, partition))
        if not is_left and not isinstance(group, ClassicGroup):
            to_write.extend(group.tombstones() if group.is_empty else ())
        elif not is_left and group.state is GroupState.EMPTY and not group.pending_joins:
            to_write.append(records.group_tombstone(group_id))
        return True

    def _expired(
        self, group: ClassicGroup | ModernGroup[Any], topic: str, offsets: Mapping[int, CommittedOffset], now_ms: int
    ) -> list[int]:
        """Return the partitions whose offsets have expired, followed by -1 if any offsets remain."""
        expired, others = [], False
        retention_ms = self._config.offsets_retention_ms
        for partition, committed in offsets.items():
            if committed.expire_timestamp_ms != -1:
                is_over = now_ms >= committed.expire_timestamp_ms
            else:
                since = committed.commit_timestamp_ms
                if (
                    isinstance(group, ClassicGroup)
                    and group.protocol_type is not None
                    and group.state is GroupState.EMPTY
                ):
                    since = group.state_timestamp_ms if group.state_timestamp_ms != -1 else since
                is_over = now_ms - since >= retention_ms
            if is_over and not self._store.is_unstable(group.group_id, topic, partition):
                expired.append(partition)
            else:
                others = True
        return [*expired, -1] if others else expired


def _can_expire(group: ClassicGroup | ModernGroup[Any]) -> bool:
    """Return whether offsets may expire. An active classic group must be Stable with known subscriptions."""
    if not isinstance(group, ClassicGroup):
        return group.expires
    if group.protocol_type is None or group.state is GroupState.EMPTY:
        return True
    return group.state is GroupState.STABLE and group.subscribed_topics() is not None
