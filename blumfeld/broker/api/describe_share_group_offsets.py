"""DescribeShareGroupOffsets 0–1: report share groups' start offsets (KIP-932) and lag (version 1, KIP-1226).

The lag is the number of records between the start offset and the partition's end offset, minus those whose delivery is
complete. End offsets of remote partitions are fetched from their leaders.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.cluster.metadata.features import SHARE_VERSION
from blumfeld.concurrency import budgets
from blumfeld.concurrency.time_slicing import unhurried
from blumfeld.coordinator.share.state import ShareKey
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_share_group_offsets import (
    IN_DELIVERY_TAG,
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse,
)
from blumfeld.protocol.offsets import consumer_lag

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker, Context
    from blumfeld.coordinator.share.machine import Summary
    from blumfeld.protocol.frame import EncodedResponse

_Group: TypeAlias = DescribeShareGroupOffsetsResponse.Group
_Partition: TypeAlias = DescribeShareGroupOffsetsResponse.Group.Topic.Partition

NOWHERE: Final = -1
UNKNOWN: Final = -1
LAG_VERSION: Final = 1


async def describe_share_group_offsets(
    broker: Broker, context: Context, request: DescribeShareGroupOffsetsRequest
) -> DescribeShareGroupOffsetsResponse | EncodedResponse:
    """Describe the requested groups in order."""
    groups = [await _describe(broker, group, with_lag=context.api_version >= LAG_VERSION) for group in request.groups]
    response = DescribeShareGroupOffsetsResponse(groups=groups)
    if sum(len(topic.partitions) for group in groups for topic in group.topics) > budgets.SHARE_DESCRIBE_PARTITIONS:
        return await broker.answers.encode(response, context.api_version)
    return response


async def _describe(broker: Broker, asked: DescribeShareGroupOffsetsRequest.Group, *, with_lag: bool) -> _Group:
    answer = _Group(group_id=asked.group_id, topics=[], error_code=ErrorCode.NONE)
    if not broker.image.features.level(SHARE_VERSION):
        answer.error_code = ErrorCode.UNSUPPORTED_VERSION
        return answer
    assert broker.shares is not None
    topics = broker.image.topics
    wanted: list[tuple[str, bytes, Iterable[int]]] = []
    if asked.topics is None:
        known = broker.shares.groups.partitions(asked.group_id)
        if isinstance(known, ErrorCode):
            answer.error_code, answer.error_message = known, known.text
            return answer
        found = ((topics.get_by_id(topic_id), topic.partitions) for topic_id, topic in known.items())
        wanted = [(topic.name, topic.id, sorted(indexes)) for topic, indexes in found if topic is not None]
    else:
        for named in asked.topics:
            topic = topics.get(named.topic_name)
            if topic is None:
                nowhere = [_nowhere(index) for index in named.partitions]
                answer.topics.append(_Group.Topic(topic_name=named.topic_name, topic_id=bytes(16), partitions=nowhere))
            else:
                wanted.append((topic.name, topic.id, named.partitions))
    keys = [ShareKey(asked.group_id, topic_id, index) for _, topic_id, indexes in wanted for index in indexes]
    summaries = await broker.shares.groups.summarize(keys)
    begun = [key for key, summary in summaries.items() if _has_lag(summary)]
    ends = await broker.shares.ends.of([(key.topic_id, key.partition) for key in begun]) if with_lag and begun else {}
    for name, topic_id, indexes in wanted:
        parts: list[_Partition] = []
        async for index in unhurried(indexes, budgets.SHARE_DESCRIBE_PARTITIONS):
            key = ShareKey(asked.group_id, topic_id, index)
            part = _described(summaries[key], ends.get((topic_id, index)))
            delivering = broker.shares.delivering(key)
            if delivering is not None:
                part.unknown_tagged_fields = {IN_DELIVERY_TAG: delivering.to_bytes(4, "big")}
            parts.append(part)
        answer.topics.append(_Group.Topic(topic_name=name, topic_id=topic_id, partitions=parts))
    return answer


def _has_lag(summary: Summary) -> bool:
    return not summary.error_code and summary.start_offset != NOWHERE and summary.delivery_complete_count != UNKNOWN


def _described(summary: Summary, end: int | None) -> _Partition:
    if summary.error_code:
        return _nowhere(summary.partition)
    lag = consumer_lag(summary.start_offset, end, summary.delivery_complete_count)
    return _Partition(
        partition_index=summary.partition,
        start_offset=summary.start_offset,
        leader_epoch=summary.leader_epoch,
        lag=UNKNOWN if lag is None else lag,
        error_code=ErrorCode.NONE,
    )


def _nowhere(index: int) -> _Partition:
    return _Partition(partition_index=index, start_offset=NOWHERE, leader_epoch=0, error_code=ErrorCode.NONE)
