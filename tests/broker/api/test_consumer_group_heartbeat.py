"""Tests for ConsumerGroupHeartbeat."""

from __future__ import annotations

from typing import Any

import pytest

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from blumfeld.protocol.messages.metadata_log import ConfigRecord, FeatureLevelRecord
from tests.broker.api.consumer_groups import JOINING, brokers_with_groups
from tests.coordinator.brokers import Brokers


@pytest.mark.parametrize("version", range(2))
async def test_member_joins_heartbeats_and_leaves(version: int) -> None:
    async with brokers_with_groups() as brokers:
        joined = brokers.start(1, ConsumerGroupHeartbeatRequest(**JOINING), version)
        assert (joined.error_code, joined.member_id, joined.heartbeat_interval_ms) == (ErrorCode.NONE, "ada", 5_000)
        assert [topic.partitions for topic in joined.assignment.topic_partitions] == [[0]]
        beat = ConsumerGroupHeartbeatRequest(group_id="g", member_id="ada", member_epoch=joined.member_epoch)
        again = brokers.start(1, beat, version)
        assert (again.error_code, again.member_epoch, again.assignment) == (0, joined.member_epoch, None)
        beat.member_epoch = -1
        assert brokers.start(1, beat, version).member_epoch == -1
        beat.member_epoch = joined.member_epoch
        assert brokers.start(1, beat, version).error_code == ErrorCode.UNKNOWN_MEMBER_ID


async def test_coordinator_generates_member_ids_only_in_version_0() -> None:
    async with brokers_with_groups() as brokers:
        request = ConsumerGroupHeartbeatRequest(**{**JOINING, "member_id": ""})
        assert len(brokers.start(1, request, 0).member_id) == 22
        assert brokers.start(1, request, 1).error_code == ErrorCode.INVALID_REQUEST


@pytest.mark.parametrize(
    ("changed", "error"),
    [
        ({"group_id": " "}, ErrorCode.INVALID_REQUEST),
        ({"instance_id": ""}, ErrorCode.INVALID_REQUEST),
        ({"rack_id": ""}, ErrorCode.INVALID_REQUEST),
        ({"rebalance_timeout_ms": -1}, ErrorCode.INVALID_REQUEST),
        ({"topic_partitions": None}, ErrorCode.INVALID_REQUEST),
        ({"subscribed_topic_names": None}, ErrorCode.INVALID_REQUEST),
        ({"member_epoch": -2}, ErrorCode.INVALID_REQUEST),
        ({"member_epoch": -3}, ErrorCode.INVALID_REQUEST),
        ({"server_assignor": "mine"}, ErrorCode.UNSUPPORTED_ASSIGNOR),
        ({"subscribed_topic_regex": "("}, ErrorCode.INVALID_REGULAR_EXPRESSION),
        ({"member_epoch": 1}, ErrorCode.GROUP_ID_NOT_FOUND),
    ],
)
async def test_invalid_heartbeat_is_rejected_with_a_message(changed: dict[str, Any], error: ErrorCode) -> None:
    async with brokers_with_groups() as brokers:
        response = brokers.start(1, ConsumerGroupHeartbeatRequest(**{**JOINING, **changed}), 1)
        assert response.error_code == error
        assert response.error_message


async def test_request_is_unsupported_if_the_feature_or_protocol_is_disabled() -> None:
    async with Brokers() as brokers:
        response = brokers.start(1, ConsumerGroupHeartbeatRequest(**JOINING), 1)
        assert response.error_code == ErrorCode.UNSUPPORTED_VERSION
    async with brokers_with_groups(group_coordinator_rebalance_protocols="classic") as brokers:
        response = brokers.start(1, ConsumerGroupHeartbeatRequest(**JOINING), 1)
        assert response.error_code == ErrorCode.UNSUPPORTED_VERSION


async def test_group_config_overrides_the_heartbeat_interval() -> None:
    async with brokers_with_groups() as brokers:
        name = "consumer.heartbeat.interval.ms"
        brokers.world.commit(ConfigRecord(resource_type=32, resource_name="g", name=name, value="7000"))
        assert brokers.start(1, ConsumerGroupHeartbeatRequest(**JOINING), 1).heartbeat_interval_ms == 7_000
        other = ConsumerGroupHeartbeatRequest(**{**JOINING, "group_id": "h"})
        assert brokers.start(1, other, 1).heartbeat_interval_ms == 5_000


async def test_wrong_broker_returns_not_coordinator() -> None:
    async with Brokers(2) as brokers:
        brokers.world.commit(FeatureLevelRecord(name="group.version", feature_level=1))
        response = brokers.start(2, ConsumerGroupHeartbeatRequest(**JOINING), 1)
        assert response.error_code == ErrorCode.NOT_COORDINATOR
