"""Tests for the environment variables that set properties or identify a node."""

from __future__ import annotations

from blumfeld.config.variables import environment_properties, without_node


def test_without_node_removes_node_specific_variables() -> None:
    others = {"PATH": "/bin", "KAFKA_COMPRESSION_TYPE": "gzip", "KAFKA_BOOTSTRAP_SERVERS": "kafka:9092"}
    node = {
        "CLUSTER_ID": "x",
        "KAFKA_BROKER_ID": "7",
        "KAFKA_LISTENERS": "PLAINTEXT://:1",
        "KAFKA_CFG_LOG_DIRS": "/data",
        "BLUMFELD_DEFAULT_LISTENERS": "PLAINTEXT://:1",
        "BLUMFELD_MOUNTED_DATA": "/data",
    }
    assert without_node({**others, **node}) == others


def test_legacy_advertised_host_and_port_set_advertised_listeners() -> None:
    environment = {"KAFKA_ADVERTISED_HOST_NAME": "localhost", "KAFKA_ADVERTISED_PORT": "9093"}
    assert environment_properties(environment) == {"advertised.listeners": "PLAINTEXT://localhost:9093"}
