"""Resolve regular expression subscriptions on the coordinator, and refresh them when topics change.

Matching is time-sliced because a cluster can have many topics. The result is stored as a group record, which all
members with the same expression share.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from blumfeld.concurrency import budgets
from blumfeld.coordinator.group.consumer import records
from blumfeld.coordinator.group.consumer.group import ConsumerGroup, ResolvedRegex
from blumfeld.coordinator.group.modern.refusing import Refused
from blumfeld.coordinator.patterns import complaint, matcher
from blumfeld.coordinator.runtime.decision import NOTHING, Decision
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from blumfeld.coordinator.group.consumer.member import ConsumerMember
    from blumfeld.coordinator.group.modern.kind import Partition
    from blumfeld.coordinator.runtime.decision import LogRecord

REFRESH_INTERVAL_MS = 600_000
"""The interval of refreshes when no topic has changed. Kafka has an undocumented config for this."""


class RegexChange(NamedTuple):
    """The effect of a member update on the group's regular expressions."""

    has_changed: bool = False
    is_resolved: bool = False
    """Whether the expression has changed and its topics are already known."""


class _Resolving(NamedTuple):
    version: int
    started_ms: int
    parts: Iterator[None]
    found: dict[str, set[str]]


class Regexes:
    """The regular expression resolver for the consumer groups of one shard."""

    def __init__(self, partition: Partition) -> None:
        self._partition = partition
        self._topics_version = partition.metadata.version
        self._under_way: dict[str, _Resolving | None] = {}
        self._asked_by: dict[str, Callable[[str], bool]] = {}

    def asked_by(self, group_id: str, sees_topic: Callable[[str], bool]) -> None:
        """Limit the pending resolution to the topics that the requesting member is authorized to describe."""
        if group_id in self._under_way and self._under_way[group_id] is None:
            self._asked_by[group_id] = sees_topic

    def topics_changed(self) -> None:
        """Mark all resolved expressions as stale, so that each group refreshes them on a later heartbeat."""
        self._topics_version = self._partition.metadata.version

    def change(
        self,
        group: ConsumerGroup,
        before: ConsumerMember,
        after: ConsumerMember,
        now_ms: int,
        to_write: list[LogRecord],
    ) -> RegexChange:
        """Handle a member's possibly changed expression, and schedule a resolution if one is needed."""
        old, new = before.subscribed_regex or None, after.subscribed_regex or None
        is_resolved = must_resolve = False
        if old != new:
            if old is not None and group.regex_subscribers.get(old) == 1:
                to_write.append(records.regex_tombstone(group.group_id, old))
            if new is None:
                is_resolved = True
            elif new in group.regex_subscribers:
                is_resolved = new in group.regexes
            else:
                must_resolve = True
                if matcher(new) is None:
                    raise Refused(ErrorCode.INVALID_REGULAR_EXPRESSION, complaint(new))
        if must_resolve or (group.regex_subscribers and self._is_old(group, now_ms)):
            self._under_way.setdefault(group.group_id, None)
            self._partition.timers.schedule((group.KIND, "regex", group.group_id), 0)
        return RegexChange(old != new, is_resolved)

    def _is_old(self, group: ConsumerGroup, now_ms: int) -> bool:
        """Return whether a refresh is due. Refreshes are at least two heartbeat intervals apart (10 s by default)."""
        if group.group_id in self._under_way:
            return False
        last = next(iter(group.regexes.values()), None)
        pause_ms = 2 * self._partition.config.settings["consumer.heartbeat.interval.ms"]
        if now_ms <= group.regexes_looked_at_ms + pause_ms or (last and now_ms <= last.timestamp_ms + pause_ms):
            return False
        return (
            last is None
            or len(group.regexes) != len(group.regex_subscribers)
            or last.version < self._topics_version
            or now_ms > last.timestamp_ms + REFRESH_INTERVAL_MS
        )

    def go_on(self, group: ConsumerGroup | None, group_id: str, now_ms: int) -> Decision:
        """Run the next slice of a resolution. After the last slice, return the records to write."""
        work = self._under_way.pop(group_id, None)
        sees = self._asked_by.pop(group_id, None)
        if group is None or not group.regex_subscribers:
            return NOTHING
        if work is None:
            work = self._begin(group, sees, now_ms)
        for _ in work.parts:
            self._under_way[group_id] = work
            self._partition.timers.schedule((group.KIND, "regex", group_id), 0)
            return NOTHING
        return self._finish(group, work)

    def _begin(self, group: ConsumerGroup, sees: Callable[[str], bool] | None, now_ms: int) -> _Resolving:
        group.regexes_looked_at_ms = now_ms
        found: dict[str, set[str]] = {pattern: set() for pattern in group.regex_subscribers}
        names = list(self._partition.metadata.names())

        def in_slices() -> Iterator[None]:
            characters = 0
            for pattern, matching in found.items():
                matches = matcher(pattern)
                if matches is None:
                    continue
                for name in names:
                    if characters >= budgets.REGEX_CHARACTERS:
                        characters = 0
                        yield
                    characters += len(name)
                    if matches(name) and (sees is None or sees(name)):
                        matching.add(name)

        return _Resolving(self._partition.metadata.version, now_ms, in_slices(), found)

    def _finish(self, group: ConsumerGroup, work: _Resolving) -> Decision:
        to_write: list[LogRecord] = []
        regexes = dict(group.regexes)
        rises = False
        for pattern, names in work.found.items():
            if pattern in group.regex_subscribers:
                before = regexes.get(pattern)
                rises |= names != (frozenset() if before is None else before.topics)
                regexes[pattern] = resolved = ResolvedRegex(frozenset(names), work.version, work.started_ms)
                to_write.append(records.regex(group.group_id, pattern, resolved))
        topics = set(group.subscribers).union(*(resolved.topics for resolved in regexes.values()))
        digest = self._partition.hashes.of_topics(topics)
        if rises or digest != group.metadata_hash:
            epoch = group.epoch + 1
            to_write.append(records.group_epoch(group.group_id, epoch, digest))
            group.metadata_was_looked_at(epoch)
        return Decision(to_write)
