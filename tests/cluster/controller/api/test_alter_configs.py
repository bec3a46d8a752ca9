"""AlterConfigs and IncrementalAlterConfigs on the controller."""

from __future__ import annotations

import pytest

from blumfeld.cluster.controller.default_replication import TARGET_FACTOR
from blumfeld.cluster.metadata.configs import ConfigResource
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_configs import AlterConfigsRequest
from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsRequest
from blumfeld.protocol.messages.metadata_log import ConfigRecord
from tests.cluster.controller.harness import Controller
from tests.cluster.controller.requests import (
    APPEND,
    BROKER,
    BROKER_LOGGER,
    CLIENT_METRICS,
    DELETE,
    GROUP,
    SET,
    SUBTRACT,
    TOPIC,
    change,
)


@pytest.fixture
def controller() -> Controller:
    return Controller().with_brokers(1).with_topic("orders", 1, 1, configs={"retention.ms": "1000"})


def topic_configs(controller: Controller) -> dict[str, str]:
    return dict(controller.image.configs.of_topic("orders"))


def test_configs_are_set_and_deleted(controller: Controller) -> None:
    result = change(controller, TOPIC, "orders", ("retention.ms", DELETE, None), ("segment.bytes", SET, "2000000"))
    assert result == (ErrorCode.NONE, None)
    assert topic_configs(controller) == {"segment.bytes": "2000000"}


def test_append_and_subtract_start_from_the_default_value(controller: Controller) -> None:
    change(controller, TOPIC, "orders", ("cleanup.policy", APPEND, "compact"))
    assert topic_configs(controller)["cleanup.policy"] == "delete,compact"
    change(controller, TOPIC, "orders", ("cleanup.policy", APPEND, "compact"))
    change(controller, TOPIC, "orders", ("cleanup.policy", SUBTRACT, "delete"))
    assert topic_configs(controller)["cleanup.policy"] == "compact"


def test_unchanged_value_writes_a_record_for_brokers_but_not_topics(controller: Controller) -> None:
    change(controller, TOPIC, "orders", ("retention.ms", SET, "1000"))
    assert controller.written == []
    for _ in range(2):
        change(controller, BROKER, "1", ("log.cleaner.threads", SET, "2"))
        assert len(controller.written) == 1


def test_validate_only_changes_nothing(controller: Controller) -> None:
    assert change(controller, TOPIC, "orders", ("retention.ms", SET, "5"), validate_only=True)[0] is ErrorCode.NONE
    assert topic_configs(controller) == {"retention.ms": "1000"}


def test_cluster_defaults_and_per_broker_configs_are_separate(controller: Controller) -> None:
    change(controller, BROKER, "", ("log.cleaner.threads", SET, "2"))
    change(controller, BROKER, "1", ("log.cleaner.threads", SET, "3"))
    assert controller.image.configs.cluster_defaults == {"log.cleaner.threads": "2"}
    assert controller.image.configs.of_broker(1) == {"log.cleaner.threads": "3"}
    assert controller.image.configs.of(ConfigResource.broker(None)) == {"log.cleaner.threads": "2"}


def test_new_topic_inherits_dynamic_cluster_defaults(controller: Controller) -> None:
    change(controller, BROKER, "", ("log.retention.ms", SET, "77"))
    result = controller.create("new", 1, 1)
    described = {config.name: (config.value, config.config_source) for config in result.configs or []}
    assert described["retention.ms"] == ("77", 3)


def test_groups_and_metrics_subscriptions_have_configs(controller: Controller) -> None:
    assert change(controller, GROUP, "g", ("consumer.session.timeout.ms", SET, "50000"))[0] is ErrorCode.NONE
    assert change(controller, CLIENT_METRICS, "m", ("interval.ms", SET, "1000"))[0] is ErrorCode.NONE


REJECTED = {
    "no topic": (TOPIC, "nowhere", ("retention.ms", SET, "1"), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
    "topic name": (TOPIC, "a b", ("retention.ms", SET, "1"), ErrorCode.INVALID_TOPIC_EXCEPTION),
    "unknown config": (TOPIC, "orders", ("retention", SET, "1"), ErrorCode.INVALID_CONFIG),
    "bad value": (TOPIC, "orders", ("retention.ms", SET, "soon"), ErrorCode.INVALID_CONFIG),
    "no list": (TOPIC, "orders", ("retention.ms", APPEND, "1"), ErrorCode.INVALID_CONFIG),
    "empty in a list": (TOPIC, "orders", ("cleanup.policy", SET, "delete,"), ErrorCode.INVALID_CONFIG),
    "throttled": (TOPIC, "orders", ("leader.replication.throttled.replicas", SET, "x"), ErrorCode.INVALID_CONFIG),
    "too long": (BROKER, "1", ("ssl.keystore.key", SET, "x" * 32768), ErrorCode.INVALID_CONFIG),
    "operation": (TOPIC, "orders", ("retention.ms", 9, "1"), ErrorCode.INVALID_REQUEST),
    "no broker": (BROKER, "5", ("log.cleaner.threads", SET, "1"), ErrorCode.BROKER_ID_NOT_REGISTERED),
    "broker name": (BROKER, "one", ("log.cleaner.threads", SET, "1"), ErrorCode.INVALID_REQUEST),
    "negative broker": (BROKER, "-1", ("log.cleaner.threads", SET, "1"), ErrorCode.INVALID_REQUEST),
    "loggers": (BROKER_LOGGER, "1", ("root", SET, "INFO"), ErrorCode.INVALID_REQUEST),
    "type": (77, "x", ("a", SET, "1"), ErrorCode.UNSUPPORTED_VERSION),
    "all groups": (GROUP, "", ("consumer.session.timeout.ms", SET, "1"), ErrorCode.INVALID_REQUEST),
    "group config": (GROUP, "g", ("session.timeout", SET, "1"), ErrorCode.INVALID_CONFIG),
    "group number": (GROUP, "g", ("consumer.session.timeout.ms", SET, "long"), ErrorCode.INVALID_CONFIG),
    "group, too short": (GROUP, "g", ("consumer.session.timeout.ms", SET, "44999"), ErrorCode.INVALID_CONFIG),
    "group, too long": (GROUP, "g", ("consumer.session.timeout.ms", SET, "60001"), ErrorCode.INVALID_CONFIG),
    "group, too often": (GROUP, "g", ("consumer.heartbeat.interval.ms", SET, "4999"), ErrorCode.INVALID_CONFIG),
    "group, too seldom": (GROUP, "g", ("consumer.heartbeat.interval.ms", SET, "15001"), ErrorCode.INVALID_CONFIG),
    "group, warm-up": (GROUP, "g", ("streams.num.warmup.replicas", SET, "21"), ErrorCode.INVALID_CONFIG),
    "metrics config": (CLIENT_METRICS, "m", ("every", SET, "1"), ErrorCode.INVALID_REQUEST),
    "no subscription": (CLIENT_METRICS, "", ("interval.ms", SET, "1000"), ErrorCode.INVALID_REQUEST),
    "metrics number": (CLIENT_METRICS, "m", ("interval.ms", SET, "often"), ErrorCode.INVALID_CONFIG),
    "metrics, too often": (CLIENT_METRICS, "m", ("interval.ms", SET, "99"), ErrorCode.INVALID_REQUEST),
    "metrics, too seldom": (CLIENT_METRICS, "m", ("interval.ms", SET, "3600001"), ErrorCode.INVALID_REQUEST),
    "match without a pattern": (CLIENT_METRICS, "m", ("match", SET, "client_id"), ErrorCode.INVALID_CONFIG),
    "match of nothing": (CLIENT_METRICS, "m", ("match", SET, "client=a"), ErrorCode.INVALID_CONFIG),
    "match of no pattern": (CLIENT_METRICS, "m", ("match", SET, "client_id=("), ErrorCode.INVALID_CONFIG),
    "all topics": (TOPIC, "", ("retention.ms", SET, "1"), ErrorCode.INVALID_REQUEST),
}


@pytest.mark.parametrize(
    ("kind", "name", "value"),
    [
        (GROUP, "consumer.session.timeout.ms", "45000"),
        (GROUP, "consumer.session.timeout.ms", "60000"),
        (GROUP, "consumer.heartbeat.interval.ms", "5000"),
        (GROUP, "consumer.heartbeat.interval.ms", "15000"),
        (CLIENT_METRICS, "interval.ms", "100"),
        (CLIENT_METRICS, "interval.ms", "3600000"),
        (CLIENT_METRICS, "match", "client_id=a.*, client_software_name=b"),
    ],
)
def test_boundary_values_are_accepted(controller: Controller, kind: int, name: str, value: str) -> None:
    assert change(controller, kind, "x", (name, SET, value))[0] is ErrorCode.NONE


@pytest.mark.parametrize("case", REJECTED)
def test_invalid_changes_are_rejected(controller: Controller, case: str) -> None:
    kind, name, one, code = REJECTED[case]
    error, message = change(controller, kind, name, one)
    assert error is code
    assert message
    assert controller.written == []


def test_each_resource_must_appear_once(controller: Controller) -> None:
    resource = IncrementalAlterConfigsRequest.Resource(resource_type=TOPIC, resource_name="orders", configs=[])
    response = controller.send(IncrementalAlterConfigsRequest(resources=[resource, resource], validate_only=False))
    assert {(r.error_code, r.error_message) for r in response.responses} == {
        (ErrorCode.INVALID_REQUEST, "Each resource must appear at most once.")
    }


def test_legacy_alter_configs_replaces_all_configs(controller: Controller) -> None:
    response = controller.send(
        AlterConfigsRequest(
            resources=[
                AlterConfigsRequest.Resource(
                    resource_type=TOPIC,
                    resource_name="orders",
                    configs=[AlterConfigsRequest.Resource.Config(name="segment.bytes", value="2000000")],
                )
            ],
            validate_only=False,
        )
    )
    assert response.responses[0].error_code == ErrorCode.NONE
    assert topic_configs(controller) == {"segment.bytes": "2000000"}


def test_cordoned_log_dirs_requires_metadata_version_4_3() -> None:
    for level, error in ((25, ErrorCode.INVALID_CONFIG), (30, ErrorCode.NONE)):
        controller = Controller(levels={"metadata.version": level}).with_brokers(1)
        assert change(controller, BROKER, "1", ("cordoned.log.dirs", SET, "/data/a"))[0] is error


@pytest.mark.parametrize(
    ("operation", "value", "result"),
    [
        (SET, "/b, /a", "/b, /a"),
        (SET, "/b", "/b"),
        (SET, "", ""),
        (SUBTRACT, "/a", "/b"),
        (DELETE, None, None),
        (SET, "/a,/c", "/a,/b"),
        (SET, "*", "/a,/b"),
        (APPEND, "/c", "/a,/b"),
    ],
)
def test_only_a_broker_can_add_a_cordoned_directory(operation, value, result) -> None:
    controller = Controller(levels={"metadata.version": 30}).with_brokers(1)
    change(controller, BROKER, "1", ("cordoned.log.dirs", SET, "/a,/b"))
    controller.forwarded = False
    error, _ = change(controller, BROKER, "1", ("cordoned.log.dirs", operation, value))
    assert error is (ErrorCode.INVALID_CONFIG if result == "/a,/b" else ErrorCode.NONE)
    assert controller.image.configs.of_broker(1).get("cordoned.log.dirs") == result


@pytest.mark.parametrize(
    ("kind", "removed", "valid"),
    [
        (TOPIC, "message.format.version", "retention.ms"),
        (TOPIC, "message.timestamp.difference.max.ms", "retention.ms"),
        (TOPIC, "message.downconversion.enable", "retention.ms"),
        (GROUP, "no.longer.defined", "consumer.session.timeout.ms"),
        (CLIENT_METRICS, "no.longer.defined", "interval.ms"),
    ],
)
def test_stored_config_that_was_removed_is_ignored(controller: Controller, kind: int, removed: str, valid: str) -> None:
    resource = ConfigResource(kind, "orders")
    controller.append([ConfigRecord(resource_type=kind, resource_name="orders", name=removed, value="1")])
    assert change(controller, kind, "orders", (valid, SET, "50000")) == (ErrorCode.NONE, None)
    assert controller.image.configs.of(resource) == {removed: "1", valid: "50000"}

    error, _ = change(controller, kind, "orders", (removed, SET, "1"))
    assert error, "a request still cannot set it"
    change(controller, kind, "orders", (removed, DELETE, None))
    assert controller.image.configs.of(resource) == {valid: "50000"}


def test_several_list_members_are_appended_and_subtracted(controller: Controller) -> None:
    key = "leader.replication.throttled.replicas"
    for operation, value, expected in (
        (APPEND, "0:1,0:2", "0:1,0:2"),
        (APPEND, "0:2,1:1,1:2", "0:1,0:2,1:1,1:2"),
        (SUBTRACT, "9:9,0:1,1:2", "0:2,1:1"),
    ):
        change(controller, TOPIC, "orders", (key, operation, value))
        assert controller.image.configs.of_topic("orders")[key] == expected


@pytest.mark.parametrize(
    ("kind", "key", "value", "message"),
    [
        (TOPIC, "unknown", "1", "Unknown topic config name: unknown"),
        (TOPIC, TARGET_FACTOR, "1", "Unknown topic config name"),
        (TOPIC, "segment.ms", "soon", "Invalid value soon"),
        pytest.param(TOPIC, "segment.ms", "1" * 40_000, "maximum value size", id="too long"),
        (TOPIC, "cleanup.policy", "compact,shred", "Invalid value shred"),
        (TOPIC, "leader.replication.throttled.replicas", "0:1,x", "must be the literal"),
        (GROUP, "unknown", "1", "Unknown group config name: unknown"),
        (GROUP, "share.session.timeout.ms", "1", "share.session.timeout.ms must be greater than or equal"),
        (CLIENT_METRICS, "unknown", "1", "Unknown client metrics configuration: unknown"),
        (CLIENT_METRICS, "match", "client_id=a,unknown=b", "Illegal client matching pattern: unknown=b"),
    ],
)
def test_an_invalid_config_is_found_after_a_valid_one(controller: Controller, kind, key, value, message) -> None:
    valid = {TOPIC: "retention.ms", GROUP: "consumer.session.timeout.ms", CLIENT_METRICS: "interval.ms"}[kind]
    assert message in str(change(controller, kind, "orders", (valid, SET, "50000"), (key, SET, value))[1])
    assert controller.written == []


@pytest.mark.parametrize("kind", ["consumer", "share", "streams"])
def test_the_session_timeout_of_each_group_type_exceeds_its_heartbeat_interval(kind: str) -> None:
    controller = Controller({f"group.{kind}.min.session.timeout.ms": "5000"})
    _, message = change(controller, GROUP, "g", (f"{kind}.session.timeout.ms", SET, "5000"))
    assert message == f"{kind}.session.timeout.ms must be greater than {kind}.heartbeat.interval.ms"


def test_a_change_is_validated_against_all_stored_configs(controller: Controller) -> None:
    controller.with_topic("t", configs={"segment.ms": "5000", "min.compaction.lag.ms": "10"})
    assert change(controller, TOPIC, "t", ("max.compaction.lag.ms", SET, "9"))[0] is ErrorCode.INVALID_CONFIG
