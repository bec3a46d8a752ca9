"""Defaulted replication factors follow the brokers; explicit ones never change."""

from __future__ import annotations

from typing import Any

import pytest

from blumfeld.cluster.controller.default_replication import (
    TARGET_FACTOR,
    TARGET_MIN_ISR,
    ReplicationDefaults,
)
from blumfeld.cluster.controller.expansion import Expansion
from blumfeld.config.kafka_config import load
from blumfeld.config.topics import MIN_ISR
from blumfeld.coordinator.runtime.internal_topic import replication_of
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_configs import AlterConfigsRequest
from blumfeld.protocol.messages.alter_partition_reassignments import AlterPartitionReassignmentsRequest
from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsRequest
from tests.cluster.controller.harness import Controller
from tests.cluster.controller.requests import reassign

OFFSETS, TRANSACTIONS = "offsets.topic", "transaction.state.log"


def durable(*brokers: int, voters: tuple[int, ...] = (9,), is_broker: bool = False, **changes: Any) -> Controller:
    """Return a controller with the defaults of the durable profile."""
    replication = ReplicationDefaults(follows_brokers=True, is_broker=is_broker)
    return Controller({MIN_ISR: "2"}, voter_ids=voters, replication=replication).with_brokers(*brokers, **changes)


def create(controller: Controller, prefix: str, *settings: str) -> None:
    """Create the topic `t` as a coordinator creates its internal topic."""
    factor, configs = replication_of(load(profile="durable", settings=settings), controller.image.cluster, prefix)
    controller.with_topic("t", 1, factor, configs=configs)


def join(controller: Controller, *brokers: int, **changes: Any) -> None:
    """Add brokers, and let the new replicas catch up."""
    controller.with_brokers(*brokers, **changes).advance_time(0.1)
    if controller.partition("t").is_reassigning:
        assert controller.alter_isr("t", controller.partition("t").replicas).error_code == ErrorCode.NONE
    controller.advance_time(0.1)


def min_isr(controller: Controller) -> int:
    return controller.settings.configs.for_elections(controller.image, "t").min_in_sync


@pytest.mark.parametrize(("prefix", "final"), [(OFFSETS, {}), (TRANSACTIONS, {MIN_ISR: "2"})])
def test_an_internal_topic_expands_to_three_replicas(prefix: str, final: dict[str, str]) -> None:
    controller = durable(1)
    create(controller, prefix)
    join(controller, 2)
    assert (controller.partition("t").replicas, min_isr(controller)) == ((1, 2), 1)
    controller.with_brokers(3).advance_time(0.1)
    assert (controller.partition("t").adding_replicas, min_isr(controller)) == ((3,), 1)
    join(controller, 4)
    assert (controller.partition("t").replicas, min_isr(controller)) == ((1, 2, 3), 2)
    assert controller.image.configs.of_topic("t") == final


def test_an_explicit_factor_is_not_expanded() -> None:
    controller = durable(1)
    create(controller, OFFSETS, "offsets.topic.replication.factor=1")
    join(controller, 2, 3)
    assert controller.partition("t").replicas == (1,)


def test_a_fenced_broker_gets_its_replica_when_it_is_unfenced() -> None:
    controller = durable(1)
    create(controller, OFFSETS)
    controller.register(2)
    join(controller)
    assert controller.partition("t").replicas == (1,)
    controller.unfence(2)
    join(controller)
    assert controller.partition("t").replicas == (1, 2)


def test_new_replicas_prefer_unused_racks() -> None:
    racks = {1: "a", 2: "a", 3: "b", 4: "c"}
    controller = durable(1, racks=racks)
    create(controller, OFFSETS)
    join(controller, 2, 3, 4, racks=racks)
    assert controller.partition("t").replicas == (1, 3, 4)


def test_a_reassignment_to_another_factor_ends_the_expansion() -> None:
    controller = durable(1)
    create(controller, OFFSETS)
    join(controller, 2)
    assert reassign(controller, [2, 1], name="t")[0] == ErrorCode.NONE
    assert TARGET_FACTOR in controller.image.configs.of_topic("t")
    assert reassign(controller, [1], name="t")[0] == ErrorCode.NONE
    join(controller, 3)
    assert controller.partition("t").replicas == (1,)


def test_an_explicit_min_isr_is_kept() -> None:
    controller = durable(1)
    create(controller, TRANSACTIONS)
    resource = IncrementalAlterConfigsRequest.Resource
    change = resource(
        resource_type=2, resource_name="t", configs=[resource.Config(name=MIN_ISR, config_operation=0, value="1")]
    )
    assert controller.send(IncrementalAlterConfigsRequest(resources=[change])).responses[0].error_code == 0
    assert TARGET_MIN_ISR not in controller.image.configs.of_topic("t")
    join(controller, 2, 3)
    assert (len(controller.partition("t").replicas), min_isr(controller)) == (3, 1)


@pytest.mark.parametrize(("brokers", "factor"), [(1, 1), (2, 2), (3, 3), (5, 3)])
def test_a_new_topic_follows_brokers_and_not_voters(brokers: int, factor: int) -> None:
    controller = durable(*range(1, brokers + 1), voters=(7, 8, 9))
    assert controller.create("t").replication_factor == factor
    assert controller.image.configs.of_topic("t") == {}


def test_a_broker_that_is_down_still_counts() -> None:
    controller = durable(1, 2, 3)
    controller.fence(3)
    assert controller.create("user").replication_factor == 3
    create(controller, TRANSACTIONS)
    assert (len(controller.partition("t").replicas), min_isr(controller)) == (3, 2)


def test_a_topic_created_before_all_combined_nodes_registered_is_completed() -> None:
    controller = durable(8, 9, voters=(7, 8, 9), is_broker=True).with_topic("t").with_topic("explicit", 1, 2)
    join(controller, 7)
    assert sorted(controller.partition("t").replicas) == [7, 8, 9]
    assert len(controller.partition("explicit").replicas) == 2


def test_an_explicit_default_factor_does_not_follow_brokers() -> None:
    assert ReplicationDefaults.from_config(load(profile="durable")).follows_brokers
    assert not ReplicationDefaults.from_config(load(settings=["default.replication.factor=1"])).follows_brokers


@pytest.mark.parametrize(("name", "error"), [("segment.ms", ErrorCode.NONE), (TARGET_FACTOR, ErrorCode.INVALID_CONFIG)])
def test_alter_configs_neither_removes_nor_sets_the_targets(name: str, error: ErrorCode) -> None:
    controller = durable(1)
    create(controller, OFFSETS)
    resource = AlterConfigsRequest.Resource
    change = resource(resource_type=2, resource_name="t", configs=[resource.Config(name=name, value="2")])
    assert controller.send(AlterConfigsRequest(resources=[change])).responses[0].error_code == error
    join(controller, 2, 3)
    assert controller.partition("t").replicas == (1, 2, 3)


def expanding(controller: Controller, name: str, factor: int, assignments: list[list[int]]) -> None:
    """Create a topic that is below its target replication factor."""
    controller.with_topic(name, assignments=assignments, configs={TARGET_FACTOR: str(factor)})


def replicas(controller: Controller, name: str) -> list[tuple[int, ...]]:
    return [partition.replicas for partition in controller.image.topics.get(name).partitions.values()]


def test_one_step_gives_new_replicas_to_the_least_used_brokers_of_each_topic() -> None:
    controller = durable(1, 2, 3)
    expanding(controller, "a", 2, [[1], [2]])
    expanding(controller, "b", 2, [[1]] * 4)
    controller.apply(Expansion().expand(controller.turn()))
    assert replicas(controller, "a") == [(1, 3), (2, 1)]
    assert replicas(controller, "b") == [(1, 2), (1, 3), (1, 2), (1, 3)]


@pytest.mark.parametrize(("offline", "online"), [(0, 1), (1, 0)])
def test_an_offline_partition_expands_later_than_the_others(offline: int, online: int) -> None:
    controller = durable(0, 1, 2)
    expanding(controller, "t", 2, [[0], [1]])
    controller.fence(offline)
    controller.advance_time(0.1)
    assert controller.alter_isr("t", [online, 2], online).error_code == ErrorCode.NONE
    controller.advance_time(0.1)
    assert replicas(controller, "t")[offline] == (offline,)
    controller.unfence(offline)
    controller.advance_time(0.1)
    assert replicas(controller, "t")[offline] == (offline, online)


def test_one_request_ends_the_expansion_of_several_topics() -> None:
    controller, kind = durable(1, 2), AlterPartitionReassignmentsRequest.Topic
    for name in "abc":
        expanding(controller, name, 3, [[1, 2]])
    topics = [kind(name=name, partitions=[kind.Partition(partition_index=0, replicas=[1])]) for name in "ac"]
    controller.send(AlterPartitionReassignmentsRequest(topics=topics))
    assert [name for name in "abc" if TARGET_FACTOR in controller.image.configs.of_topic(name)] == ["b"]


@pytest.mark.parametrize(("before", "after"), [([1], (1, 2, 4)), ([1, 3], (1, 3, 4))])
def test_one_step_adds_all_missing_replicas_in_unused_racks(before: list[int], after: tuple[int, ...]) -> None:
    controller = durable(1, 2, 3, 4, racks={1: "a", 2: "b", 3: "b", 4: "c"})
    expanding(controller, "t", 3, [before])
    controller.advance_time(0.1)
    assert controller.partition("t").replicas == after


@pytest.mark.parametrize(("voters", "target"), [(1, None), (2, "2"), (5, "3")])
def test_the_target_is_the_number_of_combined_nodes_up_to_three(voters: int, target: str | None) -> None:
    assert ReplicationDefaults(follows_brokers=True, is_broker=True).targets(1, voters).get(TARGET_FACTOR) == target
