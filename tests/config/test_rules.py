"""Tests for the validation rules that span several properties, which match Apache Kafka's."""

from __future__ import annotations

import pytest

from blumfeld.config.kafka_config import Config, Layer, load
from blumfeld.config.options import BROKER_OPTIONS
from blumfeld.config.profiles import PROFILES
from blumfeld.config.rules import check_rules, config_warnings, rule_violations
from blumfeld.config.values import ConfigError
from tests.config.samples import ACCEPTED, NODE, REJECTED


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
