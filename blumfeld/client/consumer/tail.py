"""Read the last committed records of partitions.

The starting offset cannot be computed from the number of records, because transaction markers, aborted records and
compaction leave gaps between the offsets.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

from blumfeld.client.consumer.consumer import Consumed, Consumer

if TYPE_CHECKING:
    from collections.abc import Mapping

    from blumfeld.client.cluster import ClusterClient

MIN_WINDOW: Final = 8


async def last_records(
    cluster: ClusterClient, topic: str, partition: int, count: int, *, start: int, end: int
) -> list[Consumed]:
    """Return the last `count` committed records of a partition between `start` and `end`.

    Fewer records are returned if the range does not hold that many. `end` is exclusive and must not exceed the last
    stable offset.
    """
    return (await last_records_by_partition(cluster, topic, count, {partition: start}, {partition: end}))[partition]


async def last_records_by_partition(
    cluster: ClusterClient, topic: str, count: int, starts: Mapping[int, int], ends: Mapping[int, int]
) -> dict[int, list[Consumed]]:
    """Return what `last_records` returns for each partition in `starts`, with requests that the partitions share.

    The search goes backwards in windows that double in size.
    """
    consumer = Consumer(cluster, read_committed=True)
    found: dict[int, list[Consumed]] = {partition: [] for partition in starts}
    ends, window = {partition: ends[partition] for partition in starts}, max(count, MIN_WINDOW)
    while ends := {index: end for index, end in ends.items() if len(found[index]) < count and end > starts[index]}:
        firsts = {index: max(starts[index], end - window) for index, end in ends.items()}
        earlier: dict[int, deque[Consumed]] = {index: deque(maxlen=count - len(found[index])) for index in ends}
        async for record in consumer.records(topic, dict(firsts), stop_at=dict(ends)):
            earlier[record.partition].append(record)
        for index, records in earlier.items():
            found[index][:0] = records
        ends, window = firsts, window * 2
    return found
