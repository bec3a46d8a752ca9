"""Tests for DescribeProducers."""

from __future__ import annotations

from typing import Any

import pytest

from blumfeld.broker.api.describe_producers import describe_producers
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.describe_producers import DescribeProducersRequest, DescribeProducersResponse
from tests.cluster.fake_cluster import FakeCluster, context


@pytest.fixture
def world() -> FakeCluster:
    return FakeCluster(2)


def describe(world: FakeCluster, broker: int, *indexes: int, topic: str = "t") -> list[Any]:
    asked = DescribeProducersRequest.Topic(name=topic, partition_indexes=list(indexes))
    request = DescribeProducersRequest(topics=[asked])
    response = describe_producers(world[broker].broker, context(ApiKey.DESCRIBE_PRODUCERS, 0), request)
    return DescribeProducersResponse.decode(response.encode(0), 0).topics[0].partitions


def test_active_producers_are_listed(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    world[1].produce("a", "b", producer_id=42, producer_epoch=3, base_sequence=0)
    known, unknown = describe(world, 1, 0, 5)
    (producer,) = known.active_producers
    assert (producer.producer_id, producer.producer_epoch, producer.last_sequence) == (42, 3, 1)
    assert (producer.current_txn_start_offset, producer.coordinator_epoch) == (-1, -1)
    assert unknown.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def test_open_transaction_reports_its_start_offset(world: FakeCluster) -> None:
    world.create_topic([1])
    world[1].produce("before")
    for sequence in range(2):
        world[1].produce("a", producer_id=7, producer_epoch=0, base_sequence=sequence, transactional=True)
    (producer,) = describe(world, 1, 0)[0].active_producers
    assert (producer.producer_id, producer.current_txn_start_offset, producer.last_sequence) == (7, 1, 1)


def test_follower_reports_its_replicated_producer_state(world: FakeCluster) -> None:
    world.create_topic([1, 2])
    world.create_topic([1], name="elsewhere")
    world[1].produce("a", producer_id=42, producer_epoch=3, base_sequence=0)
    assert describe(world, 2, 0)[0].active_producers == []
    world[2].fetch(world[1], times=2)
    assert [producer.producer_id for producer in describe(world, 2, 0)[0].active_producers] == [42]
    assert describe(world, 2, 0, topic="elsewhere")[0].error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_unknown_and_invalid_topics_return_errors(world: FakeCluster) -> None:
    (unknown,), (invalid,) = describe(world, 1, 0, topic="none"), describe(world, 1, 0, topic="no topic")
    assert unknown.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert invalid.error_code == ErrorCode.INVALID_TOPIC_EXCEPTION
    assert "Topic name is invalid" in invalid.error_message
