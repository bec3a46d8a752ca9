"""OffsetFetch, versions 1–10: return the committed offsets of groups (KIP-709).

A null topic list requests all topics.

An offset outlives its topic if the group had no active coordinator at the deletion. A request by topic ID (version 10)
does not return it. A request by name does, as in Apache Kafka, because an offset with another topic ID is also what a
group resumes from after `blumfeld recover strays`.
"""

from __future__ import annotations

from collections.abc import Generator
from copy import copy
from typing import TYPE_CHECKING

from blumfeld.broker.request_slices import has_many_partitions, split_by_partitions
from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchResponse
from blumfeld.protocol.primitives import ZERO_UUID
from blumfeld.protocol.versions import OFFSET_FETCH_TOPIC_ID_VERSION

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context, Reply
    from blumfeld.cluster.metadata.topics import TopicsImage

FIRST_VERSION_WITH_TOP_LEVEL_ERROR = 2
FIRST_VERSION_WITH_SEVERAL_GROUPS = 8

_Group = OffsetFetchRequest.Group
_GroupResponse = OffsetFetchResponse.Group
_PartitionResponse = OffsetFetchResponse.Group.Topic.Partition


def offset_fetch(broker: Broker, context: Context, request: OffsetFetchRequest) -> Reply[OffsetFetchResponse]:
    """Return the committed offsets of each requested group."""
    version = context.api_version
    if version < FIRST_VERSION_WITH_SEVERAL_GROUPS:
        request.groups = [_only_group(request)]
    topics = broker.image.topics
    replies = []
    unknown: list[list[_GroupResponse.Topic]] = []
    for group in request.groups:
        unknown.append(_resolve_topic_names(topics, group) if version >= OFFSET_FETCH_TOPIC_ID_VERSION else [])
        replies.append(broker.time_slicer.result_of(_fetch(broker, group, require_stable=request.require_stable)))

    def respond(results: list[OffsetFetchResponse]) -> OffsetFetchResponse:
        groups = [result.groups[0] for result in results]
        for result, unknown_topics in zip(groups, unknown, strict=True):
            if version >= OFFSET_FETCH_TOPIC_ID_VERSION and result.error_code == ErrorCode.NONE:
                result.topics = [*_with_topic_ids(topics, result.topics), *unknown_topics]
        if version >= FIRST_VERSION_WITH_SEVERAL_GROUPS:
            return OffsetFetchResponse(groups=groups)
        return _single_group_response(groups[0], request.groups[0], version)

    unsplit = [parts[0] for parts in replies if isinstance(parts, list) and len(parts) == 1]
    results = [reply for reply in unsplit if isinstance(reply, OffsetFetchResponse)]
    if len(results) == len(replies):
        return respond(results)

    async def respond_later() -> OffsetFetchResponse:
        return respond([_merge([await maybe_await(part) for part in await maybe_await(parts)]) for parts in replies])

    return respond_later()


def _fetch(
    broker: Broker, group: _Group, *, require_stable: bool
) -> Generator[None, None, list[Reply[OffsetFetchResponse]]]:
    """Fetch one group's offsets. A large request is split into parts, and other requests run between them."""
    topics = group.topics
    if topics is None:
        topics = [
            _Group.Topic(name=name, partition_indexes=list(offsets))
            for name, offsets in broker.groups.committed(group.group_id).items()
        ]
    if not has_many_partitions(topics, "partition_indexes"):
        return [broker.groups.fetch_offsets(group, require_stable=require_stable)]
    replies = []
    for batch in split_by_partitions(topics, "partition_indexes"):
        part = copy(group)
        part.topics = batch
        replies.append(broker.groups.fetch_offsets(part, require_stable=require_stable))
        yield
    return replies


def _merge(parts: list[OffsetFetchResponse]) -> OffsetFetchResponse:
    """Merge the partial responses for one group. An error in any part becomes the whole response."""
    rejected = next((part for part in parts if part.groups[0].error_code), None)
    if rejected is not None:
        return rejected
    merged = parts[0]
    topics = merged.groups[0].topics
    for part in parts[1:]:
        for topic in part.groups[0].topics:
            if topic.name == topics[-1].name:
                topics[-1].partitions += topic.partitions
            else:
                topics.append(topic)
    return merged


def _only_group(request: OffsetFetchRequest) -> _Group:
    topics = None
    if request.topics is not None:
        topics = [_Group.Topic(name=t.name, partition_indexes=t.partition_indexes) for t in request.topics]
    return _Group(group_id=request.group_id, topics=topics)


def _resolve_topic_names(topics: TopicsImage, group: _Group) -> list[_GroupResponse.Topic]:
    """Resolve topic IDs to names. Remove unknown topics from the request and return their error results."""
    unknown, known = [], []
    for topic in group.topics or ():
        found = topics.get_by_id(topic.topic_id)
        if found is not None:
            topic.name = found.name
            known.append(topic)
            continue
        partitions = [_no_offset(index, ErrorCode.UNKNOWN_TOPIC_ID) for index in topic.partition_indexes]
        unknown.append(_GroupResponse.Topic(topic_id=topic.topic_id, partitions=partitions))
    if group.topics is not None:
        group.topics = known
    return unknown


def _with_topic_ids(topics: TopicsImage, results: list[_GroupResponse.Topic]) -> list[_GroupResponse.Topic]:
    """Add topic IDs to the results and drop the topics that no longer exist."""
    for result in results:
        found = topics.get(result.name)
        if result.topic_id == ZERO_UUID and found is not None:
            result.topic_id = found.id
    return [result for result in results if result.topic_id != ZERO_UUID]


def _single_group_response(result: _GroupResponse, requested: _Group, version: int) -> OffsetFetchResponse:
    """Convert an OffsetFetch result to the single-group response format of older versions.

    Version 1 has no top-level error code, so the error is set on each partition.
    """
    error = result.error_code
    if error != ErrorCode.NONE and version < FIRST_VERSION_WITH_TOP_LEVEL_ERROR:
        result.topics = [
            _GroupResponse.Topic(
                name=topic.name, partitions=[_no_offset(index, error) for index in topic.partition_indexes]
            )
            for topic in requested.topics or ()
        ]
    return OffsetFetchResponse(
        error_code=error,
        topics=[
            OffsetFetchResponse.Topic(
                name=topic.name,
                partitions=[
                    OffsetFetchResponse.Topic.Partition(
                        partition_index=p.partition_index,
                        committed_offset=p.committed_offset,
                        committed_leader_epoch=p.committed_leader_epoch,
                        metadata=p.metadata,
                        error_code=p.error_code,
                    )
                    for p in topic.partitions
                ],
            )
            for topic in result.topics
        ],
    )


def _no_offset(index: int, error: int) -> _PartitionResponse:
    return _PartitionResponse(partition_index=index, committed_offset=-1, metadata="", error_code=error)
