"""ACL checks of the APIs that read and change group offsets."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.broker.api.offset_fetch import FIRST_VERSION_WITH_SEVERAL_GROUPS, FIRST_VERSION_WITH_TOP_LEVEL_ERROR
from blumfeld.broker.middleware.authorization.authorized_request import merge_in_order, split_authorized
from blumfeld.coordinator.group.offsets import commit_response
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
    from collections.abc import Sequence

    from blumfeld.broker.middleware.authorization.authorized_request import AuthorizedRequest
    from blumfeld.protocol.messages.alter_share_group_offsets import AlterShareGroupOffsetsRequest
    from blumfeld.protocol.messages.delete_share_group_offsets import DeleteShareGroupOffsetsRequest
    from blumfeld.protocol.messages.describe_share_group_offsets import DescribeShareGroupOffsetsRequest
    from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest
    from blumfeld.protocol.messages.offset_delete import OffsetDeleteRequest
    from blumfeld.protocol.messages.offset_fetch import OffsetFetchRequest
    from blumfeld.protocol.messages.txn_offset_commit import TxnOffsetCommitRequest
    from blumfeld.protocol.schema import Request

    _CommittedTopic = OffsetCommitRequest.Topic | TxnOffsetCommitRequest.Topic
    # Before version 8, an OffsetFetch message itself has the fields of its only group.
    _FetchGroup = OffsetFetchRequest | OffsetFetchRequest.Group
    _FetchTopic = OffsetFetchRequest.Topic | OffsetFetchRequest.Group.Topic
    _FetchedTopic = OffsetFetchResponse.Topic | OffsetFetchResponse.Group.Topic

_GROUP_DENIED = ErrorCode.GROUP_AUTHORIZATION_FAILED
_TOPIC_DENIED = ErrorCode.TOPIC_AUTHORIZATION_FAILED


def offset_commit(call: AuthorizedRequest[OffsetCommitRequest]) -> Any:
    """Authorize an OffsetCommit request, which requires READ on the group and on each topic."""
    if not call.may(Operation.READ, ResourceType.GROUP, call.request.group_id):
        return commit_response(call.request, _GROUP_DENIED)
    return _commit(call, OffsetCommitResponse)


def txn_offset_commit(call: AuthorizedRequest[TxnOffsetCommitRequest]) -> Any:
    """Authorize a TxnOffsetCommit request.

    It requires WRITE on the transactional ID, and READ on the group and on each topic.
    """
    request, error = call.request, _GROUP_DENIED
    if not call.may(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, request.transactional_id):
        error = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    elif call.may(Operation.READ, ResourceType.GROUP, request.group_id):
        return _commit(call, TxnOffsetCommitResponse)
    return TxnOffsetCommitResponse(topics=[_commit_error(TxnOffsetCommitResponse, t, error) for t in request.topics])


def _commit(call: AuthorizedRequest[OffsetCommitRequest | TxnOffsetCommitRequest], response: Any) -> Any:
    commit: AuthorizedRequest[Request[OffsetCommitResponse | TxnOffsetCommitResponse]] = call
    topics: Sequence[_CommittedTopic] = call.request.topics
    return commit.handle_authorized_parts(
        topics,
        lambda result: result.topics,
        lambda topic: call.may_on_topic(Operation.READ, call.topic_name(topic.name, topic.topic_id)),
        lambda topic: _commit_error(response, topic, _TOPIC_DENIED),
    )


def _commit_error(response: Any, topic: _CommittedTopic, error: ErrorCode) -> Any:
    result_type = response.Topic
    return result_type(
        name=topic.name,
        topic_id=topic.topic_id,
        partitions=[
            result_type.Partition(partition_index=p.partition_index, error_code=error) for p in topic.partitions
        ],
    )


def offset_fetch(call: AuthorizedRequest[OffsetFetchRequest]) -> Any:
    """Authorize an OffsetFetch request, which requires DESCRIBE on each group and topic.

    If the request asks for all topics, the unauthorized ones are omitted from the response.
    """
    request, version = call.request, call.context.api_version
    if version >= FIRST_VERSION_WITH_SEVERAL_GROUPS:
        result_type: Any = OffsetFetchResponse.Group
        request.groups, denied = split_authorized(
            request.groups,
            lambda group: call.may(Operation.DESCRIBE, ResourceType.GROUP, group.group_id),
            lambda group: result_type(group_id=group.group_id, topics=[], error_code=_GROUP_DENIED),
        )
        groups: Sequence[_FetchGroup] = request.groups
    elif call.may(Operation.DESCRIBE, ResourceType.GROUP, request.group_id):
        result_type, groups, denied = OffsetFetchResponse, [request], {}
    elif version >= FIRST_VERSION_WITH_TOP_LEVEL_ERROR:
        return call.deny(_GROUP_DENIED)
    else:
        return OffsetFetchResponse(
            topics=[_fetch_error(OffsetFetchResponse, t, _GROUP_DENIED) for t in request.topics or ()]
        )
    hidden = [_remove_denied_topics(call, group, result_type) for group in groups]

    def merge(response: OffsetFetchResponse) -> OffsetFetchResponse:
        results: Sequence[OffsetFetchResponse | OffsetFetchResponse.Group] = response.groups or [response]
        for group, denied_topics in zip(results, hidden, strict=bool(groups)):
            if group.error_code:
                continue
            topics: list[Any] = group.topics
            if denied_topics is None:
                topics = [topic for topic in topics if _is_visible(call, topic)]
            else:
                topics = merge_in_order(topics, denied_topics)
            group.topics = topics
        if denied:
            response.groups = merge_in_order(response.groups, denied)
        return response

    return call.map_response(call.handle() if groups else OffsetFetchResponse(), merge)


def _remove_denied_topics(
    call: AuthorizedRequest[OffsetFetchRequest], group: _FetchGroup, result_type: Any
) -> dict[int, Any] | None:
    """Remove unauthorized topics from a group's OffsetFetch request and return their error results.

    Return None if the request asks for all topics.
    """
    if group.topics is None:
        return None
    topics: Sequence[Any] = group.topics
    group.topics, denied = split_authorized(
        topics,
        lambda topic: call.may_on_topic(Operation.DESCRIBE, _name(call, topic)),
        lambda topic: _fetch_error(result_type, topic, _TOPIC_DENIED),
    )
    return denied


def _is_visible(call: AuthorizedRequest[OffsetFetchRequest], topic: _FetchedTopic) -> bool:
    name = _name(call, topic)
    return name is None or call.is_topic_visible(name)


def _name(call: AuthorizedRequest[OffsetFetchRequest], topic: _FetchTopic | _FetchedTopic) -> str | None:
    """Return the name of a topic that is given by name or ID, or None if the ID is unknown."""
    return topic.name if not hasattr(topic, "topic_id") else call.topic_name(topic.name, topic.topic_id)


def _fetch_error(result_type: Any, topic: _FetchTopic, error: ErrorCode) -> Any:
    part = result_type.Topic
    denied = part(
        name=topic.name,
        partitions=[
            part.Partition(partition_index=index, committed_offset=-1, metadata="", error_code=error)
            for index in topic.partition_indexes
        ],
    )
    if hasattr(topic, "topic_id"):
        denied.topic_id = topic.topic_id
    return denied


def offset_delete(call: AuthorizedRequest[OffsetDeleteRequest]) -> Any:
    """Authorize an OffsetDelete request, which requires DELETE on the group and READ on each topic."""
    if not call.may(Operation.DELETE, ResourceType.GROUP, call.request.group_id):
        return call.deny(_GROUP_DENIED)
    result_type = OffsetDeleteResponse.Topic
    return call.handle_authorized_parts(
        call.request.topics,
        lambda response: response.topics,
        lambda topic: call.may_on_topic(Operation.READ, topic.name),
        lambda topic: result_type(
            name=topic.name,
            partitions=[
                result_type.Partition(partition_index=p.partition_index, error_code=_TOPIC_DENIED)
                for p in topic.partitions
            ],
        ),
    )


# Share groups.


def describe_share_group_offsets(call: AuthorizedRequest[DescribeShareGroupOffsetsRequest]) -> Any:
    """Authorize a DescribeShareGroupOffsets request, which requires DESCRIBE on each group and topic."""
    result_type = DescribeShareGroupOffsetsResponse.Group
    hidden: list[dict[int, Any] | None] = []  # by position, because a request may name a group more than once

    def is_allowed(group: DescribeShareGroupOffsetsRequest.Group) -> bool:
        if not call.may(Operation.DESCRIBE, ResourceType.GROUP, group.group_id):
            return False
        hidden.append(None)
        if group.topics is not None:
            group.topics, hidden[-1] = split_authorized(
                group.topics,
                lambda topic: call.may_on_topic(Operation.DESCRIBE, topic.topic_name),
                lambda topic: result_type.Topic(
                    topic_name=topic.topic_name,
                    topic_id=bytes(16),
                    partitions=[
                        result_type.Topic.Partition(
                            partition_index=index,
                            start_offset=-1,
                            leader_epoch=0,
                            error_code=_TOPIC_DENIED,
                            error_message=_TOPIC_DENIED.text,
                        )
                        for index in topic.partitions
                    ],
                ),
            )
        return True

    def merge(response: DescribeShareGroupOffsetsResponse) -> DescribeShareGroupOffsetsResponse:
        allowed = [group for group in response.groups if group.error_code != _GROUP_DENIED]
        for group, denied in zip(allowed, hidden, strict=True):
            if group.error_code:
                continue
            if denied is None:
                group.topics = [topic for topic in group.topics if call.is_topic_visible(topic.topic_name)]
            else:
                group.topics = merge_in_order(group.topics, denied)
        return response

    reply = call.handle_authorized_parts(
        call.request.groups,
        lambda response: response.groups,
        is_allowed,
        lambda group: result_type(group_id=group.group_id, topics=[], error_code=_GROUP_DENIED),
    )
    return call.map_response(reply, merge)


def alter_share_group_offsets(call: AuthorizedRequest[AlterShareGroupOffsetsRequest]) -> Any:
    """Authorize an AlterShareGroupOffsets request, which requires READ on the group and on each topic."""
    if not call.may(Operation.READ, ResourceType.GROUP, call.request.group_id):
        return call.deny(_GROUP_DENIED, error_message=_GROUP_DENIED.text)
    result_type = AlterShareGroupOffsetsResponse.Topic
    return call.handle_authorized_parts(
        call.request.topics,
        lambda response: response.responses,
        lambda topic: call.may_on_topic(Operation.READ, topic.topic_name),
        lambda topic: result_type(
            topic_name=topic.topic_name,
            topic_id=bytes(16),
            partitions=[
                result_type.Partition(
                    partition_index=p.partition_index, error_code=_TOPIC_DENIED, error_message=_TOPIC_DENIED.text
                )
                for p in topic.partitions
            ],
        ),
    )


def delete_share_group_offsets(call: AuthorizedRequest[DeleteShareGroupOffsetsRequest]) -> Any:
    """Authorize a DeleteShareGroupOffsets request: it needs DELETE on the group and READ on each topic."""
    if not call.may(Operation.DELETE, ResourceType.GROUP, call.request.group_id):
        return call.deny(_GROUP_DENIED, error_message=_GROUP_DENIED.text)
    result_type = DeleteShareGroupOffsetsResponse.Topic
    return call.handle_authorized_parts(
        call.request.topics,
        lambda response: response.responses,
        lambda topic: call.may_on_topic(Operation.READ, topic.topic_name),
        lambda topic: result_type(
            topic_name=topic.topic_name,
            topic_id=bytes(16),
            error_code=_TOPIC_DENIED,
            error_message=_TOPIC_DENIED.text,
        ),
        always_handle=True,
    )
