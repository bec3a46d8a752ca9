"""Tests that Blumfeld accepts and rejects the same configurations as Apache Kafka."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

import pytest

from blumfeld.broker.network.connection_limits import ConnectionLimits
from blumfeld.cluster.controller.config_rules import ConfigRules
from blumfeld.cluster.metadata.configs import ConfigResource, ConfigResourceType
from blumfeld.cluster.metadata.image import MetadataImage
from blumfeld.config.kafka_config import Config, Layer
from blumfeld.config.listeners import check_roles, parse_bootstrap, parse_listeners
from blumfeld.config.options import BROKER_OPTIONS, TOPIC_OPTIONS
from blumfeld.config.rules import check_rules
from blumfeld.config.values import ConfigError, Option, Type
from tests.config.samples import ACCEPTED, LINES, NODE, REJECTED
from tests.interop.java_configs import JavaConfigs

pytestmark = pytest.mark.java

WHOLE = [str(sign * (1 << bits) + more) for bits in (31, 63) for sign in (1, -1) for more in (0, -1)]
NUMBERS = ["-3", "-2", "-1", "0", "1", "4", "9", "10", "17", "18", "22", "23", "100", "101", "1023", "1024", "30000"]
NUMBERS += ["45000", "1048575", "1048576", "1048577", "8388608", "104857600", " 7 ", "+7", "007", "7.0", "1e3", "", "x"]
TEXTS = {
    Type.BOOLEAN: ["true", "TRUE", " false ", "yes", "1", ""],
    Type.DOUBLE: [*NUMBERS, "0.5", "1.0001", "1_0.0"],
    **{kind: [*NUMBERS, *WHOLE, "0x10", "1_000"] for kind in (Type.SHORT, Type.INT, Type.LONG)},
}
WORDS = ["", "a", "a,b", "a,a", "a,,b", "a,", "*"]
PARTS = 8
"""The number of tests that share the broker's properties, since each value needs a round trip to the JVM."""

KNOWN_DIFFERENCES = {
    "process.roles": "a controller-only node ignores listeners other than the controller's",
    "controller.quorum.voters": "without configured voters, the node itself is the voter",
    "default.replication.factor": "no topic can be created with fewer than one replica",
    "leader.replication.throttled.rate": "a dynamic config, which Apache Kafka ignores in a file",
    "follower.replication.throttled.rate": "a dynamic config, which Apache Kafka ignores in a file",
    "replica.alter.log.dirs.io.max.bytes.per.second": "a dynamic config, which Apache Kafka ignores in a file",
    "replica.selector.class": "Blumfeld does not load Java classes",
    "internal.segment.bytes": "a segment must be large enough for one record",
    "group.streams.rack.aware.assignment.tags": "Blumfeld accepts a repeated tag key",
    **{
        name: "Blumfeld does not load Java classes"
        for name, option in BROKER_OPTIONS.items()
        if option.type is Type.CLASS
    },
}
"""Properties whose valid values differ from Apache Kafka's, with the reason."""


@pytest.fixture(scope="module")
def java() -> Iterator[JavaConfigs]:
    configs = JavaConfigs()
    yield configs
    configs.close()


def validation_error(properties: Mapping[str, str]) -> str | None:
    """Return the error that would stop a broker from starting with these properties, or None."""
    try:
        config = Config([Layer("test", properties)])
        parse_listeners(config)
        parse_bootstrap(config)
        check_roles(config, config.node_id or 0)
        check_rules(config)
        ConnectionLimits(config)
    except ConfigError as error:
        return str(error)
    return None


def texts(option: Option) -> list[str]:
    choices = getattr(option.valid, "choices", ())
    return TEXTS.get(option.type) or [*WORDS, *choices, *(choice.upper() for choice in choices), ",".join(choices)]


def test_properties_file_fixtures_match_java_parsing(java: JavaConfigs) -> None:
    assert {content: java.read(content) for content in LINES} == LINES
    assert "Malformed" in java.read(b"log.dirs=C:\\users")


def test_property_combinations_are_validated_as_in_apache_kafka(java: JavaConfigs) -> None:
    assert [properties for properties, _ in REJECTED if java.validation_error({**NODE, **properties}) is None] == []
    refused = {str(properties): java.validation_error({**NODE, **properties}) for properties in ACCEPTED}
    assert {properties: reason for properties, reason in refused.items() if reason} == {}


@pytest.mark.parametrize("part", range(PARTS))
def test_broker_property_values_are_validated_as_in_apache_kafka(java: JavaConfigs, part: int) -> None:
    differences = {}
    for name, option in list(BROKER_OPTIONS.items())[part::PARTS]:
        for text in texts(option):
            ours, theirs = validation_error({**NODE, name: text}), None
            if not option.name.startswith("blumfeld."):
                theirs = java.validation_error({**NODE, name: text})
                if (ours is None) is not (theirs is None):
                    differences[name, text] = (ours, theirs)
    assert {key: why for key, why in differences.items() if key[0] not in KNOWN_DIFFERENCES} == {}


def test_topic_property_values_are_validated_as_in_apache_kafka(java: JavaConfigs) -> None:
    rules, topic = ConfigRules(Config([Layer("test", NODE)]), 1), ConfigResource(ConfigResourceType.TOPIC, "orders")
    differences = {}
    for name, option in TOPIC_OPTIONS.items():
        for text in texts(option):
            ours, theirs = (
                rules.validate(MetadataImage(), topic, {name: text}),
                java.validation_error(NODE, {name: text}),
            )
            if ours.is_failure is (theirs is None):
                differences[name, text] = (ours, theirs)
    assert {key: why for key, why in differences.items() if key[0] not in KNOWN_DIFFERENCES} == {}
