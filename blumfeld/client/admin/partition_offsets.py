"""List the offsets of many partitions for a report. Each partition succeeds or fails independently."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from blumfeld.client.admin.bulk_queries import request_offsets, split_requests
from blumfeld.client.admin.topology import TopicPartition, by_topic
from blumfeld.client.errors import RequestFailed
from blumfeld.protocol.messages.list_offsets import LATEST

if TYPE_CHECKING:
    from blumfeld.client.admin.gaps import Failure, Gaps
    from blumfeld.client.cluster import ClusterClient


async def end_offsets(
    gaps: Gaps, partitions: Iterable[tuple[str, int]], *, awaits_election: bool = True
) -> dict[tuple[str, int], int | None]:
    """Return the high watermark of each partition that exists, or None for a gap."""
    ask = partial(offsets_of_leader, gaps.cluster, timestamp=LATEST)
    ends = await gaps.from_leaders("the end offset", partitions, ask, awaits_election=awaits_election)
    return {(topic, index): end for (topic, index), end in ends.items()}


async def offsets_of_leader(
    cluster: ClusterClient, leader: int, led: Sequence[TopicPartition], timestamp: int, *, read_committed: bool = False
) -> dict[TopicPartition, int | Failure]:
    """Return the offset at `timestamp`, or the error, of each partition that a broker leads."""
    results: dict[TopicPartition, int | Failure] = {}
    for batch in split_requests([*by_topic(led).items()]):
        for topic, entry in await request_offsets(cluster, leader, batch, timestamp, read_committed=read_committed):
            result = RequestFailed(entry.error_code, "listing offsets") if entry.error_code else entry.offset
            results[TopicPartition(topic, entry.partition_index)] = result
    return results
