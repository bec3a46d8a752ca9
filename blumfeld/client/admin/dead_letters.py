"""Find and read the dead letter queue of a share group (KIP-1191)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.client.admin.configs import ConfigResourceType, Configs
from blumfeld.client.admin.partition_offsets import end_offsets
from blumfeld.client.consumer.consumer import EARLIEST, Consumer
from blumfeld.client.errors import RequestFailed
from blumfeld.config.group_options import DEAD_LETTER_TOPIC
from blumfeld.protocol.dead_letters import Origin
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from blumfeld.client.admin.gaps import Gaps
    from blumfeld.client.cluster import ClusterClient


async def queue_topic(cluster: ClusterClient, group_id: str) -> str:
    """Return the name of a share group's dead letter queue, or an empty string if it has none."""
    configs = await Configs(cluster).describe(ConfigResourceType.GROUP, group_id)
    return next(((config.value or "").strip() for config in configs if config.name == DEAD_LETTER_TOPIC), "")


async def visible_queue_topic(cluster: ClusterClient, group_id: str) -> str:
    """Like `queue_topic`, but return an empty string if the client may not describe the group's configs."""
    try:
        return await queue_topic(cluster, group_id)
    except RequestFailed as error:
        if error.code is not ErrorCode.GROUP_AUTHORIZATION_FAILED:
            raise
        return ""


async def dead_letters(
    cluster: ClusterClient, gaps: Gaps, queue: str, group_id: str
) -> AsyncIterator[tuple[int, int, Origin]]:
    """Yield the queue partition, queue offset and origin of a group's dead letters. Groups can share a queue."""
    consumer = Consumer(cluster)
    partitions = (await cluster.topic(queue, leading=())).partitions
    found = await end_offsets(gaps, [(queue, partition.partition_index) for partition in partitions])
    ends = {index: end for (_, index), end in found.items() if end is not None}
    async for record in consumer.records(queue, await consumer.offsets(queue, ends, EARLIEST), stop_at=ends):
        origin = Origin.from_headers(record.headers)
        if origin is not None and origin.group == group_id:
            yield record.partition, record.offset, origin
