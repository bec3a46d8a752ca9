"""Resolve regular expression subscriptions on the coordinator, and refresh them when topics change.

Matching is time-sliced because a cluster can have many topics. The result is stored as a group record, which all
members with the same expression share.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from blumfeld.concurrency import budgets
from blumfeld.coordinator.group.consumer import records
from blumfeld.coordinator.group.consumer.group import ConsumerGroup, ResolvedRegex
from blumfeld.coordinator.group.modern.errors import RequestRejected
from blumfeld.coordinator.patterns import error_message, matcher
from blumfeld.coordinator.runtime.decision import NOTHING, Decision
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from blumfeld.coordinator.group.consumer.member import ConsumerMember
    from blumfeld.coordinator.group.modern.kind import GroupShardState
    from blumfeld.coordinator.runtime.decision import LogRecord


class RegexChange(NamedTuple):
    """The effect of a member update on the group's regular expressions."""

    has_changed: bool = False
    is_resolved: bool = False
    """Whether the member's regular expression has changed and the topics that it matches are already known."""


class _Resolution(NamedTuple):
    version: int
    started_ms: int
    parts: Iterator[None]
    topics_by_pattern: dict[str, set[str]]


class Regexes:
    """The service that matches the regular expression subscriptions of consumer groups against the topic names.

    Each `__consumer_offsets` partition has one instance.
    """

    def __init__(self, shard: GroupShardState) -> None:
        self._shard = shard
        self._topics_version = shard.metadata.version
        self._in_progress: dict[str, _Resolution | None] = {}
        self._topic_filters: dict[str, Callable[[str], bool]] = {}

    def set_topic_filter(self, group_id: str, is_visible: Callable[[str], bool]) -> None:
        """Restrict the topics that a group's regular expression subscriptions can match to the authorized ones.

        `is_visible` returns whether a topic is authorized. The filter applies to the next time that the expressions are
        matched against the topic names. The call has no effect unless that matching is scheduled and has not started
        yet.
        """
        if group_id in self._in_progress and self._in_progress[group_id] is None:
            self._topic_filters[group_id] = is_visible

    def topics_changed(self) -> None:
        """Mark all resolved regular expressions as stale, so that later heartbeats resolve them again."""
        self._topics_version = self._shard.metadata.version

    def change(
        self,
        group: ConsumerGroup,
        before: ConsumerMember,
        after: ConsumerMember,
        now_ms: int,
        to_write: list[LogRecord],
    ) -> RegexChange:
        """Update the group after a member may have changed its regular expression subscription.

        If necessary, schedule the matching of the group's regular expressions against the topic names.
        """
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
                    raise RequestRejected(ErrorCode.INVALID_REGULAR_EXPRESSION, error_message(new))
        if must_resolve or (group.regex_subscribers and self._needs_refresh(group, now_ms)):
            self._in_progress.setdefault(group.group_id, None)
            self._shard.timers.schedule((group.KIND, "regex", group.group_id), 0)
        return RegexChange(old != new, is_resolved)

    def _needs_refresh(self, group: ConsumerGroup, now_ms: int) -> bool:
        """Return whether the group's regular expressions must be matched against the topic names again.

        The minimum time between refreshes is twice the heartbeat interval, so 10 s by default.
        """
        if group.group_id in self._in_progress:
            return False
        last = next(iter(group.regexes.values()), None)
        min_interval_ms = 2 * self._shard.config.settings["consumer.heartbeat.interval.ms"]
        if now_ms <= group.regexes_refreshed_ms + min_interval_ms or (
            last and now_ms <= last.timestamp_ms + min_interval_ms
        ):
            return False
        return (
            last is None
            or len(group.regexes) != len(group.regex_subscribers)
            or last.version < self._topics_version
            or now_ms > last.timestamp_ms + self._shard.config.regex_refresh_interval_ms
        )

    def resume(self, group: ConsumerGroup | None, group_id: str, now_ms: int) -> Decision:
        """Continue matching a group's regular expressions against the topic names for one time slice.

        Once all topics have been matched, return the records to write.
        """
        work = self._in_progress.pop(group_id, None)
        is_visible = self._topic_filters.pop(group_id, None)
        if group is None or not group.regex_subscribers:
            return NOTHING
        if work is None:
            work = self._begin(group, is_visible, now_ms)
        for _ in work.parts:
            self._in_progress[group_id] = work
            self._shard.timers.schedule((group.KIND, "regex", group_id), 0)
            return NOTHING
        return self._finish(group, work)

    def _begin(self, group: ConsumerGroup, is_visible: Callable[[str], bool] | None, now_ms: int) -> _Resolution:
        group.regexes_refreshed_ms = now_ms
        topics_by_pattern: dict[str, set[str]] = {pattern: set() for pattern in group.regex_subscribers}
        names = list(self._shard.metadata.names())

        def in_slices() -> Iterator[None]:
            characters = 0
            for pattern, matching in topics_by_pattern.items():
                matches = matcher(pattern)
                if matches is None:
                    continue
                for name in names:
                    if characters >= budgets.REGEX_CHARACTERS:
                        characters = 0
                        yield
                    characters += len(name)
                    if matches(name) and (is_visible is None or is_visible(name)):
                        matching.add(name)

        return _Resolution(self._shard.metadata.version, now_ms, in_slices(), topics_by_pattern)

    def _finish(self, group: ConsumerGroup, work: _Resolution) -> Decision:
        to_write: list[LogRecord] = []
        regexes = dict(group.regexes)
        bumps_epoch = False
        for pattern, names in work.topics_by_pattern.items():
            if pattern in group.regex_subscribers:
                before = regexes.get(pattern)
                bumps_epoch |= names != (frozenset() if before is None else before.topics)
                regexes[pattern] = resolved = ResolvedRegex(frozenset(names), work.version, work.started_ms)
                to_write.append(records.regex(group.group_id, pattern, resolved))
        topics = set(group.subscribers).union(*(resolved.topics for resolved in regexes.values()))
        metadata_hash = self._shard.hashes.of_topics(topics)
        if bumps_epoch or metadata_hash != group.metadata_hash:
            epoch = group.epoch + 1
            to_write.append(records.group_epoch(group.group_id, epoch, metadata_hash))
            group.mark_metadata_refreshed(epoch)
        return Decision(to_write)
