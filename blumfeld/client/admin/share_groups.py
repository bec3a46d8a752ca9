"""Describe the start offsets and lag of share groups."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.client.errors import NoBroker, NodeConnectionError, check
from blumfeld.protocol.messages.describe_share_group_offsets import (
    IN_DELIVERY_TAG,
    DescribeShareGroupOffsetsRequest,
)

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient


class Position(NamedTuple):
    """The position of a share group in one partition.

    `start` is -1 if the group has not started consuming. `lag` and `delivering` (the number of records that members
    have acquired) are -1 if unknown.
    """

    topic: str
    partition: int
    start: int
    lag: int
    """The number of records whose delivery is not complete."""
    delivering: int
    """The number of records that members have currently acquired."""


async def positions_of(cluster: ClusterClient, node: int, group_ids: list[str]) -> dict[str, list[Position]]:
    """Return the start offsets and lag of share groups that the broker `node` coordinates.

    The number of acquired records is not queried, so `delivering` is -1 in each result.
    """
    groups = [DescribeShareGroupOffsetsRequest.Group(group_id=group_id, topics=None) for group_id in group_ids]
    response = await cluster.broker(node, DescribeShareGroupOffsetsRequest(groups=groups))
    by_group = {}
    for group in response.groups:
        check(group.error_code, f"offsets of group {group.group_id}")
        by_group[group.group_id] = [
            Position(topic.topic_name, partition.partition_index, partition.start_offset, partition.lag, -1)
            for topic in group.topics
            for partition in topic.partitions
        ]
    return by_group


async def positions(cluster: ClusterClient, group_id: str) -> list[Position]:
    """Return a share group's start offset, lag and number of acquired records in each partition."""

    async def attempt() -> list[Position]:
        group_positions = (await positions_of(cluster, await cluster.coordinator(group_id), [group_id]))[group_id]
        by_leader: dict[int, dict[str, list[int]]] = {}
        for topic in {position.topic for position in group_positions}:
            for partition in (await cluster.topic(topic, leading=())).partitions:
                by_leader.setdefault(partition.leader_id, {}).setdefault(topic, []).append(partition.partition_index)
        delivering: dict[tuple[str, int], int] = {}
        for counts in await asyncio.gather(
            *(_acquired_counts(cluster, node, group_id, t) for node, t in by_leader.items())
        ):
            delivering.update(counts)
        return [p._replace(delivering=delivering.get((p.topic, p.partition), -1)) for p in sorted(group_positions)]

    return await cluster.retry(attempt)


async def _acquired_counts(
    cluster: ClusterClient, node: int, group_id: str, topics: dict[str, list[int]]
) -> dict[tuple[str, int], int]:
    group_type = DescribeShareGroupOffsetsRequest.Group
    request_topics = [group_type.Topic(topic_name=name, partitions=indexes) for name, indexes in topics.items()]
    request = DescribeShareGroupOffsetsRequest(groups=[group_type(group_id=group_id, topics=request_topics)])
    try:
        response = await cluster.broker(node, request)
    except (NoBroker, NodeConnectionError):  # there is no leader, or it is down, so the counts stay unknown
        return {}
    parts = ((topic.topic_name, partition) for topic in response.groups[0].topics for partition in topic.partitions)
    tagged_counts = {
        (name, partition.partition_index): (partition.unknown_tagged_fields or {}).get(IN_DELIVERY_TAG)
        for name, partition in parts
    }
    return {
        topic_partition: int.from_bytes(count, "big")
        for topic_partition, count in tagged_counts.items()
        if count is not None
    }
