"""Read the end offsets of all of an application's topics, with one request for each broker."""

from __future__ import annotations

from typing import TYPE_CHECKING

from blumfeld.client.admin.bulk_queries import request_offsets
from blumfeld.client.admin.topology import by_leader
from blumfeld.client.consumer.consumer import LATEST
from blumfeld.client.errors import check
from blumfeld.protocol.errors import ErrorCode
from blumfeld.registry import SCHEMAS_TOPIC
from blumfeld.testing.view import TopicKey

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient


async def read_end_offsets(
    client: ClusterClient, *, skips_offline: bool, skips_registry: bool = True
) -> dict[TopicKey, dict[int, int]]:
    """Return the end offsets by topic and partition, without internal topics.

    A partition without a leader is awaited, unless `skips_offline` is true. `skips_registry` omits the topic of the
    schema registry.
    """

    async def attempt() -> dict[TopicKey, dict[int, int]]:
        keys: dict[str, TopicKey] = {}
        topics = []
        for topic in (await client.metadata()).topics:
            if topic.name and not topic.is_internal and not (skips_registry and topic.name == SCHEMAS_TOPIC):
                keys[topic.name] = TopicKey(topic.name, topic.topic_id)
                topics.append(topic)
                for partition in topic.partitions:
                    if partition.leader_id < 0 and not skips_offline:
                        check(ErrorCode.LEADER_NOT_AVAILABLE, f"{topic.name}-{partition.partition_index}")
        ends: dict[TopicKey, dict[int, int]] = {key: {} for key in keys.values()}
        for leader, led in by_leader(topics).items():
            for name, entry in await request_offsets(client, leader, led.items(), LATEST):
                check(entry.error_code, f"offsets of {name}-{entry.partition_index}")
                ends[keys[name]][entry.partition_index] = entry.offset
        return ends

    return await client.retry(attempt)
