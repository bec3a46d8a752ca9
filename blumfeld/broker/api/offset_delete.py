"""OffsetDelete, version 0: delete a group's committed offsets for topics that it no longer consumes (KIP-496)."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import TYPE_CHECKING

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.offset_delete import OffsetDeleteRequest, OffsetDeleteResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply
    from blumfeld.cluster.metadata.topics import TopicsImage

_Topic = OffsetDeleteRequest.Topic
_TopicResponse = OffsetDeleteResponse.Topic


def offset_delete(broker: Broker, context: Context, request: OffsetDeleteRequest) -> Reply[OffsetDeleteResponse]:
    """Delete the offsets of existing partitions and return an error for each unknown partition."""
    rejected: list[_TopicResponse] = []
    request.topics = _existing_topics(broker.image.topics, request.topics, rejected)
    reply = broker.groups.delete_offsets(request)
    if isinstance(reply, OffsetDeleteResponse):
        return _merged(reply, rejected)
    return _merge_async(reply, rejected)


def _existing_topics(topics: TopicsImage, requested: list[_Topic], rejected: list[_TopicResponse]) -> list[_Topic]:
    known = []
    for topic in requested:
        found = topics.get(topic.name)
        existing = [p for p in topic.partitions if found is not None and p.partition_index in found.partitions]
        missing = [p for p in topic.partitions if found is None or p.partition_index not in found.partitions]
        if missing:
            error = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            rejected.append(
                _TopicResponse(
                    name=topic.name,
                    partitions=[
                        _TopicResponse.Partition(partition_index=p.partition_index, error_code=error) for p in missing
                    ],
                )
            )
        if existing:
            known.append(_Topic(name=topic.name, partitions=existing))
    return known


async def _merge_async(reply: Awaitable[OffsetDeleteResponse], rejected: list[_TopicResponse]) -> OffsetDeleteResponse:
    return _merged(await reply, rejected)


def _merged(response: OffsetDeleteResponse, rejected: list[_TopicResponse]) -> OffsetDeleteResponse:
    """Add the error results of the rejected partitions to an OffsetDelete response.

    As in Apache Kafka, a response with a top-level error lists no topics.
    """
    if response.error_code != ErrorCode.NONE:
        return OffsetDeleteResponse(error_code=response.error_code, topics=[])
    results: dict[str, _TopicResponse] = {}
    for topic in (*rejected, *response.topics):
        known = results.setdefault(topic.name, topic)
        if known is not topic:
            known.partitions.extend(topic.partitions)
    response.topics = list(results.values())
    return response
