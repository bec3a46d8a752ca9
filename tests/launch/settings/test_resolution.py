"""Tests how options, variables and files resolve to a node's effective configuration."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from blumfeld.config import unsupported
from blumfeld.config.values import ConfigError
from blumfeld.node.plan import PLAN_FILE
from tests.launch.brokers import running
from tests.launch.settings.resolution import found

TWO_LISTENERS = {
    "KAFKA_ADVERTISED_LISTENERS": "INSIDE://kafka:29092,OUTSIDE://localhost:9092",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "INSIDE",
}


@pytest.fixture
def file(tmp_path: Path) -> str:
    path = tmp_path / "server.properties"
    path.write_text(
        f"listeners=PLAINTEXT://:19092\nadvertised.listeners=PLAINTEXT://localhost:19092\nnode.id=7\n"
        f"log.dirs={tmp_path}/logs\nnum.partitions=4\n"
    )
    return str(path)


def test_command_line_overrides_environment_which_overrides_file(file: str, tmp_path: Path) -> None:
    config = found(config_file=file).config
    assert (config.text("listeners"), config.origin("listeners")) == ("PLAINTEXT://:19092", file)
    environment = {"KAFKA_LISTENERS": "PLAINTEXT://:1", "KAFKA_NUM_PARTITIONS": "5", "KAFKA_LOG_DIRS": "/elsewhere"}
    config = found(environment, config_file=file).config
    assert (config.text("listeners"), config.int("num.partitions")) == ("PLAINTEXT://:1", 5)
    data = str(tmp_path / "a,b")
    resolved = found(environment, config_file=file, port=20000, data=data, settings=("num.partitions=6",))
    config = resolved.config
    assert (config.text("listeners"), config.origin("listeners")) == ("PLAINTEXT://:20000", "--port")
    assert (config.log_dirs, config.origin("log.dirs")) == ([f"{data}/7"], "--data")
    assert (config.int("num.partitions"), resolved.node_id) == (6, 7)


def test_brokers_sharing_a_file_get_their_own_port_and_log_directory(file: str, tmp_path: Path) -> None:
    second = found(config_file=file, brokers=2, node_id=2).config
    assert (second.node_id, second.int("num.partitions")) == (2, 4)
    assert second.list("listeners")[0] == "PLAINTEXT://:19093"
    assert second.log_dirs == [f"{tmp_path}/logs/2"]


@pytest.mark.parametrize(
    ("given", "first", "second"),
    [
        ("9404", "9404", "127.0.0.1:9405"),
        ("0", "0", "0"),
        (":9404", ":9404", ":9405"),
        ("[::1]:9404", "[::1]:9404", "[::1]:9405"),
    ],
)
def test_metrics_ports_are_consecutive(tmp_path: Path, given: str, first: str, second: str) -> None:
    settings = (f"blumfeld.metrics.port={given}",)
    for node_id, text in ((1, first), (2, second)):
        config = found(brokers=2, data=str(tmp_path / "data"), node_id=node_id, settings=settings).config
        assert config.text("blumfeld.metrics.port") == text


@pytest.mark.parametrize("wrong", ["x", "127.0.0.1", "1:2:3", "70000", "host:"])
def test_invalid_metrics_address_is_rejected(wrong: str) -> None:
    with pytest.raises(ConfigError, match="it must be a port, or HOST:PORT"):
        found(settings=(f"blumfeld.metrics.port={wrong}",))


def test_mounted_file_overrides_image_defaults(file: str, tmp_path: Path) -> None:
    image = {"BLUMFELD_DEFAULT_LISTENERS": "PLAINTEXT://0.0.0.0:9092", "BLUMFELD_MOUNTED_DATA": f"{tmp_path}/image"}
    assert found(image).config.text("listeners") == "PLAINTEXT://0.0.0.0:9092"
    assert found(image).config.log_dirs == [f"{tmp_path}/image"]
    config = found({**image, "BLUMFELD_MOUNTED_CONFIG": file}).config
    assert (config.text("listeners"), config.log_dirs) == ("PLAINTEXT://:19092", [f"{tmp_path}/logs"])
    assert found(image, brokers=3, node_id=3).config.list("listeners")[0] == "PLAINTEXT://0.0.0.0:9094"


def test_log_dir_overrides_image_data_directory_unless_that_has_data(tmp_path: Path) -> None:
    environment = {"BLUMFELD_MOUNTED_DATA": f"{tmp_path}/image", "KAFKA_LOG_DIR": f"{tmp_path}/own"}
    config = found(environment).config
    assert (config.log_dirs, list(unsupported.config_warnings(config))) == ([f"{tmp_path}/own"], [])
    (tmp_path / "image").mkdir()
    (tmp_path / "image" / "meta.properties").write_text("version=1\n")
    config = found(environment).config
    assert config.log_dirs == [f"{tmp_path}/image"]
    [advice] = unsupported.config_warnings(config)
    assert advice.startswith(f"log.dir={tmp_path}/own (environment) has no effect")


@pytest.mark.parametrize("kept", ["meta.properties", PLAN_FILE])
def test_existing_data_is_found_in_any_image_data_directory(kept: str, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("blumfeld.launch.container.mounted.MOUNTS", os.devnull)  # tmp_path may be on a volume
    places = {"BLUMFELD_MOUNTED_DATA": f"{tmp_path}/other:{tmp_path}/old:{tmp_path}/last"}
    assert found(places).config.log_dirs == [f"{tmp_path}/last"]
    (tmp_path / "old").mkdir()
    if kept == PLAN_FILE:
        resolved = found(data=f"{tmp_path}/old", brokers=2)
        resolved.plan.save(f"{tmp_path}/old/{PLAN_FILE}")
        assert found(places).config.log_dirs == [f"{tmp_path}/old/1"]
    else:
        (tmp_path / "old" / kept).write_text("version=1\n")
        assert found(places).config.log_dirs == [f"{tmp_path}/old"]


def test_data_written_by_0_1_0_outside_the_data_directory_is_found(file: str, tmp_path: Path) -> None:
    """In 0.1.0, log.dirs overrode --data, and a path with a comma was split into two."""
    for data, configured, directory in (("home", file, "logs"), ("a,b", None, "a")):
        home = f"{tmp_path}/{data}"
        plan = found(data=home).plan
        plan.save(f"{home}/{PLAN_FILE}")
        assert found(config_file=configured, settings=("node.id=1",), data=home).config.log_dirs == [f"{home}/1"]
        (tmp_path / directory).mkdir()
        (tmp_path / directory / "meta.properties").write_text(f"version=1\ncluster.id={plan.cluster_id}\n")
        for node_id in None, 1:
            kept = found(config_file=configured, settings=("node.id=1",), data=home, node_id=node_id).config.log_dirs
            assert kept[0] == f"{tmp_path}/{directory}"


def test_profile_applies_when_starting_one_node_of_a_cluster(tmp_path: Path) -> None:
    found(data=str(tmp_path), brokers=2).plan.save_in(str(tmp_path))
    for requested, profile in ((None, "dev"), ("test", "test")):
        config = found(data=str(tmp_path), node_id=2, profile=requested).config
        assert config.origin("group.initial.rebalance.delay.ms") == f"profile {profile}"


def test_listeners_are_derived_from_advertised_listeners() -> None:
    assert found(TWO_LISTENERS).config.list("listeners") == ["INSIDE://:29092", "OUTSIDE://:9092"]
    image = {"BLUMFELD_DEFAULT_LISTENERS": "PLAINTEXT://0.0.0.0:9092"}
    mapped = found({**image, "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:29092"}).config
    assert [text.rpartition(":")[2] for text in mapped.list("listeners")] == ["9092", "29092"]


def test_localhost_advertised_listener_binds_loopback_outside_containers() -> None:
    def listeners(environment: dict[str, str], **request: object) -> str:
        return found(environment, **request).config.list("listeners")[0]

    image = {"BLUMFELD_DEFAULT_LISTENERS": "PLAINTEXT://0.0.0.0:9092"}
    localhost, host = ({"KAFKA_ADVERTISED_LISTENERS": f"PLAINTEXT://{name}:9092"} for name in ("localhost", "broker"))
    for brokers in None, 3:
        assert listeners(localhost, brokers=brokers) == "PLAINTEXT://localhost:9092"
        # a container's published port needs all interfaces
        assert listeners(localhost | image, brokers=brokers) == "PLAINTEXT://:9092"
        assert listeners(host, brokers=brokers) == "PLAINTEXT://:9092"


def test_bitnami_variables_set_node_id_and_cluster_id() -> None:
    resolved = found(
        {
            "KAFKA_CFG_NODE_ID": "0",
            "KAFKA_CFG_PROCESS_ROLES": "controller,broker",
            "KAFKA_CFG_LISTENERS": "PLAINTEXT://:9092,CONTROLLER://:9093",
            "KAFKA_CFG_CONTROLLER_QUORUM_VOTERS": "0@kafka:9093",
            "KAFKA_CFG_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
            "KAFKA_KRAFT_CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw",
        }
    )
    assert (resolved.node_id, resolved.plan.cluster_id) == (0, "4L6g3nShT-eMCtK--X86sw")


def test_multi_node_config_does_not_start_as_separate_clusters(tmp_path: Path) -> None:
    for data in None, str(tmp_path):
        with pytest.raises(ConfigError, match=r"broker\.id=2 suggests several"):
            found({"KAFKA_BROKER_ID": "2", "KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181"}, data=data)
    assert found({"KAFKA_BROKER_ID": "1", "KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181"}).node_id == 1
    several = {"KAFKA_MIN_INSYNC_REPLICAS": "2", "KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181"}
    assert found(several, brokers=3).node_id == 1
    with pytest.raises(ConfigError, match="form their own quorum"):
        found({"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@a:9093,2@b:9093"}, brokers=3)


@pytest.mark.slow
def test_data_directory_with_a_comma_keeps_its_records(tmp_path: Path) -> None:
    data = tmp_path / "a,b"
    for count in 1, 2:
        with running(tmp_path, "--data", str(data)) as broker:
            broker.kafka.produce("t", b"kept")
            assert len(broker.kafka.consume("t")) == count
    assert (data / "1" / "t-0").is_dir()
    assert not (tmp_path / "a").exists()
