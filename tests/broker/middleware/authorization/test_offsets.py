"""Tests for the authorization of offset requests."""

from __future__ import annotations

from typing import Any

import pytest

from blumfeld.broker.middleware.authorization.authorized_request import AuthorizedRequest
from blumfeld.broker.middleware.authorization.offsets import describe_share_group_offsets
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_share_group_offsets import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse,
)
from blumfeld.security.acls import AclBinding
from blumfeld.security.authorizer import AclIndex, Permissions
from blumfeld.security.principal import Principal

Group = DescribeShareGroupOffsetsRequest.Group
Result = DescribeShareGroupOffsetsResponse.Group


def handler(broker: Any, context: Any, request: DescribeShareGroupOffsetsRequest) -> Any:
    def describe(group: Group) -> Result:
        if group.group_id == "moved":
            return Result(group_id=group.group_id, topics=[], error_code=ErrorCode.NOT_COORDINATOR)
        names = ["public", "private"] if group.topics is None else [topic.topic_name for topic in group.topics]
        topics = [Result.Topic(topic_name=name, topic_id=bytes(16), partitions=[]) for name in names]
        return Result(group_id=group.group_id, topics=topics, error_code=ErrorCode.NONE)

    return DescribeShareGroupOffsetsResponse(groups=[describe(group) for group in request.groups])


@pytest.mark.parametrize("step", [1, -1])
def test_each_entry_of_a_repeated_share_group_is_filtered_separately(step: int) -> None:
    acls: list[Any] = [
        AclBinding.from_display_fields(["User:alice", "allow", "describe", kind, name, "literal", "*"])
        for kind, name in (("group", "workers"), ("group", "moved"), ("topic", "public"))
    ]
    permissions = Permissions(AclIndex(acls), Principal("User", "alice"), "127.0.0.1", lambda _: None)
    groups = [
        Group(group_id="workers", topics=None),
        Group(group_id="moved", topics=None),
        Group(group_id="other", topics=None),
        Group(group_id="workers", topics=[Group.Topic(topic_name="denied", partitions=[0])]),
    ]
    request = DescribeShareGroupOffsetsRequest(groups=groups[::step])

    response = describe_share_group_offsets(AuthorizedRequest(permissions, None, None, request, handler))

    all_topics, moved, other, named = response.groups[::step]
    assert [topic.topic_name for topic in all_topics.topics] == ["public"]
    assert moved.error_code == ErrorCode.NOT_COORDINATOR
    assert other.error_code == ErrorCode.GROUP_AUTHORIZATION_FAILED
    assert [(topic.topic_name, topic.partitions[0].error_code) for topic in named.topics] == [
        ("denied", ErrorCode.TOPIC_AUTHORIZATION_FAILED)
    ]
