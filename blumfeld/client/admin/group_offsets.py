"""Plan and apply offset resets, delete committed offsets, and delete groups.

A broker accepts commits only from members while a group is active. `GroupNotEmpty` reports that case.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar

from blumfeld.client.admin.share_groups import positions
from blumfeld.client.admin.streams_groups import topics_of
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumer
from blumfeld.client.errors import ClientError, RequestFailed, check
from blumfeld.client.groups import SHARE, STREAMS, Groups
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_share_group_offsets import AlterShareGroupOffsetsRequest
from blumfeld.protocol.messages.delete_groups import DeleteGroupsRequest
from blumfeld.protocol.messages.delete_share_group_offsets import DeleteShareGroupOffsetsRequest
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest
from blumfeld.protocol.messages.offset_delete import OffsetDeleteRequest
from blumfeld.protocol.offsets import consumer_lag

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.schema import Request

T = TypeVar("T")

_NOT_FROM_OUTSIDE: Final = {ErrorCode.NON_EMPTY_GROUP, ErrorCode.UNKNOWN_MEMBER_ID}


@dataclass(frozen=True, slots=True)
class AtTime:
    """Reset target: the first record at or after a timestamp (or EARLIEST or LATEST), else the end offset."""

    timestamp_ms: int


@dataclass(frozen=True, slots=True)
class AtOffset:
    """Reset target: the same offset in every partition."""

    offset: int


@dataclass(frozen=True, slots=True)
class ShiftedBy:
    """Reset target: the committed offset plus a positive or negative number of records."""

    records: int


@dataclass(frozen=True, slots=True)
class AsCommitted:
    """Reset target: the committed offset, or the end offset if the group has not committed one."""


Destination: TypeAlias = AtTime | AtOffset | ShiftedBy | AsCommitted
Places: TypeAlias = Mapping[str, Sequence[int] | None]
"""Partition indexes by topic. None selects all partitions of the topic."""


def places(text: str) -> tuple[str, list[int] | None]:
    """Parse `orders` or `orders:0,2` into a topic and its partitions. Raise ValueError if the text is invalid."""
    topic, colon, partitions = text.partition(":")
    if not topic or (colon and not re.fullmatch(r"\d{1,9}(,\d{1,9})*", partitions)):
        raise ValueError(f"invalid topic {text!r}: expected TOPIC or TOPIC:0,2")
    return topic, sorted({int(part) for part in partitions.split(",")}) if colon else None


@dataclass(frozen=True, slots=True)
class Move:
    """A planned offset reset for one partition. `committed` is -1 if the group has no committed offset."""

    topic: str
    partition: int
    committed: int
    offset: int
    """The new offset, between the log start offset and the end offset."""
    end: int

    @property
    def lag(self) -> int:
        """The group's lag after the reset, in records."""
        return consumer_lag(self.offset, self.end) or 0


class HasMembers(ClientError):
    """The offsets of a group cannot be changed, or the group deleted, because the group has active members."""

    def __init__(self, group_id: str, count: int = 0) -> None:
        has = f"{count} member{'' if count == 1 else 's'}" if count else "members"
        super().__init__(
            f"group {group_id} has {has} and must be inactive for this operation: stop its consumers first"
        )


class GroupOffsets:
    """Offset administration for one group. `kind` is the group type, or empty if the group does not exist yet."""

    def __init__(self, cluster: ClusterClient, group_id: str, kind: str) -> None:
        self._cluster = cluster
        self._group_id = group_id
        self._kind = kind

    async def check_empty(self) -> None:
        """Raise GroupNotEmpty if the group has members."""
        if self._kind and (members := (await Groups(self._cluster).members(self._group_id)).assigned):
            raise HasMembers(self._group_id, len(members))

    async def plan(self, destination: Destination, places: Places | None = None) -> list[Move]:
        """Compute the new offsets for the given partitions, or for all partitions in which the group has offsets.

        For a streams group, only input topics are reset; repartition topics are not reprocessed.

        Raises:
            ValueError: A partition does not exist, a topic is not an input of the streams group, or a shift has no
                committed offset to start from.
        """
        known = await self._known()
        if places is None:
            topics = sorted({topic for topic, _ in known})
            places = {topic: sorted(p for t, p in known if t == topic) for topic in topics}
        elif self._kind == STREAMS and (others := places.keys() - {topic for topic, _ in known}):
            raise ValueError(
                f"streams group {self._group_id} has no offsets for input topic(s) {', '.join(sorted(others))}"
            )
        consumer, moves = Consumer(self._cluster), []
        for topic, partitions in places.items():
            starts = await consumer.offsets(topic, partitions, EARLIEST)
            ends = await consumer.offsets(topic, partitions, LATEST)
            found = dict[int, int]()
            if isinstance(destination, AtTime):
                found = await consumer.offsets(topic, partitions, destination.timestamp_ms)
            for partition in sorted(starts):
                committed, end = known.get((topic, partition), -1), ends[partition]
                match destination:
                    case AtTime():
                        offset = found[partition] if found[partition] >= 0 else end
                    case AtOffset(offset):
                        pass
                    case ShiftedBy(records):
                        if committed < 0:
                            raise ValueError(
                                f"cannot shift {topic}-{partition}: group {self._group_id} has no committed offset"
                            )
                        offset = committed + records
                    case AsCommitted():
                        offset = committed if committed >= 0 else end
                moves.append(Move(topic, partition, committed, min(max(offset, starts[partition]), end), end))
        return moves

    async def _known(self) -> dict[tuple[str, int], int]:
        if self._kind == SHARE:
            return {(p.topic, p.partition): p.start for p in await positions(self._cluster, self._group_id)}
        committed = await Groups(self._cluster).committed(self._group_id)
        if self._kind == STREAMS:
            read = (await topics_of(self._cluster, self._group_id)).sources
            return {place: offset for place, offset in committed.items() if place[0] in read}
        return committed

    async def move(self, moves: Sequence[Move]) -> None:
        """Commit the planned offsets. Raise GroupNotEmpty if a member has joined in the meantime."""
        by_topic: dict[str, list[Move]] = {}
        for move in moves:
            by_topic.setdefault(move.topic, []).append(move)
        await self._from_outside(self._alter if self._kind == SHARE else self._commit, by_topic)

    async def _commit(self, moves: Mapping[str, list[Move]]) -> None:
        kind = OffsetCommitRequest.Topic
        topics = [
            kind(
                name=topic,
                partitions=[
                    kind.Partition(partition_index=m.partition, committed_offset=m.offset, committed_metadata="")
                    for m in of_topic
                ],
            )
            for topic, of_topic in moves.items()
        ]
        request = OffsetCommitRequest(group_id=self._group_id, member_id="", topics=topics)
        response = await self._ask(request, max_version=9)
        for topic in response.topics:
            for partition in topic.partitions:
                check(partition.error_code, f"offset of {topic.name}-{partition.partition_index}")

    async def _alter(self, moves: Mapping[str, list[Move]]) -> None:
        kind = AlterShareGroupOffsetsRequest.Topic
        topics = [
            kind(
                topic_name=topic,
                partitions=[kind.Partition(partition_index=m.partition, start_offset=m.offset) for m in of_topic],
            )
            for topic, of_topic in moves.items()
        ]
        response = await self._ask(AlterShareGroupOffsetsRequest(group_id=self._group_id, topics=topics))
        check(response.error_code, f"group {self._group_id}", response.error_message)
        for topic in response.responses:
            for partition in topic.partitions:
                place = f"{topic.topic_name}-{partition.partition_index}"
                check(partition.error_code, f"offset of {place}", partition.error_message)

    async def forget(self, places: Places) -> None:
        """Delete the group's offsets for the given partitions. A share group supports only whole topics."""
        await self._from_outside(self._forget_shared if self._kind == SHARE else self._forget, places)

    async def _forget(self, places: Places) -> None:
        known = await Groups(self._cluster).committed(self._group_id)
        kind = OffsetDeleteRequest.Topic
        topics = []
        for topic, partitions in places.items():
            chosen = partitions if partitions is not None else sorted(p for t, p in known if t == topic)
            indexes = [kind.Partition(partition_index=partition) for partition in chosen]
            topics.append(kind(name=topic, partitions=indexes))
        response = await self._ask(OffsetDeleteRequest(group_id=self._group_id, topics=topics))
        check(response.error_code, f"group {self._group_id}")
        for topic in response.topics:
            for partition in topic.partitions:
                check(partition.error_code, f"offset of {topic.name}-{partition.partition_index}")

    async def _forget_shared(self, places: Places) -> None:
        if parts := [topic for topic, partitions in places.items() if partitions is not None]:
            raise ValueError(
                f"share group offsets can only be deleted for whole topics: specify {', '.join(parts)} without "
                "partitions"
            )
        topics = [DeleteShareGroupOffsetsRequest.Topic(topic_name=topic) for topic in places]
        response = await self._ask(DeleteShareGroupOffsetsRequest(group_id=self._group_id, topics=topics))
        check(response.error_code, f"group {self._group_id}", response.error_message)
        for topic in response.responses:
            check(topic.error_code, f"topic {topic.topic_name}", topic.error_message)

    async def delete(self) -> None:
        """Delete the group and all its offsets. Raise GroupNotEmpty if the group has members."""
        await self._from_outside(self._delete, None)

    async def _delete(self, _: None) -> None:
        found = (await self._ask(DeleteGroupsRequest(groups_names=[self._group_id]))).results[0]
        check(found.error_code, f"group {self._group_id}", found.error_message)

    async def _ask(self, request: Request, max_version: int | None = None) -> Any:
        node = await self._cluster.coordinator(self._group_id)
        return await self._cluster.broker(node, request, max_version=max_version)

    async def _from_outside(self, change: Callable[[T], Awaitable[None]], what: T) -> None:
        try:
            await self._cluster.retry(lambda: change(what))
        except RequestFailed as error:
            if error.code in _NOT_FROM_OUTSIDE:
                raise HasMembers(self._group_id) from error
            raise
