"""Tests for the errors and warnings about unsupported configuration."""

from __future__ import annotations

import pytest

from blumfeld.config.kafka_config import load
from blumfeld.config.topics import internal_segment_bytes
from blumfeld.config.unsupported import check_supported, config_warnings
from blumfeld.config.values import ConfigError

ZOOKEEPER = b"broker.id=0\nnum.partitions=7\nzookeeper.connect=localhost:2181\nzookeeper.connection.timeout.ms=18000\n"
KRAFT_PROPERTIES = """\
  process.roles=broker,controller
  listeners={}CONTROLLER://:9093
  controller.listener.names=CONTROLLER"""


def test_windows_drive_in_log_dirs_causes_a_warning() -> None:
    config = load(file=("from-windows.properties", b"log.dirs=C:\\kafka\\logs,/data/a:b\r\n"))
    assert list(config_warnings(config)) == [
        "C:kafkalogs is treated as a directory name, not as a Windows drive; write the path as /path/to/data"
    ]


def test_internal_topic_segment_size_is_raised_to_the_minimum() -> None:
    config = load(settings=["offsets.topic.segment.bytes=1000"])
    assert internal_segment_bytes(config, "offsets.topic.segment.bytes") == "1048576"
    assert internal_segment_bytes(config, "transaction.state.log.segment.bytes") == "104857600"
    assert list(config_warnings(config)) == [
        "offsets.topic.segment.bytes=1000 is below the minimum segment size; the topic is created with 1048576"
    ]


@pytest.mark.parametrize(
    ("listeners", "expected"),
    [(b"", "PLAINTEXT://:9092,"), (b"listeners=PLAINTEXT://10.0.0.1:9095", "PLAINTEXT://10.0.0.1:9095,")],
)
def test_zookeeper_config_error_lists_the_missing_kraft_properties(listeners: bytes, expected: str) -> None:
    with pytest.raises(ConfigError) as raised:
        check_supported(load(file=("old.properties", ZOOKEEPER + listeners)))
    assert "(old.properties)" in str(raised.value)
    assert "process.roles is missing" in str(raised.value)
    assert str(raised.value).endswith(KRAFT_PROPERTIES.format(expected))


def test_zookeeper_properties_are_accepted_alongside_kraft_properties() -> None:
    lines = KRAFT_PROPERTIES.format("PLAINTEXT://:9092,").encode()
    check_supported(load(file=("old.properties", ZOOKEEPER + lines)))


def test_zookeeper_variable_is_ignored_for_a_single_broker() -> None:
    check_supported(load(environment={"KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181"}))


def test_multi_broker_zookeeper_error_lists_the_kraft_variables() -> None:
    environment = {"KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181", "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "3"}
    config = load(environment=environment, brokers=3)
    with pytest.raises(ConfigError) as raised:
        check_supported(config)
    assert "offsets.topic.replication.factor=3 suggests several" in str(raised.value)
    assert "\n  KAFKA_PROCESS_ROLES=broker,controller\n" in str(raised.value)
    assert "\n  KAFKA_CONTROLLER_QUORUM_VOTERS=1@HOST:9093," in str(raised.value)
    check_supported(config, alone=False)
    check_supported(load(environment=environment | {"KAFKA_PROCESS_ROLES": "broker,controller"}))


def test_custom_principal_builder_is_rejected_with_an_ssl_listener() -> None:
    def check(*settings: str) -> None:
        check_supported(load(settings=settings))

    own = "principal.builder.class=com.example.Mine"
    check(own)
    check("principal.builder.class=org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder")
    with pytest.raises(ConfigError, match=r"ssl.principal.mapping.rules to map certificates"):
        check(own, "listeners=SSL://:9093", "security.inter.broker.protocol=SSL")
