"""Find what a group's lag omits: the partitions without a committed offset, and the first uncommitted records."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

from blumfeld.client.consumer.scan import Scan, Scanned, Topic, describe_topic
from blumfeld.client.errors import ClientError, NodeConnectionError

if TYPE_CHECKING:
    from blumfeld.client.admin.group_members import Partition
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.client.consumer.transaction_outcomes import Outcome

T = TypeVar("T")

TIMEOUT_MS: Final = 5_000
"""How long a leader may take to report its offsets before they count as unknown."""
SCAN_TIME_S: Final = 1.0
MAX_OFFSET: Final = (1 << 63) - 1


class Backlog(NamedTuple):
    """The offsets of a partition without a committed offset. They are None if the leader did not report them."""

    end: int | None
    size: int | None
    """The number of offsets in the partition, which is the lag of a consumer that starts at the earliest offset."""


async def topic_offsets(cluster: ClusterClient, name: str) -> Topic | None:
    """Return a topic with the offsets of its available partitions, or None if no request succeeds. Do not retry."""
    try:
        return await describe_topic(cluster.with_timeouts(0, TIMEOUT_MS), name)
    except (ClientError, NodeConnectionError):
        return None


async def next_record(
    cluster: ClusterClient, name: str, partition: int, offset: int, end: int | None = None, only: Outcome | None = None
) -> int | None:
    """Return the offset of the first record from `offset` up to `end`, or None if `first_records` finds none."""
    offsets = range(offset, MAX_OFFSET if end is None else end)
    found = await first_records(cluster, name, partition, offsets, lambda record: record.offset, only=only)
    return found[0] if found else None


async def first_records(
    cluster: ClusterClient,
    name: str,
    partition: int,
    offsets: range,
    keep: Callable[[Scanned], T],
    *,
    limit: int = 1,
    only: Outcome | None = None,
) -> list[T]:
    """Return `keep(record)` for up to `limit` records at the start of `offsets`, within about `SCAN_TIME_S`.

    Raises ValueError if the partition is unavailable, or if a damaged batch may hide an earlier record.
    """
    topic = await describe_topic(cluster, name)
    if (extent := topic.extents.get(partition)) is None:
        raise ValueError(f"Cannot read {name}-{partition}: it does not exist, or its leader is not responding.")
    extent = extent._replace(end=max(min(offsets.stop, extent.end), extent.start))
    async with Scan(cluster, topic._replace(extents={partition: extent}), keep, only=only) as scan:
        page = await scan.next_page({partition: offsets.start}, limit, SCAN_TIME_S)
    if page.damage:
        raise ValueError(page.damage[0])
    return page.found


class Backlogs:
    """A lookup of backlogs for any number of groups, which reads the offsets of each topic once."""

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster
        self._topics: dict[str, Topic | None] = {}

    def start_of(self, name: str, index: int) -> int | None:
        """Return the log start offset of a partition, or None if `of` has not read it."""
        topic = self._topics.get(name)
        return topic.extents[index].start if topic is not None and index in topic.extents else None

    async def of(self, assigned: Collection[Partition], committed: Collection[Partition]) -> dict[Partition, Backlog]:
        """Return the uncommitted partitions of each topic in which a group has an assignment or a committed offset."""
        backlogs = dict.fromkeys(assigned, Backlog(None, None))
        for name in sorted({name for name, _ in (*assigned, *committed)}):
            if name not in self._topics:
                self._topics[name] = await topic_offsets(self._cluster, name)
            if (topic := self._topics[name]) is not None:
                backlogs |= {(name, index): Backlog(None, None) for index in range(topic.partitions)}
                backlogs |= {(name, index): Backlog(at.end, at.end - at.start) for index, at in topic.extents.items()}
        return {partition: backlogs[partition] for partition in sorted(backlogs.keys() - set(committed))}
