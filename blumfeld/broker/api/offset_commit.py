"""OffsetCommit, versions 2–10: store a group's committed offsets (KIP-848 topic IDs from version 10).

Unknown partitions fail individually while the others are committed. Each offset is stored with its topic ID, so the
offset no longer applies if the topic is deleted and re-created.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from collections.abc import Awaitable, Generator
from copy import copy
from typing import TYPE_CHECKING

from blumfeld.broker.request_slices import split_by_partitions
from blumfeld.concurrency import budgets
from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.coordinator.group.offsets import commit_response, partition_count
from blumfeld.env.shielding import shield
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)
from blumfeld.protocol.versions import OFFSET_COMMIT_TOPIC_ID_VERSION

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply
    from blumfeld.cluster.metadata.topics import TopicsImage


def offset_commit(broker: Broker, context: Context, request: OffsetCommitRequest) -> Reply[OffsetCommitResponse]:
    """Commit the offsets of existing partitions and respond once the records are replicated."""
    if broker.groups.is_stale_commit(request, context.connection_id):
        return commit_response(request, ErrorCode.UNKNOWN_MEMBER_ID)
    rejected: list[OffsetCommitResponseTopic] = []
    request.topics = _existing_topics(broker.image.topics, request.topics, context.api_version, rejected)
    if rejected and not request.topics:
        return OffsetCommitResponse(topics=rejected)
    if partition_count(request) > budgets.REQUEST_PARTITIONS:
        return _merge_async(
            broker.time_slicer.result_of(_commit_in_parts(broker, request, context.api_version)), rejected
        )
    reply = broker.groups.commit_offsets(request, context.api_version)
    if not rejected:
        return reply
    return _merged([reply], rejected) if isinstance(reply, OffsetCommitResponse) else _merge_async([reply], rejected)


def _commit_in_parts(
    broker: Broker, request: OffsetCommitRequest, version: int
) -> Generator[None, None, list[Reply[OffsetCommitResponse]]]:
    """Commit the offsets of a large request in several parts.

    If the group rebalances between two parts, the remaining parts are rejected.
    """
    replies = []
    for topics in split_by_partitions(request.topics, "partitions"):
        part = copy(request)
        part.topics = topics
        replies.append(broker.groups.commit_offsets(part, version))
        yield
    return replies


def _existing_topics(
    topics: TopicsImage,
    requested: list[OffsetCommitRequestTopic],
    version: int,
    rejected: list[OffsetCommitResponseTopic],
) -> list[OffsetCommitRequestTopic]:
    """Return the requested topics and partitions that exist, with both topic name and topic ID set.

    Error results for unknown topics and partitions are appended to `rejected`.
    """
    known = []
    by_id = version >= OFFSET_COMMIT_TOPIC_ID_VERSION
    for topic in requested:
        found = topics.get_by_id(topic.topic_id) if by_id else topics.get(topic.name)
        if found is None:
            error = ErrorCode.UNKNOWN_TOPIC_ID if by_id else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            rejected.append(_error_response(topic, topic.partitions, error))
            continue
        topic.name, topic.topic_id = found.name, found.id
        existing: list[OffsetCommitRequestPartition] = []
        missing: list[OffsetCommitRequestPartition] = []
        for partition in topic.partitions:
            (existing if partition.partition_index in found.partitions else missing).append(partition)
        topic.partitions = existing
        if missing:
            rejected.append(_error_response(topic, missing, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION))
        if existing or not missing:
            known.append(topic)
    return known


def _error_response(
    topic: OffsetCommitRequestTopic, partitions: list[OffsetCommitRequestPartition], error: ErrorCode
) -> OffsetCommitResponseTopic:
    return OffsetCommitResponseTopic(
        name=topic.name,
        topic_id=topic.topic_id,
        partitions=[
            OffsetCommitResponsePartition(partition_index=p.partition_index, error_code=error) for p in partitions
        ],
    )


async def _merge_async(
    replies: Reply[list[Reply[OffsetCommitResponse]]], rejected: list[OffsetCommitResponseTopic]
) -> OffsetCommitResponse:
    if isinstance(replies, Awaitable):
        replies = await shield(replies)  # finish the commit even if the client disconnects
    return _merged([await maybe_await(reply) for reply in replies], rejected)


def _merged(responses: list[OffsetCommitResponse], rejected: list[OffsetCommitResponseTopic]) -> OffsetCommitResponse:
    """Build one OffsetCommit response from the responses to the parts of a request and the errors in `rejected`.

    The response has one entry per topic.
    """
    by_topic: dict[tuple[str, bytes], OffsetCommitResponseTopic] = {}
    for topics in (rejected, *(response.topics for response in responses)):
        for topic in topics:
            known = by_topic.setdefault((topic.name, topic.topic_id), topic)
            if known is not topic:
                known.partitions.extend(topic.partitions)
    return OffsetCommitResponse(topics=list(by_topic.values()))
