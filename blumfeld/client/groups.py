"""Groups seen from outside: listing, describing, committed offsets and lag."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from blumfeld.client.admin.share_groups import positions_of
from blumfeld.client.consumer.consumer import LATEST, Consumer
from blumfeld.client.errors import check
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from blumfeld.protocol.messages.describe_groups import DescribeGroupsRequest
from blumfeld.protocol.messages.list_groups import ListGroupsRequest, ListGroupsResponse
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest
from blumfeld.protocol.messages.share_group_describe import ShareGroupDescribeRequest
from blumfeld.protocol.messages.streams_group_describe import StreamsGroupDescribeRequest
from blumfeld.protocol.offsets import consumer_lag
from blumfeld.rpc.errors import UnsupportedByPeer

if TYPE_CHECKING:
    from collections.abc import Sequence

    from blumfeld.client.cluster import ClusterClient


CLASSIC = "classic"
"""The type of groups whose members assign their partitions; older brokers leave it out of a list."""
SHARE = "share"
"""The type of share groups in a list."""
STREAMS = "streams"
"""That of applications whose tasks the broker assigns."""
PIECE: Final = 25
"""Groups in one request."""


@dataclass(frozen=True, slots=True)
class Lag:
    """How far one group is on one partition. `committed` -1: nothing committed."""

    topic: str
    partition: int
    committed: int
    end: int

    @property
    def lag(self) -> int | None:
        """The number of offsets after the committed offset, or None if the group has not committed."""
        return consumer_lag(self.committed, self.end)


@dataclass(frozen=True, slots=True)
class Members:
    """A group of any kind with its members: whether each has what the group assigned it."""

    state: str
    assigned: Mapping[str, bool]


@dataclass(frozen=True, slots=True)
class Summary:
    """One group in a list. `lag`: records that it has yet to read, of the partitions for which it has committed."""

    group_id: str
    state: str
    protocol: str
    kind: str
    members: int
    lag: int
    lags: Mapping[str, int] = field(default_factory=dict, compare=False)
    """The same by topic."""


class Groups:
    """Requests about consumer groups."""

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster

    async def listed(self) -> list[ListGroupsResponse.Group]:
        """All groups of the cluster."""
        return [group for groups in (await self._listed()).values() for group in groups]

    async def _listed(self) -> dict[int, list[ListGroupsResponse.Group]]:
        """All groups, by the broker that coordinates them."""

        async def attempt() -> dict[int, list[ListGroupsResponse.Group]]:
            listed: dict[int, list[ListGroupsResponse.Group]] = {}
            for broker in (await self._cluster.metadata([])).brokers:
                request = ListGroupsRequest(states_filter=[], types_filter=[])
                response = await self._cluster.broker(broker.node_id, request)
                check(response.error_code, f"listing groups of broker {broker.node_id}")
                listed[broker.node_id] = response.groups
            return listed

        return await self._cluster.retry(attempt)

    async def members(self, group_id: str) -> Members:
        """State and members of one group."""

        async def attempt() -> Members:
            node = await self._cluster.coordinator(group_id)
            found = (await self._described(node, [group_id]))[group_id]
            if isinstance(found, ErrorCode):
                check(found, f"group {group_id}")
                raise AssertionError("an error without one")
            return found

        return await self._cluster.retry(attempt)

    async def _described(self, node: int, group_ids: list[str]) -> dict[str, Members | ErrorCode]:
        """Groups of one coordinator: who knows none of a kind is asked for the next."""
        found: dict[str, Members | ErrorCode] = {}
        classic = await self._cluster.broker(node, DescribeGroupsRequest(groups=group_ids))
        for group in classic.groups:
            members = Members(group.group_state, {m.member_id: bool(m.member_assignment) for m in group.members})
            found[group.group_id] = ErrorCode(group.error_code) or members
        for kind in (ConsumerGroupDescribeRequest, ShareGroupDescribeRequest, StreamsGroupDescribeRequest):
            others = [group_id for group_id, group in found.items() if group is ErrorCode.GROUP_ID_NOT_FOUND]
            if not others:
                break
            try:
                newer = await self._cluster.broker(node, kind(group_ids=others, include_authorized_operations=False))
            except UnsupportedByPeer:
                continue
            for group in newer.groups:
                assigned = {m.member_id: m.member_epoch == group.assignment_epoch for m in group.members}
                if group.error_code != ErrorCode.UNSUPPORTED_VERSION:
                    found[group.group_id] = ErrorCode(group.error_code) or Members(group.group_state, assigned)
        return found

    async def summaries(self, end: Callable[[str, int], int | None] | None = None) -> list[Summary]:
        """All groups, with the numbers of their members and their lag.

        `end`: where a partition ends, for who knows already; None where it does not: that partition counts for nothing.
        """
        consumer, ends = Consumer(self._cluster), dict[str, Mapping[int, int]]()
        summaries = []
        for node, groups in (await self._listed()).items():
            for first in range(0, len(groups), PIECE):
                some = groups[first : first + PIECE]
                described = await self._described(node, [group.group_id for group in some])
                shared = [group.group_id for group in some if group.group_type == SHARE]
                positions = await positions_of(self._cluster, node, shared) if shared else {}
                others = [group.group_id for group in some if group.group_type != SHARE]
                committed = await self._committed(node, others) if others else {}
                if end is None:
                    for topic in {topic for offsets in committed.values() for topic, _ in offsets} - ends.keys():
                        ends[topic] = await consumer.offsets(topic, None, LATEST)
                for group in some:
                    members = described[group.group_id]
                    lags: dict[str, int] = {}
                    for position in positions.get(group.group_id, ()):
                        lags[position.topic] = lags.get(position.topic, 0) + max(position.lag, 0)
                    for (topic, partition), at in committed.get(group.group_id, {}).items():
                        until = ends[topic].get(partition) if end is None else end(topic, partition)
                        lags[topic] = lags.get(topic, 0) + (consumer_lag(at, until) or 0)
                    summaries.append(
                        Summary(
                            group.group_id,
                            group.group_state,
                            group.protocol_type,
                            group.group_type or CLASSIC,
                            len(members.assigned) if isinstance(members, Members) else 0,
                            sum(lags.values()),
                            lags,
                        )
                    )
        return summaries

    async def committed(self, group_id: str) -> dict[tuple[str, int], int]:
        """Committed offset by (topic, partition)."""

        async def attempt() -> dict[tuple[str, int], int]:
            return (await self._committed(await self._cluster.coordinator(group_id), [group_id]))[group_id]

        return await self._cluster.retry(attempt)

    async def all_committed(self) -> dict[str, dict[tuple[str, int], int]]:
        """The same of every group that commits offsets: share groups do not."""

        async def attempt() -> dict[str, dict[tuple[str, int], int]]:
            found: dict[str, dict[tuple[str, int], int]] = {}
            for node, groups in (await self._listed()).items():
                ids = [group.group_id for group in groups if group.group_type != SHARE]
                for first in range(0, len(ids), PIECE):
                    found |= await self._committed(node, ids[first : first + PIECE])
            return found

        return await self._cluster.retry(attempt)

    async def _committed(self, node: int, group_ids: list[str]) -> dict[str, dict[tuple[str, int], int]]:
        """Committed offsets of groups that one broker coordinates."""
        groups = [OffsetFetchRequest.Group(group_id=group_id, topics=None) for group_id in group_ids]
        # Topic names came back as ids in version 10: versions up to 9 keep this readable.
        response = await self._cluster.broker(node, OffsetFetchRequest(groups=groups), max_version=9)
        for found in response.groups:
            check(found.error_code, f"offsets of group {found.group_id}")
        return {
            found.group_id: {
                (topic.name, partition.partition_index): partition.committed_offset
                for topic in found.topics
                for partition in topic.partitions
                if partition.committed_offset >= 0
            }
            for found in response.groups
        }

    async def is_unstable(self, group_id: str, places: Mapping[str, Sequence[int]]) -> bool:
        """Whether a transaction that is open has positions of the group for any of these partitions, by topic."""
        topics = [
            OffsetFetchRequest.Group.Topic(name=name, partition_indexes=list(found)) for name, found in places.items()
        ]
        group = OffsetFetchRequest.Group(group_id=group_id, topics=topics)
        request = OffsetFetchRequest(groups=[group], require_stable=True)

        async def attempt() -> bool:
            response = await self._cluster.broker(await self._cluster.coordinator(group_id), request, max_version=9)
            found = response.groups[0]
            if found.error_code == ErrorCode.GROUP_ID_NOT_FOUND:
                return False
            check(found.error_code, f"offsets of group {group_id}")
            return any(
                partition.error_code == ErrorCode.UNSTABLE_OFFSET_COMMIT
                for topic in found.topics
                for partition in topic.partitions
            )

        return await self._cluster.retry(attempt)

    async def lags(self, group_id: str, read: Iterable[tuple[str, int]] = ()) -> list[Lag]:
        """Committed offset and end of every partition the group committed for, and of others that it reads."""
        committed = {**dict.fromkeys(read, -1), **await self.committed(group_id)}
        consumer = Consumer(self._cluster)
        lags = []
        for topic in sorted({topic for topic, _ in committed}):
            partitions = sorted(p for t, p in committed if t == topic)
            ends = await consumer.offsets(topic, None, LATEST)
            lags += [Lag(topic, p, committed[topic, p], ends[p]) for p in partitions if p in ends]
        return lags
