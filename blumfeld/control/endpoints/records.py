"""The `state` endpoints that empty partitions between tests without disturbing their consumers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.control.node import BadRequest
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.internal_topics import INTERNAL_TOPICS
from blumfeld.protocol.primitives import uuid_to_text

if TYPE_CHECKING:
    from collections.abc import Generator

    from blumfeld.broker.context import Broker
    from blumfeld.control.node import Node


async def list_end_offsets(node: Node) -> list[dict[str, Any]]:
    """List all topics, with the index, high watermark and log end offset of each partition that this broker leads."""
    broker = node.broker
    if broker is None:
        return []
    return await maybe_await(broker.time_slicer.result_of(_describe_topics(broker)))


def _describe_topics(broker: Broker) -> Generator[None, None, list[dict[str, Any]]]:
    topics = []
    for topic in list(broker.image.topics.by_id.values()):
        replicas = broker.replicas.partitions_of_id(topic.id).values()
        led = [(each.index, each.high_watermark, each.log_end_offset) for each in replicas if each.is_leader]
        topics.append(
            {"name": topic.name, "id": uuid_to_text(topic.id), "partitions": len(topic.partitions), "led": led}
        )
        yield
    return topics


def removed_offsets(node: Node, topic: str) -> list[int]:
    """Return the offsets that `state/remove-records` last got for a topic, also if this broker has no replica of it."""
    found = node.member.image.topics.get(topic)
    return [] if found is None else node.component(_removals).get(uuid_to_text(found.id), [])


def _removals(_: Node) -> dict[str, list[int]]:
    return {}


async def remove_records(node: Node, *, offsets: dict[str, Any]) -> list[str]:
    """Delete the records below the given offsets, and serve a consumer's fetch below them from the log start.

    `offsets` has a list with one offset per partition for each topic ID. Compacted and internal topics keep their
    records. Call this on every broker, because any replica can become the leader, and again after a restart. Return the
    partitions that failed.
    """
    broker = node.broker
    if broker is None:
        raise BadRequest(f"node {node.member.node_id} is a controller-only node: send this request to a broker")
    if not all(map(_is_list_of_offsets, offsets.values())):
        raise BadRequest('offsets must have a list of offsets for each topic ID, as in {"TOPIC_ID": [3, 0]}')
    removals = node.component(_removals)
    removals.update(offsets)
    for deleted in removals.keys() - map(uuid_to_text, broker.image.topics.by_id):
        del removals[deleted]
    return await maybe_await(broker.time_slicer.result_of(_remove(broker, offsets)))


def _is_list_of_offsets(value: object) -> bool:
    return isinstance(value, list) and all(type(item) is int and item >= 0 for item in value)


def _remove(broker: Broker, offsets: dict[str, list[int]]) -> Generator[None, None, list[str]]:
    failures = []
    for partition in list(broker.replicas.all()):
        ends = offsets.get(uuid_to_text(partition.topic_id), [])
        end = ends[partition.index] if partition.index < len(ends) else 0
        if end == 0 or partition.log.config.compact or partition.topic in INTERNAL_TOPICS:
            continue
        if not partition.is_leader or end <= partition.log.log_end_offset:  # or consumers would skip future records
            partition.isolated_offset = end
        if partition.is_leader and partition.log_start_offset < end:
            error = partition.log.advance_log_start_offset(end)
            broker.replicas.notify_waiters(partition)
            if error is not ErrorCode.NONE:
                failures.append(f"{partition.topic}-{partition.index}: {error.name}")
        yield
    return failures
