"""Compute the position and lag of a group of any type, and the timestamp of its next record in each partition.

The timestamp is interpolated linearly from the batch header, so records are never decoded. Batches can be large, so
timestamps are fetched only for the partitions with the highest lag, up to a byte limit.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from blumfeld.client.admin.bulk_queries import offsets
from blumfeld.client.admin.share_groups import positions
from blumfeld.client.consumer.consumer import LATEST
from blumfeld.client.groups import SHARE, Groups
from blumfeld.protocol.batch import RecordBatch, iterate_batches
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.fetch import FetchRequest
from blumfeld.protocol.offsets import consumer_lag

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.messages.fetch import FetchResponse

MOST_DATED: Final = 100
"""The maximum number of partitions for which the next record's timestamp is fetched."""
MOST_BYTES: Final = 4 << 20
"""The limit on the bytes fetched from one broker to find timestamps."""
_PIECE_BYTES: Final = 16 << 10
"""The fetch limit per partition. The first batch of a response may exceed this limit."""

_Partition: TypeAlias = tuple[str, int]


class Standing(NamedTuple):
    """The position and lag of a group in one partition. A field is None if it is unknown or does not apply."""

    topic: str
    partition: int
    next: int | None
    """The next offset that the group will consume, or None if the group has not committed an offset."""
    end: int | None
    stable: int | None
    """The last stable offset, which limits read_committed consumers."""
    lag: int | None
    next_ms: int | None
    """The timestamp of the next record to consume (Unix ms), if there is such a record."""
    delivering: int | None
    """The number of records that members of a share group have currently acquired."""

    @property
    def is_held(self) -> bool:
        """Whether an open transaction blocks the group's read_committed consumers in this partition."""
        return self.next is not None and self.next == self.stable and self.stable != self.end


async def standings(
    cluster: ClusterClient, group_id: str, kind: str, read: Iterable[_Partition] = ()
) -> list[Standing]:
    """Return the group's lag in each partition for which it has an offset, and in the extra partitions given.

    `kind` is the group type, as reported by ListGroups.
    """
    shared = {(p.topic, p.partition): p for p in (await positions(cluster, group_id) if kind == SHARE else ())}
    known = {place: p.start for place, p in shared.items()} if shared else await _committed(cluster, group_id, kind)
    at = dict.fromkeys(read, -1) | known
    leaders = await _leaders(cluster, at)
    ends, stable = await asyncio.gather(
        _ends(cluster, leaders, is_stable=False), _ends(cluster, leaders, is_stable=True)
    )
    lags = {place: consumer_lag(offset, ends.get(place)) for place, offset in at.items()}
    lags |= {place: position.lag if position.lag >= 0 else None for place, position in shared.items()}
    behind = sorted((place for place in ends if lags[place]), key=lambda place: lags[place] or 0)
    dates = await _written(cluster, leaders, {place: at[place] for place in behind[-MOST_DATED:]})
    return [
        Standing(
            topic=place[0],
            partition=place[1],
            next=offset if offset >= 0 else None,
            end=ends.get(place),
            stable=stable.get(place),
            lag=lags.get(place),
            next_ms=dates.get(place),
            delivering=shared[place].delivering if place in shared and shared[place].delivering >= 0 else None,
        )
        for place, offset in sorted(at.items())
    ]


async def _committed(cluster: ClusterClient, group_id: str, kind: str) -> dict[_Partition, int]:
    return {} if kind == SHARE else await Groups(cluster).committed(group_id)


class _Leader(NamedTuple):
    """The partitions that one broker leads."""

    places: list[_Partition]
    ids: dict[str, bytes]
    """Topic IDs by topic name."""

    def by_topic(self) -> list[tuple[str, list[int]]]:
        topics: dict[str, list[int]] = {}
        for topic, partition in self.places:
            topics.setdefault(topic, []).append(partition)
        return [*topics.items()]


async def _leaders(cluster: ClusterClient, places: Collection[_Partition]) -> dict[int, _Leader]:
    """Group the partitions by leader, omitting partitions that have no leader."""
    found = await cluster.retry(lambda: cluster.metadata(sorted({topic for topic, _ in places})))
    leaders: dict[int, _Leader] = {}
    for topic in found.topics:
        for partition in topic.partitions:
            place = topic.name or "", partition.partition_index
            if partition.leader_id >= 0 and place in places:
                leader = leaders.setdefault(partition.leader_id, _Leader([], {}))
                leader.places.append(place)
                leader.ids[place[0]] = topic.topic_id
    return leaders


async def _ends(cluster: ClusterClient, leaders: Mapping[int, _Leader], *, is_stable: bool) -> dict[_Partition, int]:
    return {
        (known.topic, known.partition): known.number
        for node, leader in leaders.items()
        async for known in offsets(cluster, node, leader.by_topic(), LATEST, is_stable=is_stable)
    }


async def _written(
    cluster: ClusterClient, leaders: Mapping[int, _Leader], wanted: Mapping[_Partition, int]
) -> dict[_Partition, int]:
    """Return the timestamps of the records at the given offsets, fetching about MAX_FETCH_BYTES per leader at most."""
    dates: dict[_Partition, int] = {}

    async def ask(node: int, leader: _Leader) -> None:
        names = {topic_id: name for name, topic_id in leader.ids.items()}
        missing, size = {place: wanted[place] for place in leader.places if place in wanted}, 0
        while missing and size < MOST_BYTES:
            response: FetchResponse = await cluster.broker(node, _request(leader.ids, missing))
            count = len(missing)
            for topic in response.responses:
                for answer in topic.partitions:
                    place = topic.topic or names.get(topic.topic_id, ""), answer.partition_index
                    size += len(answer.records or b"")
                    batch = next(iterate_batches(answer.records or b"", torn_tail=True), None)
                    if place not in missing or (batch is None and answer.error_code == ErrorCode.NONE):
                        continue  # The batch did not fit in this response; request it again.
                    offset = missing.pop(place)
                    if batch is not None and (date := _date(batch, offset)) >= 0:
                        dates[place] = date
            if len(missing) == count:
                break

    await asyncio.gather(*(ask(node, leader) for node, leader in leaders.items()))
    return dates


def _request(ids: Mapping[str, bytes], wanted: Mapping[_Partition, int]) -> FetchRequest:
    kind = FetchRequest.Topic
    asked: dict[str, list[FetchRequest.Topic.Partition]] = {}
    for (topic, partition), offset in wanted.items():
        entry = kind.Partition(partition=partition, fetch_offset=offset, partition_max_bytes=_PIECE_BYTES)
        asked.setdefault(topic, []).append(entry)
    return FetchRequest(
        max_wait_ms=0,
        min_bytes=0,
        max_bytes=MOST_BYTES,
        topics=[kind(topic=topic, topic_id=ids[topic], partitions=partitions) for topic, partitions in asked.items()],
        forgotten_topics_data=[],
    )


def _date(batch: RecordBatch, offset: int) -> int:
    if batch.timestamp_type or batch.delete_horizon is not None:
        return batch.max_timestamp
    if batch.max_timestamp < batch.base_timestamp:  # stored without a max timestamp by an earlier release
        return batch.base_timestamp
    share = min(max(offset - batch.base_offset, 0) / max(batch.last_offset_delta, 1), 1)
    return batch.base_timestamp + round((batch.max_timestamp - batch.base_timestamp) * share)
