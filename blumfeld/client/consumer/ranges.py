"""Read exact offset ranges of a topic, in the order of the web console's search results."""

from __future__ import annotations

import heapq
import re
from collections.abc import AsyncGenerator, Callable, Iterable, Mapping
from typing import TYPE_CHECKING, TypeVar

from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.consumer.newest import PAGE_RECORDS, PAGE_S, available_topic
from blumfeld.client.consumer.scan import Scan
from blumfeld.client.consumer.transaction_outcomes import Outcome
from blumfeld.client.errors import ClientError, no_such_partition

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

T = TypeVar("T")


def parse_ranges(text: str) -> dict[int, range]:
    """Parse `PARTITION:FIRST-LAST,…` into offsets by partition. Raises ValueError."""
    ranges: dict[int, range] = {}
    for part in text.split(","):
        found = re.fullmatch(r"([0-9]{1,9}):([0-9]{1,19})-([0-9]{1,19})", part.strip())
        if found is None or int(found[2]) > int(found[3]) or int(found[1]) in ranges:
            raise ValueError(f"expected one PARTITION:FIRST-LAST for each partition, such as 0:120-179, got {part!r}")
        ranges[int(found[1])] = range(int(found[2]), int(found[3]) + 1)
    return ranges


def format_ranges(positions: Iterable[tuple[int, int]]) -> str:
    """Return the shortest ranges that contain the given (partition, offset) pairs, as `parse_ranges` reads them."""
    ends: dict[int, tuple[int, int]] = {}
    for partition, offset in sorted(positions):
        ends[partition] = ends.get(partition, (offset, offset))[0], offset
    return ",".join(f"{partition}:{first}-{last}" for partition, (first, last) in ends.items())


def interleave(items: Iterable[T], record_of: Callable[[T], Consumed], *, newest_first: bool) -> list[T]:
    """Merge partitions by timestamp, keeping each in offset order. The result does not depend on the given order."""
    partitions: dict[int, list[T]] = {}
    for item in sorted(items, key=lambda item: record_of(item).offset, reverse=newest_first):
        partitions.setdefault(record_of(item).partition, []).append(item)
    sign = -1 if newest_first else 1
    in_order = (partitions[partition] for partition in sorted(partitions))
    return list(heapq.merge(*in_order, key=lambda item: sign * record_of(item).timestamp))


async def records_in(
    cluster: ClusterClient, name: str, ranges: Mapping[int, range], *, read_committed: bool
) -> AsyncGenerator[Consumed, None]:
    """Yield the records that exist in `ranges`. Raises ValueError or ClientError.

    Unlike a consumer, `read_committed` does not stop at an open transaction, but only skips its records.
    """
    partitions = range(len((await cluster.topic(name, leading=())).partitions))
    if max(ranges) not in partitions:
        raise no_such_partition(name, max(ranges), partitions)
    positions = {partition: offsets.start for partition, offsets in ranges.items()}
    topic = await available_topic(cluster, name, positions)
    extents = {
        partition: extent._replace(end=min(extent.end, ranges[partition].stop))
        for partition, extent in topic.extents.items()
        if partition in ranges
    }
    only = Outcome.COMMITTED if read_committed else None
    scan = Scan(cluster, topic._replace(extents=extents), lambda record: record, only=only, verifies_crc=True)
    async with scan:
        while any(positions[partition] < extent.end for partition, extent in extents.items()):
            page = await scan.next_page(positions, PAGE_RECORDS, PAGE_S)
            if page.damage:
                raise ClientError(f"topic {name} has a corrupt batch: {page.damage[0]}")
            for record in page.found:
                yield record
            positions = page.positions
