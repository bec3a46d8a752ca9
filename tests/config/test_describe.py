"""Tests for the broker and topic config entries that DescribeConfigs returns."""

from __future__ import annotations

from blumfeld.config.describe import LISTED_ONLY_IF_SET, ConfigEntry, Synonym, describe_broker, describe_topic
from blumfeld.config.kafka_config import Config, Source, load
from blumfeld.config.options import BROKER_OPTIONS
from blumfeld.config.tables.replication import THROTTLE_RATES
from blumfeld.config.values import Type


def broker(config: Config, name: str) -> ConfigEntry:
    return next(entry for entry in describe_broker(config) if entry.name == name)


def topic(config: Config, overrides: dict[str, str], name: str) -> ConfigEntry:
    return next(entry for entry in describe_topic(config, overrides) if entry.name == name)


def test_broker_config_lists_synonyms_in_precedence_order() -> None:
    config = load(settings=["max.connections=100"]).with_dynamic({"max.connections": "50"}, {"max.connections": "20"})
    entry = broker(config, "max.connections")
    assert (entry.value, entry.source) == ("20", Source.DYNAMIC_BROKER)
    assert (entry.read_only, entry.sensitive, entry.type) == (False, False, Type.INT)
    assert entry.synonyms == (
        Synonym("max.connections", "20", Source.DYNAMIC_BROKER),
        Synonym("max.connections", "50", Source.DYNAMIC_DEFAULT_BROKER),
        Synonym("max.connections", "100", Source.STATIC_BROKER),
        Synonym("max.connections", "2147483647", Source.DEFAULT),
    )
    assert entry.documentation == BROKER_OPTIONS["max.connections"].text


def test_unset_config_is_described_as_default() -> None:
    entry = broker(Config(), "num.partitions")
    assert (entry.value, entry.source, entry.read_only) == ("1", Source.DEFAULT, True)
    unset = broker(Config(), "log.retention.ms")
    assert (unset.value, unset.source, unset.synonyms) == (None, Source.DEFAULT, ())


def test_all_broker_configs_are_described_in_name_order() -> None:
    names = [entry.name for entry in describe_broker(Config())]
    assert names == sorted(BROKER_OPTIONS.keys() - LISTED_ONLY_IF_SET)
    assert {option.name for option in THROTTLE_RATES} <= LISTED_ONLY_IF_SET <= BROKER_OPTIONS.keys()


def test_internal_broker_config_is_described_only_if_set() -> None:
    name = "group.streams.task.offset.interval.ms"
    assert name not in {entry.name for entry in describe_broker(Config())}
    assert broker(load(settings=[f"{name}=20000"]), name).value == "20000"


def test_topic_config_lists_its_override_and_the_broker_value() -> None:
    config = load(settings=["log.retention.hours=5"])
    entry = topic(config, {"retention.ms": "1000"}, "retention.ms")
    assert (entry.value, entry.source, entry.read_only) == ("1000", Source.DYNAMIC_TOPIC, False)
    assert entry.synonyms == (
        Synonym("retention.ms", "1000", Source.DYNAMIC_TOPIC),
        Synonym("log.retention.hours", "5", Source.STATIC_BROKER),
    ), "like Apache Kafka, omit the default of log.retention.hours"
    plain = topic(config, {}, "retention.ms")
    assert (plain.value, plain.source) == ("18000000", Source.STATIC_BROKER)


def test_configs_in_other_units_are_synonyms_of_a_set_config() -> None:
    config = load(settings=["log.retention.ms=7"])
    given = Synonym("log.retention.ms", "7", Source.STATIC_BROKER)
    hours = Synonym("log.retention.hours", "168", Source.DEFAULT)
    assert topic(config, {}, "retention.ms").synonyms == (given, hours)
    broker = {entry.name: entry.synonyms for entry in describe_broker(config)}
    assert broker["log.retention.ms"] == (given, hours)
    assert broker["log.retention.hours"] == (hours,)
    assert broker["log.retention.minutes"] == ()


def test_values_are_formatted_like_apache_kafka() -> None:
    overrides = {"cleanup.policy": "compact, delete", "min.cleanable.dirty.ratio": "1", "retention.ms": "later"}
    values = {entry.name: entry.value for entry in describe_topic(Config(), overrides)}
    assert values["cleanup.policy"] == "compact,delete"
    assert values["min.cleanable.dirty.ratio"] == "1.0"
    assert values["retention.ms"] == "later"  # An invalid value, perhaps from a newer node, is shown unchanged.
    assert (values["preallocate"], values["compression.type"]) == ("false", "producer")
    assert "internal.segment.bytes" not in values


def test_internal_config_is_described_once_set() -> None:
    assert topic(Config(), {"internal.segment.bytes": "500"}, "internal.segment.bytes").value == "500"
