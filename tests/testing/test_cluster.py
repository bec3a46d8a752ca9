"""Tests starting, configuring and stopping a `Cluster`."""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Producer

import blumfeld
from blumfeld.testing import Cluster, StartFailed, environment

OTHERS = {
    "CLUSTER_ID": "somebody-elses",
    "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:9092",
    "KAFKA_BOOTSTRAP_SERVERS": "kafka:9092",
    "KAFKA_BROKER_ID": "7",
    "KAFKA_CFG_LISTENERS": "PLAINTEXT://:9092,CONTROLLER://:9093",
    "KAFKA_CFG_NODE_ID": "0",
    "KAFKA_CFG_PROCESS_ROLES": "controller",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "7@kafka:9093",
    "KAFKA_LISTENERS": "PLAINTEXT://kafka:9092",
    "KAFKA_LOG_DIRS": "/nowhere/to/be/found",
    "KAFKA_NODE_ID": "8",
}
"""Environment variables that a CI job sets for its own broker."""


@pytest.fixture
def job(monkeypatch: pytest.MonkeyPatch) -> pytest.MonkeyPatch:
    for name, value in OTHERS.items():
        monkeypatch.setenv(name, value)
    return monkeypatch


def test_unknown_broker_id_error_lists_the_valid_ids(kafka_broker: Cluster) -> None:
    with pytest.raises(KeyError, match="no broker 0: the broker IDs are 1"):
        kafka_broker.brokers[0]
    idle = Cluster()
    with pytest.raises(KeyError, match="the cluster has not been started"):
        idle.brokers[1]
    idle.stop()


@pytest.mark.slow
def test_environment_settings_for_another_broker_are_ignored(job: pytest.MonkeyPatch, tmp_path: Path) -> None:
    job.setenv("KAFKA_NUM_PARTITIONS", "4")
    job.setenv("KAFKA_CREATE_TOPICS", "made:2:1")
    with Cluster(data=tmp_path) as cluster:
        assert cluster.bootstrap_servers == f"127.0.0.1:{cluster.broker.port}"
        cluster.kafka.produce("orders", "value")
        assert len(cluster.kafka.leaders("orders")) == 4
        assert set(cluster.kafka.leaders("orders").values()) == {1}
        assert len(cluster.kafka.leaders("made")) == 2
        assert list(tmp_path.glob("1/orders-*"))


@pytest.mark.slow
def test_invalid_environment_values_are_ignored_with_a_warning(job: pytest.MonkeyPatch) -> None:
    environment._warn.cache_clear()  # Each warning is issued once per process, possibly in an earlier test.
    job.setenv("KAFKA_COMPRESSION_TYPE", "none")
    job.setenv("KAFKA_CFG_LOG_RETENTION_MS", "a week")
    job.setenv("KAFKA_DEFAULT_REPLICATION_FACTOR", "3")
    with pytest.warns(UserWarning, match="The test brokers ignore") as warned, Cluster() as cluster:
        cluster.kafka.topic("orders")
    text = "\n".join(str(warning.message) for warning in warned)
    assert "KAFKA_COMPRESSION_TYPE" in text
    assert "'none' (environment) is not allowed; it must be one of" in text
    assert "KAFKA_CFG_LOG_RETENTION_MS" in text
    assert "at most 1, the number of brokers" in text


@pytest.mark.slow
def test_invalid_explicit_config_fails_the_start() -> None:
    with pytest.raises(StartFailed, match=r"'none'.*is not allowed"), Cluster(config={"compression.type": "none"}):
        pass


@pytest.mark.slow
def test_kill_restart_pause_and_resume_apply_to_all_brokers(tmp_path: Path) -> None:
    with Cluster(brokers=2, config={"num.partitions": 2}) as cluster:
        cluster.kafka.produce("orders", "value")
        cluster.kill()
        assert not cluster.is_running
        cluster.restart()
        assert cluster.is_running
        cluster.pause()
        cluster.resume()
        assert [r.value for r in cluster.kafka.consume("orders")] == [b"value"]
        assert "ready in" in cluster.logs


@pytest.mark.slow
def test_start_is_idempotent() -> None:
    with Cluster().start() as cluster:
        pid = cluster.broker.pid
        assert cluster.start().broker.pid == pid
        cluster.stop()
        assert cluster.start().kafka.topics() == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "guarded",
    [
        {"seed": {"users": {"alice": "secret"}, "acls": ["alice --producer --topic orders"]}, "tls": True},
        {"sasl": "OAUTHBEARER"},
    ],
    ids=str,
)
def test_secured_data_directory_reopens_with_working_client_settings(guarded: Any, tmp_path: Path) -> None:
    with Cluster(data=tmp_path, **guarded) as cluster:
        cluster.kafka.topic("orders")
    with Cluster(data=tmp_path) as cluster:
        producer = Producer(cluster.clients.confluent)
        producer.produce("orders", "two coffees")
        assert producer.flush(30) == 0
        cluster.kafka.assert_produced("orders", "two coffees", times=1)


def test_invalid_use_before_the_start_fails_and_leaves_no_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    for ask in (lambda c: c.kafka, lambda c: c.bootstrap_servers, lambda c: c.broker):
        with pytest.raises(RuntimeError, match="not started: use `with Cluster"):
            ask(Cluster())
    with pytest.raises(ValueError, match="at least 1"):
        Cluster(brokers=0)
    with pytest.raises(TypeError, match="expected int"):
        Cluster("localhost:9092")  # type: ignore[arg-type]
    with pytest.raises(ValueError, match="ACLs require authenticated clients"):
        Cluster(seed={"acls": ["alice --producer --topic orders"]})
    assert not list(tmp_path.iterdir())


def test_a_subclass_can_have_its_own_isolation_attribute(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Cluster, "isolation", "read_committed", raising=False)
    assert Cluster().isolation == "read_committed"  # type: ignore[attr-defined]


@pytest.mark.slow
def test_public_names_are_attributes_of_the_package() -> None:
    assert blumfeld.testing.Cluster is Cluster
    assert all(getattr(blumfeld.testing, name) for name in blumfeld.testing.__all__)
    assert set(blumfeld.testing.__all__) <= set(dir(blumfeld.testing))
    with pytest.raises(AttributeError):
        blumfeld.nothing  # noqa: B018


@pytest.mark.slow
def test_second_cluster_leaves_the_settings_of_a_running_one_unchanged(tmp_path):
    with Cluster(data=tmp_path):
        before = (tmp_path / "cluster.json").read_text()
        with pytest.raises(StartFailed, match="is already running"):
            Cluster(data=tmp_path, config={"log.retention.ms": 1}).start()
        assert (tmp_path / "cluster.json").read_text() == before
