"""Read the last committed records of a partition.

The starting offset cannot be computed from the number of records, because transaction markers, aborted records and
compaction leave gaps between the offsets.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

from blumfeld.client.consumer.consumer import Consumed, Consumer

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

MIN_WINDOW: Final = 8


async def last_records(
    cluster: ClusterClient, topic: str, partition: int, count: int, *, start: int, end: int
) -> list[Consumed]:
    """Return the last `count` committed records of a partition between `start` and `end`.

    Fewer records are returned if the range does not hold that many. `end` is exclusive and must not exceed the last
    stable offset. The search goes backwards in windows that double in size.
    """
    consumer = Consumer(cluster, read_committed=True)
    found: list[Consumed] = []
    window = max(count, MIN_WINDOW)
    while len(found) < count and end > start:
        first = max(start, end - window)
        earlier: deque[Consumed] = deque(maxlen=count - len(found))
        async for record in consumer.records(topic, {partition: first}, stop_at={partition: end}):
            earlier.append(record)
        found[:0] = earlier
        end, window = first, window * 2
    return found
