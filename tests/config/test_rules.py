"""Tests for the validation rules that span several properties, which match Apache Kafka's."""

from __future__ import annotations

import pytest

from blumfeld.config.kafka_config import Config, Layer, load
from blumfeld.config.options import BROKER_OPTIONS
from blumfeld.config.profiles import PROFILES
from blumfeld.config.rules import check_rules, config_warnings, rule_violations
from blumfeld.config.values import ConfigError

REJECTED: list[tuple[dict[str, str], str]] = [
    ({"log.retention.hours": "0"}, r"log\.retention\.hours: '0' .*at least 1, or -1"),
    ({"log.retention.minutes": "0", "log.retention.hours": "5"}, r"log\.retention\.minutes: '0'"),
    ({"log.retention.ms": "0"}, r"log\.retention\.ms: '0'"),
    (
        {"replica.lag.time.max.ms": "100"},
        r"replica\.lag\.time\.max\.ms: '100' .*at least replica\.fetch\.wait\.max\.ms",
    ),
    ({"replica.fetch.wait.max.ms": "30001"}, r"replica\.fetch\.wait\.max\.ms: '30001' .*at most replica\.socket"),
    ({"log.cleaner.dedupe.buffer.size": "1048576"}, r"more than 1048576 bytes per cleaner thread .* is 1"),
    ({"log.cleaner.threads": "200"}, r"log\.cleaner\.dedupe\.buffer\.size"),
    ({"log.cleaner.threads": "0"}, r"log\.cleaner\.threads: '0'"),
    ({"queued.max.request.bytes": "1000"}, r"at least socket\.request\.max\.bytes \(104857600\)"),
    ({"max.connections.per.ip": "0"}, r"at least 1 unless max\.connections\.per\.ip\.overrides"),
    ({"connections.max.idle.ms": "100"}, r"more than connection\.failed\.authentication\.delay\.ms \(100\)"),
    ({"cordoned.log.dirs": "/nowhere"}, r"of the directories in log\.dirs: /tmp/kafka-logs"),
    ({"cordoned.log.dirs": "*,/tmp/kafka-logs"}, r"either \* or a list"),
    ({"group.coordinator.rebalance.protocols": "consumer"}, "a list that includes classic"),
    ({"group.consumer.session.timeout.ms": "30000"}, r"at least group\.consumer\.min\.session\.timeout\.ms \(45000\)"),
    ({"group.consumer.heartbeat.interval.ms": "15001"}, r"at most group\.consumer\.max\.heartbeat\.interval\.ms"),
    (
        {"group.consumer.heartbeat.interval.ms": "45000", "group.consumer.max.heartbeat.interval.ms": "45000"},
        r"less than group\.consumer\.session\.timeout\.ms",
    ),
    ({"group.consumer.assignment.interval.ms": "15001"}, r"group\.consumer\.max\.assignment\.interval\.ms"),
    ({"log.cleaner.max.compaction.lag.ms": "5", "log.cleaner.min.compaction.lag.ms": "6"}, "compaction"),
    ({"broker.id": "2"}, r"broker\.id: '2' .*the same as node\.id \(1\)"),
    ({"early.start.listeners": "OTHER"}, "of the names in listeners: CONTROLLER, PLAINTEXT"),
]
"""Invalid combinations of broker properties, each with a pattern for the expected error."""

ACCEPTED: list[dict[str, str]] = [
    {"log.retention.ms": "-1", "log.retention.hours": "0"},
    {"log.retention.hours": "-5"},
    {"log.retention.ms": "1"},
    {"replica.lag.time.max.ms": "100", "replica.fetch.wait.max.ms": "100"},
    {"log.cleaner.dedupe.buffer.size": "1048577"},
    {"queued.max.request.bytes": "0"},
    {"queued.max.request.bytes": "104857600"},
    {"max.connections.per.ip": "0", "max.connections.per.ip.overrides": "127.0.0.1:5"},
    {"connections.max.idle.ms": "-1"},
    {"connections.max.idle.ms": "101"},
    {"cordoned.log.dirs": "*"},
    {"log.dirs": "/a,/b", "cordoned.log.dirs": "/b"},
    {"group.consumer.session.timeout.ms": "30000", "group.consumer.min.session.timeout.ms": "30000"},
    {"broker.heartbeat.interval.ms": "9000"},
    {"broker.id": "1"},
    {"early.start.listeners": "PLAINTEXT"},
]

NODE = {
    "node.id": "1",
    "process.roles": "broker,controller",
    "listeners": "PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093",
    "controller.listener.names": "CONTROLLER",
    "controller.quorum.voters": "1@127.0.0.1:9093",
}
"""The properties that Apache Kafka requires on every node."""


@pytest.mark.parametrize(("properties", "complaint"), REJECTED, ids=lambda part: str(part)[:60])
def test_rule_violation_names_the_offending_property(properties: dict[str, str], complaint: str) -> None:
    with pytest.raises(ConfigError, match=complaint):
        check_rules(Config([Layer("test", {**NODE, **properties})]))


@pytest.mark.parametrize("properties", ACCEPTED, ids=str)
def test_valid_combinations_are_accepted(properties: dict[str, str]) -> None:
    check_rules(Config([Layer("test", {**NODE, **properties})]))


@pytest.mark.parametrize("profile", PROFILES)
@pytest.mark.parametrize("brokers", [1, 3])
def test_every_profile_satisfies_the_rules(profile: str, brokers: int) -> None:
    config = load(profile=profile, brokers=brokers)
    check_rules(config)
    assert not list(config_warnings(config))


def test_conflict_is_reported_for_the_higher_precedence_source() -> None:
    weak, strong = Layer("server.properties", {"replica.fetch.wait.max.ms": "400"}), {"replica.lag.time.max.ms": "300"}
    [error] = rule_violations(Config([weak, Layer("--set", strong)]))
    assert (error.name, error.source) == ("replica.lag.time.max.ms", "--set")
    [error] = rule_violations(Config([Layer("server.properties", strong), Layer("--set", weak.properties)]))
    assert (error.name, error.source) == ("replica.fetch.wait.max.ms", "--set")


def test_stored_dynamic_configs_that_break_a_rule_are_ignored_with_a_warning() -> None:
    config = Config().with_dynamic({"log.retention.ms": "0", "num.io.threads": "3"}, {"log.roll.ms": "0"})
    assert (config["log.retention.ms"], config["num.io.threads"], config["log.roll.ms"]) == (None, 3, None)
    assert ["log.retention.ms" in warning or "log.roll.ms" in warning for warning in config.warnings] == [True, True]


def test_long_heartbeat_interval_causes_a_warning() -> None:
    [sentence] = config_warnings(Config([Layer("test", {"broker.heartbeat.interval.ms": "5000"})]))
    assert "at most half of broker.session.timeout.ms (9000)" in sentence


def test_rejected_cases_use_only_known_properties() -> None:
    assert {name for properties, _ in REJECTED for name in properties} <= set(BROKER_OPTIONS)
