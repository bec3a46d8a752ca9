"""Where groups go on, changed from outside: other offsets planned and set, some forgotten, whole groups deleted.

Brokers let nobody but members commit while a group has some; `HasMembers` says so beforehand.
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
    """The first record from then on, the end where there is none; EARLIEST and LATEST are times, too."""

    timestamp_ms: int


@dataclass(frozen=True, slots=True)
class AtOffset:
    """The same offset in every partition."""

    offset: int


@dataclass(frozen=True, slots=True)
class ShiftedBy:
    """So many records after where it is."""

    records: int


@dataclass(frozen=True, slots=True)
class AsCommitted:
    """Where it is; the end where it has committed nothing."""


Destination: TypeAlias = AtTime | AtOffset | ShiftedBy | AsCommitted
Places: TypeAlias = Mapping[str, Sequence[int] | None]
"""Partitions by topic; None: all of them."""


def places(text: str) -> tuple[str, list[int] | None]:
    """`orders`, or `orders:0,2`: some of its partitions. Raises ValueError."""
    topic, colon, partitions = text.partition(":")
    if not topic or (colon and not re.fullmatch(r"\d{1,9}(,\d{1,9})*", partitions)):
        raise ValueError(f"{text!r} is not written as TOPIC or TOPIC:0,2")
    return topic, sorted({int(part) for part in partitions.split(",")}) if colon else None


@dataclass(frozen=True, slots=True)
class Move:
    """One group in one partition. `committed` -1: nothing yet."""

    topic: str
    partition: int
    committed: int
    offset: int
    """Where it is to go on: between the partition's first record and its end."""
    end: int

    @property
    def lag(self) -> int:
        """Records that it will have to read."""
        return consumer_lag(self.offset, self.end) or 0


class HasMembers(ClientError):
    """Offsets of a group change from outside only while nobody is in it."""

    def __init__(self, group_id: str, count: int = 0) -> None:
        has = f"{count} member{'' if count == 1 else 's'}" if count else "members"
        super().__init__(f"group {group_id} has {has}, who would go on as they are: stop them first")


class GroupOffsets:
    """Changes of one group. `kind`: its type in a list of groups, empty for one that is yet to be."""

    def __init__(self, cluster: ClusterClient, group_id: str, kind: str) -> None:
        self._cluster = cluster
        self._group_id = group_id
        self._kind = kind

    async def check_empty(self) -> None:
        """Raise HasMembers if it has some."""
        if self._kind and (members := (await Groups(self._cluster).members(self._group_id)).assigned):
            raise HasMembers(self._group_id, len(members))

    async def plan(self, destination: Destination, places: Places | None = None) -> list[Move]:
        """Where it would go on in those partitions, or in all for which it has offsets.

        Of a streams group those are its input: what it has written between its own steps is not read again.
        Raises ValueError for partitions that there are not, and where nothing tells from where to shift.
        """
        known = await self._known()
        if places is None:
            topics = sorted({topic for topic, _ in known})
            places = {topic: sorted(p for t, p in known if t == topic) for topic in topics}
        elif self._kind == STREAMS and (others := places.keys() - {topic for topic, _ in known}):
            raise ValueError(f"group {self._group_id} does not read {', '.join(sorted(others))}")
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
                            raise ValueError(f"nothing to shift: {self._group_id} has no offset of {topic}-{partition}")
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
        """Have the group go on there. Raises HasMembers if somebody has joined."""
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
        """Forget where the group is in those topics; a share group forgets whole topics only."""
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
            raise ValueError(f"a share group forgets whole topics: name {', '.join(parts)} without partitions")
        topics = [DeleteShareGroupOffsetsRequest.Topic(topic_name=topic) for topic in places]
        response = await self._ask(DeleteShareGroupOffsetsRequest(group_id=self._group_id, topics=topics))
        check(response.error_code, f"group {self._group_id}", response.error_message)
        for topic in response.responses:
            check(topic.error_code, f"topic {topic.topic_name}", topic.error_message)

    async def delete(self) -> None:
        """Delete the group with all its offsets. Raises HasMembers while there are some."""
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
