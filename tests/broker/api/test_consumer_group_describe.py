"""Tests for ConsumerGroupDescribe."""

from __future__ import annotations

import pytest

from blumfeld.broker.api.describe_groups import ALL_OPERATIONS
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from blumfeld.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from tests.broker.api.consumer_groups import JOINING, brokers_with_groups
from tests.cluster.fake_cluster import TOPIC
from tests.coordinator.brokers import Brokers


@pytest.mark.parametrize("version", range(2))
async def test_stable_and_unknown_groups_are_described(version: int) -> None:
    async with brokers_with_groups() as brokers:
        joined = brokers.start(1, ConsumerGroupHeartbeatRequest(**JOINING), 1)
        request = ConsumerGroupDescribeRequest(group_ids=["g", "ghost", ""], include_authorized_operations=True)
        known, unknown, nameless = brokers.start(1, request, version).groups
        assert (known.group_state, known.assignor_name) == ("Stable", "uniform")
        assert known.group_epoch == known.assignment_epoch == joined.member_epoch
        assert known.authorized_operations == ALL_OPERATIONS
        (member,) = known.members
        assert (member.member_id, member.client_host, member.subscribed_topic_names) == ("ada", "/127.0.0.1", [TOPIC])
        assert member.assignment == member.target_assignment
        assert [(t.topic_name, t.partitions) for t in member.assignment.topic_partitions] == [(TOPIC, [0])]
        assert member.member_type == (1 if version else -1)
        assert (unknown.error_code, nameless.error_code) == (ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.INVALID_GROUP_ID)


async def test_classic_group_is_not_found() -> None:
    async with brokers_with_groups() as brokers:
        await brokers.joined("classic")
        (group,) = brokers.start(1, ConsumerGroupDescribeRequest(group_ids=["classic"]), 1).groups
        assert group.error_code == ErrorCode.GROUP_ID_NOT_FOUND
        assert group.error_message == "Group classic is not a consumer group."


async def test_request_is_unsupported_without_the_group_version_feature() -> None:
    async with Brokers() as brokers:
        (group,) = brokers.start(1, ConsumerGroupDescribeRequest(group_ids=["g"]), 1).groups
        assert group.error_code == ErrorCode.UNSUPPORTED_VERSION
