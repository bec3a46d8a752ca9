"""Tests for topic configs, topic names and the topics created at startup."""

from __future__ import annotations

import pytest

from blumfeld.config.kafka_config import Config, load
from blumfeld.config.options import TOPIC_OPTIONS
from blumfeld.config.topics import NewTopic, parse_create_topics, topic_config, topic_name_error
from blumfeld.config.values import ConfigError


def test_topic_inherits_broker_values_unless_overridden() -> None:
    config = load(settings=["message.max.bytes=2000", "log.cleanup.policy=compact"])
    values = topic_config(config, {"max.message.bytes": "3000"})
    assert (values["max.message.bytes"], values["cleanup.policy"]) == (3_000, ["compact"])
    assert topic_config(config)["max.message.bytes"] == 2_000
    assert set(values) == set(TOPIC_OPTIONS)


@pytest.mark.parametrize(
    ("settings", "retention_ms"),
    [
        ([], 604_800_000),
        (["log.retention.hours=2"], 7_200_000),
        (["log.retention.hours=2", "log.retention.minutes=3"], 180_000),
        (["log.retention.hours=2", "log.retention.minutes=3", "log.retention.ms=4"], 4),
        (["log.retention.hours=-1"], -1),
    ],
)
def test_finest_retention_unit_takes_precedence(settings: list[str], retention_ms: int) -> None:
    assert topic_config(load(settings=settings))["retention.ms"] == retention_ms


def test_flush_ms_falls_back_to_the_scheduler_interval() -> None:
    assert topic_config(Config())["flush.ms"] == (1 << 63) - 1
    assert topic_config(load(settings=["log.flush.scheduler.interval.ms=50"]))["flush.ms"] == 50
    both = ["log.flush.scheduler.interval.ms=50", "log.flush.interval.ms=9"]
    assert topic_config(load(settings=both))["flush.ms"] == 9


def test_internal_segment_bytes_may_be_below_the_minimum() -> None:
    assert topic_config(Config(), {"internal.segment.bytes": "500"})["segment.bytes"] == 500
    assert topic_config(Config(), {"segment.bytes": "500"})["segment.bytes"] == 1 << 30


def test_invalid_overrides_are_ignored() -> None:
    config = Config()
    for wrong in ({"retention.ms": "soon"}, {"nonsense": "1"}, {"segment.bytes": "500"}):
        assert topic_config(config, wrong) == topic_config(config)


def test_startup_topics_are_parsed() -> None:
    environment = {"KAFKA_CREATE_TOPICS": "orders:3:1, users:1:1:compact,plain,log:2::compact+delete"}
    assert parse_create_topics(load(environment=environment)) == [
        NewTopic("orders", 3, 1, {}),
        NewTopic("users", 1, 1, {"cleanup.policy": "compact"}),
        NewTopic("plain", -1, -1, {}),
        NewTopic("log", 2, -1, {"cleanup.policy": "compact,delete"}),
    ]
    assert parse_create_topics(Config()) == []


@pytest.mark.parametrize("item", ["a:x", "a:0", "a:1:1:compact:5", ":1", "a b:1", "a:1:1:shred", "a:-1"])
def test_malformed_startup_topics_are_rejected(item: str) -> None:
    with pytest.raises(ConfigError, match="environment"):
        parse_create_topics(load(environment={"KAFKA_CREATE_TOPICS": item}))


@pytest.mark.parametrize(
    ("name", "wrong"),
    [
        ("orders", None),
        ("a.b_c-D9", None),
        ("x" * 249, None),
        ("", "empty"),
        (".", "'.' is not allowed"),
        ("..", "not allowed"),
        ("x" * 250, "longer than the max allowed length 249"),
        ("a/b", "other than ASCII alphanumerics"),
        ("é", "other than ASCII alphanumerics"),
    ],
)
def test_topic_names_are_validated(name: str, wrong: str | None) -> None:
    error = topic_name_error(name)
    assert error is None if wrong is None else error is not None and wrong in error
