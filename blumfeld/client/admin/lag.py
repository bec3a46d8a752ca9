"""Compute the position and lag of a group of any type, and the timestamp of the next record that it will consume.

The timestamp is estimated by linear interpolation between the first and the maximum timestamp in the batch header, so
records are never decoded. Batches can be large, so timestamps are fetched only for the partitions with the highest lag,
up to a byte limit.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from blumfeld.client.admin.bulk_queries import list_offsets
from blumfeld.client.admin.group_report import GroupReport
from blumfeld.client.admin.partition_offsets import end_offsets
from blumfeld.client.admin.share_groups import positions
from blumfeld.client.admin.topology import by_leader
from blumfeld.client.consumer.consumer import LATEST
from blumfeld.client.groups import SHARE, Groups
from blumfeld.protocol.batch import RecordBatch, iterate_batches
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.fetch import FetchRequest
from blumfeld.protocol.offsets import consumer_lag

if TYPE_CHECKING:
    from blumfeld.client.admin.gaps import Gaps
    from blumfeld.client.cluster import ClusterClient

MAX_TIMESTAMP_LOOKUPS: Final = 100
"""The maximum number of partitions in which the timestamp of the group's next record is looked up."""
MAX_FETCH_BYTES: Final = 4 << 20
"""The maximum number of bytes that the timestamp lookups fetch from one broker."""
_PARTITION_MAX_BYTES: Final = 16 << 10
"""The fetch limit per partition. The first batch of a response may exceed this limit."""

_Partition: TypeAlias = tuple[str, int]
_Led: TypeAlias = Mapping[str, list[int]]
"""The indexes of the partitions that one broker leads, by topic."""


class PartitionLag(NamedTuple):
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
    has_only_markers: bool = False
    """Whether the lag consists of transaction markers, so that there is no record to consume."""

    @property
    def is_blocked_by_transaction(self) -> bool:
        """Whether an open transaction blocks the group's read_committed consumers in this partition."""
        return self.next is not None and self.next == self.stable and self.stable != self.end


async def reported_lags(gaps: Gaps, group_id: str, kind: str) -> tuple[list[PartitionLag], set[_Partition]]:
    """Return a group's lag per partition, and the partitions whose end offset is a gap. No election is awaited."""
    ends: dict[_Partition, int | None] = {}

    async def available(partitions: Collection[_Partition]) -> set[_Partition]:
        ends.update(await end_offsets(gaps, partitions, awaits_election=False))
        GroupReport(gaps).note_deleted(group_id, [key for key in partitions if key not in ends])
        return {key for key, end in ends.items() if end is not None}

    subject = f"the offsets of group {group_id}"
    lags = await gaps.attempt(subject, lambda: _read_lags(gaps.cluster, group_id, kind, available))
    return lags or [], {key for key, end in ends.items() if end is None}


async def _read_lags(
    cluster: ClusterClient,
    group_id: str,
    kind: str,
    available: Callable[[Collection[_Partition]], Awaitable[Collection[_Partition]]],
) -> list[PartitionLag]:
    share_positions = {(p.topic, p.partition): p for p in (await positions(cluster, group_id) if kind == SHARE else ())}
    group_offsets = (
        {topic_partition: p.start for topic_partition, p in share_positions.items()}
        if share_positions
        else await _committed(cluster, group_id, kind)
    )
    partitions = await available(group_offsets)
    metadata = await cluster.metadata(sorted({topic for topic, _ in partitions}))
    leaders = by_leader(metadata.topics, partitions)
    ends, stable = await asyncio.gather(
        _end_offsets(cluster, leaders, is_stable=False), _end_offsets(cluster, leaders, is_stable=True)
    )
    lags = {
        topic_partition: consumer_lag(offset, ends.get(topic_partition))
        for topic_partition, offset in group_offsets.items()
    }
    lags |= {
        topic_partition: position.lag if position.lag >= 0 else None
        for topic_partition, position in share_positions.items()
    }
    lagging = sorted(
        (topic_partition for topic_partition in ends if lags[topic_partition]),
        key=lambda topic_partition: lags[topic_partition] or 0,
    )
    timestamps = await _record_timestamps(
        cluster,
        leaders,
        {topic.name or "": topic.topic_id for topic in metadata.topics},
        {topic_partition: group_offsets[topic_partition] for topic_partition in lagging[-MAX_TIMESTAMP_LOOKUPS:]},
    )
    return [
        PartitionLag(
            topic=topic_partition[0],
            partition=topic_partition[1],
            next=offset if offset >= 0 else None,
            end=ends.get(topic_partition),
            stable=stable.get(topic_partition),
            lag=lags.get(topic_partition),
            next_ms=timestamps.get(topic_partition),
            delivering=share_positions[topic_partition].delivering
            if topic_partition in share_positions and share_positions[topic_partition].delivering >= 0
            else None,
            has_only_markers=timestamps.get(topic_partition, 0) is None,
        )
        for topic_partition, offset in sorted(group_offsets.items())
    ]


async def _committed(cluster: ClusterClient, group_id: str, kind: str) -> dict[_Partition, int]:
    return {} if kind == SHARE else await Groups(cluster).committed(group_id)


async def _end_offsets(
    cluster: ClusterClient, leaders: Mapping[int, _Led], *, is_stable: bool
) -> dict[_Partition, int]:
    return {
        (result.topic, result.partition): result.number
        for node, led in leaders.items()
        async for result in list_offsets(cluster, node, [*led.items()], LATEST, is_stable=is_stable)
    }


async def _record_timestamps(
    cluster: ClusterClient,
    leaders: Mapping[int, _Led],
    ids: Mapping[str, bytes],
    fetch_offsets: Mapping[_Partition, int],
) -> dict[_Partition, int | None]:
    """Return the estimated timestamps of the records at the given offsets, or None if only transaction markers follow.

    Fetching from a leader stops after about MAX_FETCH_BYTES, so some partitions may be missing from the result.
    """
    timestamps: dict[_Partition, int | None] = {}

    async def fetch_from(node: int, led: _Led) -> None:
        names = {topic_id: name for name, topic_id in ids.items()}
        partitions = [(topic, index) for topic, indexes in led.items() for index in indexes]
        missing = {key: fetch_offsets[key] for key in partitions if key in fetch_offsets}
        size = 0
        while missing and size < MAX_FETCH_BYTES:
            response = await cluster.broker(node, _request(ids, missing))
            count = len(missing)
            for topic in response.responses:
                for partition_data in topic.partitions:
                    topic_partition = topic.topic or names.get(topic.topic_id, ""), partition_data.partition_index
                    size += len(partition_data.records or b"")
                    batch = _first_data_batch(partition_data.records or b"")
                    if topic_partition not in missing or (
                        batch is None and partition_data.error_code == ErrorCode.NONE
                    ):
                        continue  # The batch did not fit in this response; request it again.
                    offset = missing.pop(topic_partition)
                    if (
                        batch is not None
                        and batch.is_control
                        and batch.last_offset + 1 >= partition_data.high_watermark
                    ):
                        timestamps[topic_partition] = None
                    elif batch is not None and (timestamp := _estimate_timestamp(batch, offset)) >= 0:
                        timestamps[topic_partition] = timestamp
            if len(missing) == count:
                break

    await asyncio.gather(*(fetch_from(node, led) for node, led in leaders.items()))
    return timestamps


def _first_data_batch(records: bytes | bytearray | memoryview) -> RecordBatch | None:
    """Return the first batch that is not a transaction marker, or else the last batch."""
    batch = None
    for batch in iterate_batches(records, torn_tail=True):
        if not batch.is_control:
            break
    return batch


def _request(ids: Mapping[str, bytes], fetch_offsets: Mapping[_Partition, int]) -> FetchRequest:
    topic_type = FetchRequest.Topic
    by_topic: dict[str, list[FetchRequest.Topic.Partition]] = {}
    for (topic, partition), offset in fetch_offsets.items():
        entry = topic_type.Partition(partition=partition, fetch_offset=offset, partition_max_bytes=_PARTITION_MAX_BYTES)
        by_topic.setdefault(topic, []).append(entry)
    return FetchRequest(
        max_wait_ms=0,
        min_bytes=0,
        max_bytes=MAX_FETCH_BYTES,
        topics=[
            topic_type(topic=topic, topic_id=ids[topic], partitions=partitions)
            for topic, partitions in by_topic.items()
        ],
        forgotten_topics_data=[],
    )


def _estimate_timestamp(batch: RecordBatch, offset: int) -> int:
    if batch.timestamp_type or batch.delete_horizon is not None:
        return batch.max_timestamp
    if batch.max_timestamp < batch.base_timestamp:  # stored without a max timestamp by an earlier release
        return batch.base_timestamp
    fraction = min(max(offset - batch.base_offset, 0) / max(batch.last_offset_delta, 1), 1)
    return batch.base_timestamp + round((batch.max_timestamp - batch.base_timestamp) * fraction)
