"""Find, list and summarize groups for a report, which may have gaps."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, fields
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from blumfeld.client.admin.gap_list import first_names
from blumfeld.client.admin.gaps import Gaps
from blumfeld.client.admin.partition_offsets import end_offsets
from blumfeld.client.admin.rights import denied_topics, is_cluster_denied, known_hidden_topics, may_have_authorizer
from blumfeld.client.admin.share_groups import Position, positions_of
from blumfeld.client.admin.topology import TopicPartition
from blumfeld.client.errors import RequestFailed, check, is_denied
from blumfeld.client.groups import GROUPS_PER_REQUEST, SHARE, Fetched, Groups, Summary
from blumfeld.env.printable import printable
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.internal_topics import OFFSETS_TOPIC, SHARES_TOPIC

if TYPE_CHECKING:
    from blumfeld.protocol.messages.list_groups import ListGroupsResponse

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class ReportedGroup(Summary):
    """A summary whose `lag` and `lags` can be partial sums. A report shows `known_lag` instead."""

    unknown: frozenset[str] = frozenset()
    """The topics in which the lag of a partition is unknown."""
    has_offsets: bool = True
    """Whether the group's offsets could be read. Otherwise, not even its topics are known."""
    has_members: bool = True
    """Whether the group's members could be read."""

    @property
    def known_members(self) -> int | None:
        """The number of members, or None if it is unknown."""
        return self.members if self.has_members else None

    def known_lag(self, topics: Collection[str] = ()) -> int | None:
        """Return the total lag in `topics`, or in all topics by default. Return None if a part of it is unknown."""
        if not self.has_offsets or self.unknown.intersection(topics or self.unknown):
            return None
        return sum(self.lags.get(topic, 0) for topic in topics) if topics else self.lag


class GroupReport:
    """The lookups of groups for one report. `is_complete` says whether every listing has found all groups."""

    def __init__(self, gaps: Gaps) -> None:
        self._gaps = gaps
        self._groups = Groups(gaps.cluster)
        self.is_complete = True
        self.denied: list[str] = []
        """The groups that `fetched` has listed, but that the user may not describe."""

    async def listed(self) -> list[ListGroupsResponse.Group]:
        """Return the groups whose coordinators respond."""
        found = await self._from_coordinators(self._groups.listed_by)
        return [group for groups in found.values() for group in groups]

    async def find(self, group_id: str) -> ListGroupsResponse.Group | None:
        """Return a group, or None if it does not exist. Raise an error if it is forbidden or has no coordinator."""

        async def attempt() -> list[ListGroupsResponse.Group]:
            cluster = self._gaps.cluster
            # FindCoordinator would create the offsets topic.
            if (await cluster.metadata([OFFSETS_TOPIC])).topics[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                return await self._groups.listed()
            try:
                return await self._groups.listed_by(await cluster.coordinator(group_id))
            except RequestFailed as error:
                if error.code.retriable:
                    raise
                listed = await self._groups.listed()  # a user may be allowed to list a group, but not to describe it
                if group_id and is_denied(error) and all(group.group_id != group_id for group in listed):
                    raise
                return listed

        return next((group for group in await self._gaps.retry(attempt) if group.group_id == group_id), None)

    async def fetched(self) -> dict[int, list[Fetched]]:
        """Return the members and committed offsets of the groups, by coordinator."""

        async def ask(node: int) -> list[Fetched]:
            groups = await self._groups.fetch(node, await self._groups.listed_by(node))
            for group in groups:
                if isinstance(group.members, ErrorCode) and group.members.retriable:
                    check(group.members, f"group {group.listed.group_id}")
            return groups

        found = await self._from_coordinators(ask)
        self.denied = sorted(group.listed.group_id for groups in found.values() for group in groups if group.is_denied)
        if self.denied:
            self._gaps.note_denied(f"the group(s) {printable(first_names(self.denied))}", "Describe on the group")
        return found

    async def summaries(
        self,
        topics: Collection[str] = (),
        *,
        known_ends: Callable[[Collection[tuple[str, int]]], Mapping[tuple[str, int], int | None]] | None = None,
    ) -> list[ReportedGroup]:
        """Return the summary of each group. With `topics`, the lag is looked up only in these.

        `known_ends` supplies the end offsets in place of `end_offsets`.
        """
        by_coordinator = await self.fetched()
        unread = set(self.denied)
        for node, groups in by_coordinator.items():
            sharing = [group for group in groups if group.listed.group_type == SHARE and not group.is_denied]
            for first in range(0, len(sharing), GROUPS_PER_REQUEST):
                batch = {group.listed.group_id: group for group in sharing[first : first + GROUPS_PER_REQUEST]}
                ask = partial(positions_of, self._gaps.cluster, node, [*batch])
                found = await self._gaps.attempt(f"the offsets of the share groups of broker {node}", ask) or {}
                unread |= batch.keys() - found.keys()
                for name, positions in found.items():
                    batch[name].positions = positions
        groups = [group for groups in by_coordinator.values() for group in groups]
        wanted = {key for group in groups for key in group.committed if not topics or key[0] in topics}
        ends = await end_offsets(self._gaps, wanted) if known_ends is None else known_ends(wanted)
        reported = []
        for group in groups:
            summary = group.summary(lambda topic, partition: ends.get((topic, partition)))
            unknown = [key for key in group.committed if ends.get(key, 0) is None]
            unknown += await self.unknown_shares(at for at in group.positions if not topics or at.topic in topics)
            self.note_deleted(summary.group_id, [key for key in group.committed if key in wanted and key not in ends])
            reads_hidden_topic = group.members is ErrorCode.TOPIC_AUTHORIZATION_FAILED
            if reads_hidden_topic:
                cause = "they read a topic that the user is not authorized to describe, and which the lag omits"
                self._gaps.note(f"the members of group {printable(summary.group_id)}", cause)
            reported.append(
                ReportedGroup(
                    **{field.name: getattr(summary, field.name) for field in fields(summary)},
                    unknown=frozenset(topic for topic, _ in unknown),
                    has_offsets=summary.group_id not in unread,
                    has_members=not (group.is_denied or reads_hidden_topic),
                )
            )
        if not topics:
            await self.hidden_topics({group.group_id: group.topics.difference(group.lags) for group in reported})
        return reported

    async def unknown_shares(self, positions: Iterable[Position]) -> list[TopicPartition]:
        """Return the partitions in which the lag of a share group is unknown, and add their gaps."""
        lacking = {TopicPartition(at.topic, at.partition): at for at in positions if at.lag < 0}
        unknown = [key for key, position in lacking.items() if position.start >= 0]
        if unknown:
            self._gaps.note("the share groups' lag", "the coordinator did not get the end offset", unknown)
        # A share coordinator that is missing looks like a group that has not started in the partition.
        if len(lacking) > len(unknown) and await self._gaps.note_missing_coordinators("share states", SHARES_TOPIC):
            return [*lacking]
        return unknown

    async def note_if_unlisted(self) -> None:
        """Add a gap if brokers may omit groups from their lists. Commands do not, because none may be hidden."""
        if await is_cluster_denied(self._gaps.cluster):
            cause = "without Describe on the cluster, the user is not authorized to list them"
            self._gaps.note("any groups that the user may not describe", cause)

    async def note_without_offsets(self, group_ids: Sequence[str], *, needs_proof: bool = True) -> None:
        """Add a gap for groups without a visible offset if a topic is hidden or, without `needs_proof`, may be."""
        hides_topics = known_hidden_topics if needs_proof else may_have_authorizer
        if group_ids and await hides_topics(self._gaps.cluster):
            cause = "there are none, or the user is not authorized to describe their topics"
            self._gaps.note(f"any offsets of the group(s) {printable(first_names(group_ids))}", cause)

    async def hidden_topics(self, assigned: Mapping[str, Collection[str]]) -> set[str]:
        """Return the forbidden ones among the topics that are assigned to each group, and add their gaps."""
        names = sorted({topic for topics in assigned.values() for topic in topics})
        denied = set(await self._gaps.retry(partial(denied_topics, self._gaps.cluster, names)))
        for group_id, topics in assigned.items():
            if hidden := sorted(denied.intersection(topics)):
                cause = "the user is not authorized to describe the topic(s), so the lag omits them"
                self._gaps.note(printable(f"the offsets of group {group_id} in {first_names(hidden)}"), cause)
        return denied

    def note_deleted(self, group_id: str, partitions: Collection[tuple[str, int]]) -> None:
        """Add a gap for the partitions that no longer exist, but in which a group has a committed offset."""
        if partitions:
            cause = f"the topic or partition was deleted, so the lag of group {group_id} omits its committed offset"
            self._gaps.note("the end offset", cause, map(TopicPartition._make, partitions))

    async def _from_coordinators(self, ask: Callable[[int], Awaitable[T]]) -> dict[int, T]:
        answers, is_whole = await self._gaps.from_coordinators("groups", OFFSETS_TOPIC, ask)
        self.is_complete = self.is_complete and is_whole
        return answers
