"""Authorization guards for the APIs that read and change group offsets."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.broker.api.offset_fetch import FIRST_VERSION_WITH_SEVERAL_GROUPS, FIRST_VERSION_WITH_TOP_LEVEL_ERROR
from blumfeld.broker.middleware.authorization.authorized_request import sorted_out, woven
from blumfeld.coordinator.group.offsets import refused_commit
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_share_group_offsets import AlterShareGroupOffsetsResponse
from blumfeld.protocol.messages.delete_share_group_offsets import DeleteShareGroupOffsetsResponse
from blumfeld.protocol.messages.describe_share_group_offsets import DescribeShareGroupOffsetsResponse
from blumfeld.protocol.messages.offset_commit import OffsetCommitResponse
from blumfeld.protocol.messages.offset_delete import OffsetDeleteResponse
from blumfeld.protocol.messages.offset_fetch import OffsetFetchResponse
from blumfeld.protocol.messages.txn_offset_commit import TxnOffsetCommitResponse
from blumfeld.security.acls import Operation, ResourceType

if TYPE_CHECKING:
    from blumfeld.broker.middleware.authorization.authorized_request import Asking

_GROUP_REFUSED = ErrorCode.GROUP_AUTHORIZATION_FAILED
_TOPIC_REFUSED = ErrorCode.TOPIC_AUTHORIZATION_FAILED


def offset_commit(asking: Asking) -> Any:
    """Require READ on the group and on each topic."""
    if not asking.may(Operation.READ, ResourceType.GROUP, asking.request.group_id):
        return refused_commit(asking.request, _GROUP_REFUSED)
    return _commit(asking, OffsetCommitResponse)


def txn_offset_commit(asking: Asking) -> Any:
    """Require WRITE on the transactional ID, and READ on the group and on each topic."""
    request, error = asking.request, _GROUP_REFUSED
    if not asking.may(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, request.transactional_id):
        error = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    elif asking.may(Operation.READ, ResourceType.GROUP, request.group_id):
        return _commit(asking, TxnOffsetCommitResponse)
    return TxnOffsetCommitResponse(topics=[_uncommitted(TxnOffsetCommitResponse, t, error) for t in request.topics])


def _commit(asking: Asking, response: Any) -> Any:
    return asking.part_by_part(
        "topics",
        "topics",
        lambda topic: asking.may_with_topic(Operation.READ, asking.name_of(topic)),
        lambda topic: _uncommitted(response, topic, _TOPIC_REFUSED),
    )


def _uncommitted(response: Any, topic: Any, error: ErrorCode) -> Any:
    answer = response.Topic
    return answer(
        name=topic.name,
        topic_id=topic.topic_id,
        partitions=[answer.Partition(partition_index=p.partition_index, error_code=error) for p in topic.partitions],
    )


def offset_fetch(asking: Asking) -> Any:
    """Require DESCRIBE on each group and topic. A request for all topics omits the unauthorized ones."""
    request, version = asking.request, asking.context.api_version
    if version >= FIRST_VERSION_WITH_SEVERAL_GROUPS:
        answer: Any = OffsetFetchResponse.Group
        groups, refused = sorted_out(
            request.groups,
            lambda group: asking.may(Operation.DESCRIBE, ResourceType.GROUP, group.group_id),
            lambda group: answer(group_id=group.group_id, topics=[], error_code=_GROUP_REFUSED),
        )
        request.groups = groups
    elif asking.may(Operation.DESCRIBE, ResourceType.GROUP, request.group_id):
        answer, groups, refused = OffsetFetchResponse, [request], {}
    elif version >= FIRST_VERSION_WITH_TOP_LEVEL_ERROR:
        return asking.refuse(_GROUP_REFUSED)
    else:
        return OffsetFetchResponse(topics=[_unfetched(OffsetFetchResponse, t, _GROUP_REFUSED) for t in request.topics])
    hidden = [_take_out_hidden(asking, group, answer) for group in groups]

    def whole(response: Any) -> Any:
        for group, refused_topics in zip(response.groups or [response], hidden, strict=bool(groups)):
            if group.error_code:
                continue
            if refused_topics is None:
                group.topics = [topic for topic in group.topics if _is_seen(asking, topic)]
            else:
                group.topics = woven(group.topics, refused_topics)
        if refused:
            response.groups = woven(response.groups, refused)
        return response

    return asking.changed(asking.handle() if groups else OffsetFetchResponse(), whole)


def _take_out_hidden(asking: Asking, group: Any, answer: Any) -> dict[int, Any] | None:
    """Remove unauthorized topics from the request and return their errors, or None if it requests all topics."""
    if group.topics is None:
        return None
    group.topics, refused = sorted_out(
        group.topics,
        lambda topic: asking.may_with_topic(Operation.DESCRIBE, _name(asking, topic)),
        lambda topic: _unfetched(answer, topic, _TOPIC_REFUSED),
    )
    return refused


def _is_seen(asking: Asking, topic: Any) -> bool:
    name = _name(asking, topic)
    return name is None or asking.sees_topic(name)


def _name(asking: Asking, topic: Any) -> str | None:
    """Return a topic's name. The single-group request format has no topic IDs."""
    return topic.name if not hasattr(topic, "topic_id") else asking.name_of(topic)


def _unfetched(answer: Any, topic: Any, error: ErrorCode) -> Any:
    part = answer.Topic
    refused = part(
        name=topic.name,
        partitions=[
            part.Partition(partition_index=index, committed_offset=-1, metadata="", error_code=error)
            for index in topic.partition_indexes
        ],
    )
    if hasattr(topic, "topic_id"):
        refused.topic_id = topic.topic_id
    return refused


def offset_delete(asking: Asking) -> Any:
    """Require DELETE on the group and READ on each topic."""
    if not asking.may(Operation.DELETE, ResourceType.GROUP, asking.request.group_id):
        return asking.refuse(_GROUP_REFUSED)
    answer = OffsetDeleteResponse.Topic
    return asking.part_by_part(
        "topics",
        "topics",
        lambda topic: asking.may_with_topic(Operation.READ, topic.name),
        lambda topic: answer(
            name=topic.name,
            partitions=[
                answer.Partition(partition_index=p.partition_index, error_code=_TOPIC_REFUSED) for p in topic.partitions
            ],
        ),
    )


# Share groups.


def describe_share_group_offsets(asking: Asking) -> Any:
    """Require DESCRIBE on each group and topic."""
    answer = DescribeShareGroupOffsetsResponse.Group
    hidden: dict[str, dict[int, Any] | None] = {}

    def may(group: Any) -> bool:
        if not asking.may(Operation.DESCRIBE, ResourceType.GROUP, group.group_id):
            return False
        hidden[group.group_id] = None
        if group.topics is not None:
            group.topics, hidden[group.group_id] = sorted_out(
                group.topics,
                lambda topic: asking.may_with_topic(Operation.DESCRIBE, topic.topic_name),
                lambda topic: answer.Topic(
                    topic_name=topic.topic_name,
                    topic_id=bytes(16),
                    partitions=[
                        answer.Topic.Partition(
                            partition_index=index,
                            start_offset=-1,
                            leader_epoch=0,
                            error_code=_TOPIC_REFUSED,
                            error_message=_TOPIC_REFUSED.text,
                        )
                        for index in topic.partitions
                    ],
                ),
            )
        return True

    def whole(response: Any) -> Any:
        for group in response.groups:
            if group.group_id not in hidden or group.error_code:
                continue
            refused = hidden[group.group_id]
            if refused is None:
                group.topics = [topic for topic in group.topics if asking.sees_topic(topic.topic_name)]
            else:
                group.topics = woven(group.topics, refused)
        return response

    reply = asking.part_by_part(
        "groups", "groups", may, lambda group: answer(group_id=group.group_id, topics=[], error_code=_GROUP_REFUSED)
    )
    return asking.changed(reply, whole)


def alter_share_group_offsets(asking: Asking) -> Any:
    """Require READ on the group and on each topic."""
    if not asking.may(Operation.READ, ResourceType.GROUP, asking.request.group_id):
        return asking.refuse(_GROUP_REFUSED, error_message=_GROUP_REFUSED.text)
    answer = AlterShareGroupOffsetsResponse.Topic
    return asking.part_by_part(
        "topics",
        "responses",
        lambda topic: asking.may_with_topic(Operation.READ, topic.topic_name),
        lambda topic: answer(
            topic_name=topic.topic_name,
            topic_id=bytes(16),
            partitions=[
                answer.Partition(
                    partition_index=p.partition_index, error_code=_TOPIC_REFUSED, error_message=_TOPIC_REFUSED.text
                )
                for p in topic.partitions
            ],
        ),
    )


def delete_share_group_offsets(asking: Asking) -> Any:
    """Require DELETE on the group and READ on each topic."""
    if not asking.may(Operation.DELETE, ResourceType.GROUP, asking.request.group_id):
        return asking.refuse(_GROUP_REFUSED, error_message=_GROUP_REFUSED.text)
    answer = DeleteShareGroupOffsetsResponse.Topic
    return asking.part_by_part(
        "topics",
        "responses",
        lambda topic: asking.may_with_topic(Operation.READ, topic.topic_name),
        lambda topic: answer(
            topic_name=topic.topic_name,
            topic_id=bytes(16),
            error_code=_TOPIC_REFUSED,
            error_message=_TOPIC_REFUSED.text,
        ),
        asks_for_nothing=True,
    )
