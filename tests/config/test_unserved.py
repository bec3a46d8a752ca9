"""Tests for the errors and warnings about unsupported configuration."""

from __future__ import annotations

import pytest

from blumfeld.config.sources import load
from blumfeld.config.topics import internal_segment_bytes
from blumfeld.config.unserved import advice, check_served
from blumfeld.config.values import ConfigError

ZOOKEEPER = b"broker.id=0\nnum.partitions=7\nzookeeper.connect=localhost:2181\nzookeeper.connection.timeout.ms=18000\n"
MENDED = """\
  process.roles=broker,controller
  listeners={}CONTROLLER://:9093
  controller.listener.names=CONTROLLER"""


def test_a_drive_is_only_a_name_here() -> None:
    config = load(file=("from-windows.properties", b"log.dirs=C:\\kafka\\logs,/data/a:b\r\n"))
    assert list(advice(config)) == [
        "C:kafkalogs is treated as a directory name, not as a Windows drive; write the path as /path/to/data"
    ]


def test_a_segment_of_an_internal_topic_is_no_smaller_than_one_may_be() -> None:
    config = load(settings=["offsets.topic.segment.bytes=1000"])
    assert internal_segment_bytes(config, "offsets.topic.segment.bytes") == "1048576"
    assert internal_segment_bytes(config, "transaction.state.log.segment.bytes") == "104857600"
    assert list(advice(config)) == [
        "offsets.topic.segment.bytes=1000 is below the minimum segment size; the topic is created with 1048576"
    ]


@pytest.mark.parametrize(
    ("listeners", "mended"),
    [(b"", "PLAINTEXT://:9092,"), (b"listeners=PLAINTEXT://10.0.0.1:9095", "PLAINTEXT://10.0.0.1:9095,")],
)
def test_a_file_from_the_time_of_zookeeper_is_told_the_lines_that_mend_it(listeners: bytes, mended: str) -> None:
    with pytest.raises(ConfigError) as refusal:
        check_served(load(file=("old.properties", ZOOKEEPER + listeners)))
    assert "(old.properties)" in str(refusal.value)
    assert "process.roles is missing" in str(refusal.value)
    assert str(refusal.value).endswith(MENDED.format(mended))


def test_with_those_lines_it_is_served_whatever_else_is_left_in_it() -> None:
    lines = MENDED.format("PLAINTEXT://:9092,").encode()
    check_served(load(file=("old.properties", ZOOKEEPER + lines)))


def test_variables_of_that_time_stand_in_compose_files_and_are_passed_over() -> None:
    check_served(load(environment={"KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181"}))


def test_variables_that_speak_of_several_brokers_are_told_how_those_find_each_other() -> None:
    environment = {"KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181", "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "3"}
    config = load(environment=environment, brokers=3)
    with pytest.raises(ConfigError) as refusal:
        check_served(config)
    assert "offsets.topic.replication.factor=3 suggests several" in str(refusal.value)
    assert "\n  KAFKA_PROCESS_ROLES=broker,controller\n" in str(refusal.value)
    assert "\n  KAFKA_CONTROLLER_QUORUM_VOTERS=1@HOST:9093," in str(refusal.value)
    check_served(config, alone=False)
    check_served(load(environment=environment | {"KAFKA_PROCESS_ROLES": "broker,controller"}))


def test_classes_that_name_users_are_refused_where_users_have_names() -> None:
    def check(*settings: str) -> None:
        check_served(load(settings=settings))

    own = "principal.builder.class=com.example.Mine"
    check(own)
    check("principal.builder.class=org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder")
    with pytest.raises(ConfigError, match=r"ssl.principal.mapping.rules to map certificates"):
        check(own, "listeners=SSL://:9093", "security.inter.broker.protocol=SSL")
