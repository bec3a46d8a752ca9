"""Find the newest records of whole topics, across their partitions."""

from __future__ import annotations

import heapq
from collections.abc import Awaitable, Callable, Mapping
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.consumer.scan import Scan, Topic, describe_topic
from blumfeld.client.consumer.transaction_outcomes import Outcome
from blumfeld.client.errors import RequestFailed
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.records import Record

PAGE_RECORDS: Final = 1000
PAGE_S: Final = 1.0


class Newest(NamedTuple):
    """The result of `newest_records`."""

    records: list[Consumed]
    """The records, oldest first."""
    damage: list[str]
    """An error message for each corrupt batch that was skipped."""


async def newest_records(
    cluster: ClusterClient,
    ends: Mapping[str, Mapping[int, int]],
    count: int,
    may_match: Callable[[Record], bool] | None = None,
    matches: Callable[[Consumed], Awaitable[bool]] | None = None,
    *,
    read_committed: bool = False,
) -> Newest:
    """Return the last `count` matching records before `ends`, which holds offsets by topic and partition.

    Partitions are merged by timestamp, and each keeps its offset order. `may_match` is a quick test that can have false
    positives, and `matches` decides about the records that pass it. Raises ClientError if a partition is unavailable.
    """
    by_topic: list[list[Consumed]] = []
    damage: dict[str, None] = {}
    only = Outcome.COMMITTED if read_committed else None
    for name, positions in ends.items():
        topic = await available_topic(cluster, name, positions)
        found: list[Consumed] = []
        scan = Scan(cluster, topic, lambda record: record, may_match, is_backward=True, only=only, verifies_crc=True)
        async with scan:
            while len(found) < count and any(at > topic.extents[index].start for index, at in positions.items()):
                missing = count - len(found)
                page = await scan.next_page(positions, min(missing * (10 if matches else 1), PAGE_RECORDS), PAGE_S)
                for record in page.found:
                    if len(found) < count and (matches is None or await matches(record)):
                        found.append(record)
                positions = page.positions
                damage |= dict.fromkeys(f"topic {name}, {message}" for message in page.damage)
        by_topic.append(found)
    newest_first = heapq.merge(*by_topic, key=lambda record: -record.timestamp)
    return Newest(list(islice(newest_first, count))[::-1], list(damage))


async def available_topic(cluster: ClusterClient, name: str, partitions: Mapping[int, int]) -> Topic:
    """Describe a topic, and retry until all of `partitions` have a leader. Raises ClientError."""

    async def attempt() -> Topic:
        topic = await describe_topic(cluster, name)
        if missing := partitions.keys() - topic.extents.keys():
            raise RequestFailed(ErrorCode.LEADER_NOT_AVAILABLE, f"offsets of {name}-{min(missing)}")
        return topic

    return await cluster.retry(attempt)
