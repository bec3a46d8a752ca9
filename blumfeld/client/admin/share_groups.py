"""Describe the start offsets and lag of share groups."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.client.errors import check
from blumfeld.protocol.messages.describe_share_group_offsets import (
    IN_DELIVERY_TAG,
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse,
)

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient


class Position(NamedTuple):
    """The position of a share group in one partition.

    `start` is -1 if the group has not started consuming. `lag` and `delivering` are -1 if unknown.
    """

    topic: str
    partition: int
    start: int
    lag: int
    """The number of records whose delivery is not complete."""
    delivering: int
    """The number of records that members have currently acquired."""


async def positions_of(cluster: ClusterClient, node: int, group_ids: list[str]) -> dict[str, list[Position]]:
    """Return the positions of share groups that one broker coordinates, without the counts of acquired records."""
    groups = [DescribeShareGroupOffsetsRequest.Group(group_id=group_id, topics=None) for group_id in group_ids]
    response: DescribeShareGroupOffsetsResponse = await cluster.broker(
        node, DescribeShareGroupOffsetsRequest(groups=groups)
    )
    found = {}
    for group in response.groups:
        check(group.error_code, f"offsets of group {group.group_id}")
        found[group.group_id] = [
            Position(topic.topic_name, part.partition_index, part.start_offset, part.lag, -1)
            for topic in group.topics
            for part in topic.partitions
        ]
    return found


async def positions(cluster: ClusterClient, group_id: str) -> list[Position]:
    """Return the positions of one share group, with the counts of acquired records from the partition leaders."""

    async def attempt() -> list[Position]:
        known = (await positions_of(cluster, await cluster.coordinator(group_id), [group_id]))[group_id]
        asked: dict[int, dict[str, list[int]]] = {}
        for topic in {position.topic for position in known}:
            for partition in (await cluster.topic(topic)).partitions:
                asked.setdefault(partition.leader_id, {}).setdefault(topic, []).append(partition.partition_index)
        delivering: dict[tuple[str, int], int] = {}
        for some in await asyncio.gather(*(_delivering(cluster, node, group_id, t) for node, t in asked.items())):
            delivering.update(some)
        return [p._replace(delivering=delivering.get((p.topic, p.partition), -1)) for p in sorted(known)]

    return await cluster.retry(attempt)


async def _delivering(
    cluster: ClusterClient, node: int, group_id: str, topics: dict[str, list[int]]
) -> dict[tuple[str, int], int]:
    kind = DescribeShareGroupOffsetsRequest.Group
    asked = [kind.Topic(topic_name=name, partitions=indexes) for name, indexes in topics.items()]
    request = DescribeShareGroupOffsetsRequest(groups=[kind(group_id=group_id, topics=asked)])
    response: DescribeShareGroupOffsetsResponse = await cluster.broker(node, request)
    parts = ((topic.topic_name, part) for topic in response.groups[0].topics for part in topic.partitions)
    told = {
        (name, part.partition_index): (part.unknown_tagged_fields or {}).get(IN_DELIVERY_TAG) for name, part in parts
    }
    return {place: int.from_bytes(count, "big") for place, count in told.items() if count is not None}
