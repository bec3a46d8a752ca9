"""The cluster-wide min.insync.replicas of a cluster that starts with one broker."""

from __future__ import annotations

import pytest

from blumfeld.cluster.controller.activation import activation_records, feature_records
from blumfeld.cluster.controller.settings import ControllerSettings
from blumfeld.cluster.metadata.features import default_levels
from blumfeld.cluster.metadata.image import MetadataImage
from blumfeld.config.kafka_config import load
from blumfeld.config.topics import MIN_ISR
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_configs import AlterConfigsRequest
from tests.cluster.controller.harness import AT_KAFKA_4_0, CLUSTER_ID, Controller
from tests.cluster.controller.requests import BROKER, SET, TOPIC, UPGRADE, change, update

COMBINED = "process.roles=broker,controller"
with_and_without_elr = pytest.mark.parametrize("levels", [default_levels(), AT_KAFKA_4_0], ids=["elr", "no-elr"])


def new_cluster(levels, *settings: str, voters=(9,), brokers=1, is_of_older_release=False) -> Controller:
    """Return the controller of a new cluster that has the durable profile and one registered broker."""
    config = load(profile="durable", brokers=brokers, settings=settings)
    controller = Controller()
    own = ControllerSettings.from_config(config, node_id=9, cluster_id=CLUSTER_ID)._replace(voter_ids=frozenset(voters))
    controller.settings, controller.image = own, MetadataImage()
    controller.append(
        activation_records(
            controller.image,
            in_transaction=False,
            first=feature_records(levels),
            min_in_sync=own.configs.static_min_in_sync,
            defers_min_isr=own.defers_min_isr and not is_of_older_release,
        )
    )
    return controller.with_brokers(1)


def min_isr(controller: Controller) -> int:
    return controller.settings.configs.for_elections(controller.image, "t").min_in_sync


@with_and_without_elr
@pytest.mark.parametrize(("roles", "voters"), [(COMBINED, (9,)), ("process.roles=controller", (7, 8, 9))])
def test_the_default_is_one_until_a_second_broker_joins(levels, roles: str, voters) -> None:
    controller = new_cluster(levels, roles, voters=voters)
    assert min_isr(controller) == 1
    assert min_isr(controller.with_brokers(2)) == 2
    assert controller.image.configs.cluster_defaults.keys() <= {MIN_ISR}


@with_and_without_elr
def test_a_cluster_of_several_brokers_starts_at_two(levels) -> None:
    assert min_isr(new_cluster(levels, COMBINED, voters=(7, 8, 9))) == 2
    assert min_isr(new_cluster(levels, brokers=2)) == 2


@with_and_without_elr
@pytest.mark.parametrize("value", [1, 2, 3])
def test_an_explicit_static_value_stays(levels, value: int) -> None:
    controller = new_cluster(levels, f"{MIN_ISR}={value}")
    assert (min_isr(controller), min_isr(controller.with_brokers(2))) == (value, value)


@with_and_without_elr
@pytest.mark.parametrize("value", [1, 3])
def test_an_explicit_dynamic_value_stays(levels, value: int) -> None:
    controller = new_cluster(levels)
    assert change(controller, BROKER, "", (MIN_ISR, SET, str(value)))[0] is ErrorCode.NONE
    assert controller.with_brokers(2).image.configs.cluster_defaults == {MIN_ISR: str(value)}


@with_and_without_elr
def test_the_value_of_an_existing_cluster_stays(levels) -> None:
    controller = new_cluster(levels, is_of_older_release=True)
    assert activation_records(controller.image, in_transaction=False, min_in_sync=2, defers_min_isr=True) == []
    assert min_isr(controller) == 2


@with_and_without_elr
@pytest.mark.parametrize(("value", "expected"), [("1", 2), ("3", 3)])
def test_a_full_alter_configs_that_repeats_the_default_does_not_keep_it(levels, value: str, expected: int) -> None:
    controller, resource = new_cluster(levels), AlterConfigsRequest.Resource
    configs = [resource.Config(name=MIN_ISR, value=value), resource.Config(name="log.retention.ms", value="1000")]
    request = AlterConfigsRequest(resources=[resource(resource_type=BROKER, resource_name="", configs=configs)])
    assert controller.send(request).responses[0].error_code == ErrorCode.NONE
    assert min_isr(controller) == int(value)
    assert min_isr(controller.with_brokers(2)) == expected


def test_enabling_elr_removes_the_value_of_every_broker_but_of_no_topic() -> None:
    controller = Controller().with_brokers(1, 2).with_topic("t", configs={MIN_ISR: "2"})
    for broker in "12":
        assert change(controller, BROKER, broker, (MIN_ISR, SET, "3"))[0] is ErrorCode.NONE
    update(controller, ("eligible.leader.replicas.version", 1, UPGRADE))
    values = {resource.name: configs[MIN_ISR] for resource, configs in controller.image.configs.resources.items()}
    assert values == {"t": "2", "": "1"}


@pytest.mark.parametrize(("changed", "keeps_elr"), [(["a", "c"], {"b"}), (["a", ""], set())])
def test_a_new_value_clears_the_elr_of_every_affected_partition(changed: list[str], keeps_elr: set[str]) -> None:
    controller, kind = new_cluster(default_levels()).with_brokers(2), AlterConfigsRequest.Resource
    for name in "abc":
        controller.with_topic(name, assignments=[[2, 1]] * 2)
    controller.fence(2)
    configs = [kind.Config(name=MIN_ISR, value="1")]
    resources = [kind(resource_type=TOPIC if name else BROKER, resource_name=name, configs=configs) for name in changed]
    controller.send(AlterConfigsRequest(resources=resources))
    assert {name for name in "abc" for index in range(2) if controller.partition(name, index).elr} == keeps_elr
