"""OffsetCommit 2–10: store a group's committed offsets (KIP-848 topic IDs from version 10).

Unknown partitions fail individually while the others are committed. Each offset is stored with its topic ID, so it does
not apply to a re-created topic with the same name.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Generator
from copy import copy
from typing import TYPE_CHECKING

from blumfeld.broker.metadata.response_cache import awaited
from blumfeld.broker.request_slices import are_many, in_parts
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest, OffsetCommitResponse

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply
    from blumfeld.cluster.metadata.topics import TopicsImage

FIRST_VERSION_WITH_TOPIC_IDS = 10

_Topic = OffsetCommitRequest.Topic
_TopicAnswer = OffsetCommitResponse.Topic


def offset_commit(broker: Broker, context: Context, request: OffsetCommitRequest) -> Reply[OffsetCommitResponse]:
    """Commit the offsets of existing partitions and respond once the records are replicated."""
    refused: list[_TopicAnswer] = []
    request.topics = _known(broker.image.topics, request.topics, context.api_version, refused)
    if refused and not request.topics:
        return OffsetCommitResponse(topics=refused)
    if are_many(request.topics, "partitions"):
        return _merged_later(broker.pace.result_of(_commit_in_parts(broker, request, context.api_version)), refused)
    reply = broker.groups.commit_offsets(request, context.api_version)
    if not refused:
        return reply
    return _merged([reply], refused) if isinstance(reply, OffsetCommitResponse) else _merged_later([reply], refused)


def _commit_in_parts(
    broker: Broker, request: OffsetCommitRequest, version: int
) -> Generator[None, None, list[Reply[OffsetCommitResponse]]]:
    """Commit a large request in parts. If the group rebalances in between, the remaining parts are rejected."""
    replies = []
    for topics in in_parts(request.topics, "partitions"):
        part = copy(request)
        part.topics = topics
        replies.append(broker.groups.commit_offsets(part, version))
        yield
    return replies


def _known(topics: TopicsImage, requested: list[_Topic], version: int, refused: list[_TopicAnswer]) -> list[_Topic]:
    """Return the existing topics and partitions with names and IDs filled in. Add the others to `rejected`."""
    known = []
    for topic in requested:
        by_id = version >= FIRST_VERSION_WITH_TOPIC_IDS
        found = topics.get_by_id(topic.topic_id) if by_id else topics.get(topic.name)
        if found is None:
            error = ErrorCode.UNKNOWN_TOPIC_ID if by_id else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            refused.append(_refusal(topic, topic.partitions, error))
            continue
        topic.name, topic.topic_id = found.name, found.id
        missing = [p for p in topic.partitions if p.partition_index not in found.partitions]
        if missing:
            refused.append(_refusal(topic, missing, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION))
            topic.partitions = [p for p in topic.partitions if p.partition_index in found.partitions]
        if topic.partitions or not missing:
            known.append(topic)
    return known


def _refusal(topic: _Topic, partitions: list[_Topic.Partition], error: ErrorCode) -> _TopicAnswer:
    return _TopicAnswer(
        name=topic.name,
        topic_id=topic.topic_id,
        partitions=[_TopicAnswer.Partition(partition_index=p.partition_index, error_code=error) for p in partitions],
    )


async def _merged_later(
    replies: Reply[list[Reply[OffsetCommitResponse]]], refused: list[_TopicAnswer]
) -> OffsetCommitResponse:
    if isinstance(replies, Awaitable):
        replies = await asyncio.shield(replies)  # finish the commit even if the client disconnects
    return _merged([await awaited(reply) for reply in replies], refused)


def _merged(responses: list[OffsetCommitResponse], refused: list[_TopicAnswer]) -> OffsetCommitResponse:
    """Merge partial responses and rejected partitions into one entry per topic."""
    answers = {(topic.name, topic.topic_id): topic for topic in refused}
    for response in responses:
        for topic in response.topics:
            known = answers.setdefault((topic.name, topic.topic_id), topic)
            if known is not topic:
                known.partitions.extend(topic.partitions)
    return OffsetCommitResponse(topics=list(answers.values()))
