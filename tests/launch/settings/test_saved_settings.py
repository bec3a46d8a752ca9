"""Tests that a data directory saves its profile, settings and properties file, but never an open control port."""

from __future__ import annotations

import re
import socket
import time
from pathlib import Path
from typing import Any

import pytest

from blumfeld.config.kafka_config import Config
from blumfeld.launch.processes.broker import StartFailed
from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import resolve, resolve_planned
from blumfeld.launch.settings.saved_settings import CONTROL_PORT, LOG_DIRECTORY_FILE, NO_FILE
from blumfeld.node.plan import PLAN_FILE, Plan, PlanError
from blumfeld.testing import Cluster
from tests.cli.shell import blumfeld
from tests.launch.brokers import failed_start_output, running

FOREVER = "log.retention.ms=-1"
MONTH_MS = 30 * 86_400_000


def start(data: Path, node: int | None = None, **options: Any) -> Config:
    """Resolve and save as `up` does, without running a broker. Return the configuration of one node."""
    resolved = resolve(StartOptions(data=str(data), **options), {}, node_id=node)
    if resolved.cluster_directory is not None:
        resolved.plan.save_in(resolved.cluster_directory)
    assert resolved.saved is not None
    resolved.saved.save()
    return child(data, 1) if node is None and len(resolved.plan.nodes) > 1 else resolved.config


def child(data: Path, node: int) -> Config:
    """Return the configuration of a child process of `up --brokers N`."""
    return resolve_planned(Plan.load(str(data / PLAN_FILE)), node, StartOptions(), {}).config


@pytest.fixture(params=["one broker", "three brokers", "log directory"])
def data(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """A data directory of each kind."""
    path = tmp_path / "data"
    if request.param == "log directory":
        path.mkdir()
        (path / "meta.properties").write_text("version=1\ncluster.id=5L6g3nShT-eMCtK--X86sw\nnode.id=1\n")
    else:
        start(path, brokers=3 if request.param == "three brokers" else 1, port=0)
    return path


def test_settings_persist_until_changed(data: Path) -> None:
    start(data, profile="durable", settings=(FOREVER, "num.partitions=4"))
    config = start(data, settings=("num.partitions=5",))
    assert (config["log.retention.ms"], config["num.partitions"], config["min.insync.replicas"]) == (-1, 5, 2)
    start(data, profile="dev", unset=("num.partitions",))
    config = start(data)
    assert (config["log.retention.ms"], config["num.partitions"], config["min.insync.replicas"]) == (-1, 1, 1)


def test_config_file_path_persists_and_the_file_must_exist(data: Path, tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text(FOREVER)
    start(data, config_file=str(file))
    assert start(data)["log.retention.ms"] == -1
    file.unlink()
    with pytest.raises(PlanError, match=r"server\.properties, and that file no longer exists.*--no-config"):
        start(data)
    start(data, config_file=NO_FILE)
    assert start(data)["log.retention.ms"] is None


@pytest.mark.parametrize("source", ["profile", "setting", "file"])
def test_an_open_control_port_is_not_inherited(data: Path, tmp_path: Path, source: str) -> None:
    file = tmp_path / "server.properties"
    file.write_text(f"{CONTROL_PORT}=0")
    choices: dict[str, dict[str, Any]] = {
        "profile": {"profile": "test"},
        "setting": {"settings": (f"{CONTROL_PORT}=0",)},
        "file": {"config_file": str(file)},
    }
    assert start(data, **choices[source])[CONTROL_PORT] == 0
    if (data / PLAN_FILE).exists():
        assert start(data, node=1)[CONTROL_PORT] == -1
    assert start(data)[CONTROL_PORT] == -1
    assert start(data, **choices[source])[CONTROL_PORT] == 0


def test_per_node_settings_persist_until_cluster_settings_replace_them(tmp_path: Path) -> None:
    start(tmp_path, brokers=3, port=0, settings=("num.partitions=4",))
    start(tmp_path, node=2, settings=(FOREVER,), unset=("num.partitions",))
    assert start(tmp_path, node=2)["log.retention.ms"] == -1
    start(tmp_path)
    assert [child(tmp_path, node)["log.retention.ms"] for node in (1, 2)] == [None, -1]
    assert [child(tmp_path, node)["num.partitions"] for node in (1, 2)] == [4, 1]
    start(tmp_path, settings=("log.retention.ms=5000",))
    assert child(tmp_path, 2)["log.retention.ms"] == 5000


def test_listeners_of_several_brokers_persist(tmp_path: Path) -> None:
    start(tmp_path, brokers=2, settings=("listeners=PLAINTEXT://127.0.0.2:21000",))
    start(tmp_path)
    start(tmp_path, port=0)
    assert child(tmp_path, 2).list("listeners")[0] == "PLAINTEXT://127.0.0.2:21001"


def test_single_broker_log_directory_shares_its_clusters_settings(tmp_path: Path) -> None:
    plan = Plan.create(data=str(tmp_path), settings=(FOREVER,))
    plan.save_in(str(tmp_path))
    (tmp_path / "1").mkdir()
    (tmp_path / "1" / "meta.properties").write_text(f"version=1\ncluster.id={plan.cluster_id}\nnode.id=1\n")
    assert start(tmp_path / "1", settings=("num.partitions=4",))["log.retention.ms"] == -1
    assert start(tmp_path)["num.partitions"] == 4


def test_a_damaged_settings_file_stops_the_start(tmp_path: Path) -> None:
    (tmp_path / LOG_DIRECTORY_FILE).write_text('{"profile": 1')
    with pytest.raises(PlanError, match=f"settings that an earlier start saved in .*{LOG_DIRECTORY_FILE}"):
        resolve(StartOptions(settings=(f"log.dirs={tmp_path}",)), {})


def test_grow_adds_nodes_that_join_the_quorum(tmp_path: Path) -> None:
    start(tmp_path, port=0, settings=("node.id=1", FOREVER))
    with pytest.raises(PlanError, match="add --grow"):
        start(tmp_path, brokers=3)
    start(tmp_path, brokers=3, grow=True)
    nodes = Plan.load(str(tmp_path / PLAN_FILE)).nodes
    assert [(node.id, node.joins) for node in nodes] == [(1, False), (2, True), (3, True)]
    assert len({port for node in nodes for port in (node.port, node.controller_port)}) == 6
    assert child(tmp_path, 3)["log.retention.ms"] == -1


@pytest.mark.slow
def test_old_records_survive_a_restart_without_flags(tmp_path: Path) -> None:
    data = str(tmp_path / "data")
    settings = (FOREVER, "log.retention.check.interval.ms=50", "log.initial.task.delay.ms=0", "ssl.key.password=hush")
    then = int(time.time() * 1000) - MONTH_MS
    flags = [word for setting in settings for word in ("--set", setting)]
    with running(tmp_path, "--data", data, "--profile", "durable", *flags) as broker:
        broker.kafka.topic("orders")
        broker.kafka.produce("orders", b"old", timestamp=then)
        assert "saved profile  durable" in broker.output
        assert "kept" not in broker.output, "a new cluster has nothing from an earlier start"
    (tmp_path / "log").unlink()
    with running(tmp_path, "--data", data, "--unset", "num.partitions", "--set", "log.retention.hourz=1") as broker:
        kafka = broker.kafka
        kafka.topic("witness", config={"retention.ms": 1000})
        kafka.produce("witness", b"old", timestamp=then)
        kafka.wait_until(lambda: kafka.offsets("witness", -2) == {0: 1})  # retention has run
        assert [record.value for record in kafka.consume("orders")] == [b"old"]
        assert "saved profile  durable" in broker.output
        assert FOREVER in broker.output
        assert "ssl.key.password=[hidden]" in broker.output
        assert "hush" not in broker.output
        assert "--unset num.partitions has no effect" in broker.output
        assert re.search(r"^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{3} WARNING", broker.output, re.MULTILINE)
    assert "both set and unset" in failed_start_output(
        "--data", data, "--set", FOREVER, "--unset", "log.retention.ms", exit_code=2
    )


@pytest.mark.slow
def test_node_started_from_properties_saves_them_in_its_log_directory(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text(f"log.dirs={tmp_path / 'logs'}\n{FOREVER}\n")
    with running(tmp_path, "--config", str(file)):
        pass
    assert "Effective value: -1" in blumfeld("config", "log.retention.ms", "--data", str(tmp_path / "logs")).stdout


@pytest.mark.slow
def test_test_cluster_uses_saved_settings_and_still_has_a_control_port(tmp_path: Path) -> None:
    start(tmp_path, port=0, profile="durable", settings=(FOREVER,))
    with Cluster(data=tmp_path, config={"num.partitions": 4}) as cluster:
        assert cluster.faults() == []
    config = start(tmp_path)
    assert (config["log.retention.ms"], config["num.partitions"], config["min.insync.replicas"]) == (-1, 4, 2)
    assert config[CONTROL_PORT] == -1


@pytest.mark.slow
@pytest.mark.parametrize("brokers", [1, pytest.param(2, marks=pytest.mark.full)])
def test_failed_start_leaves_saved_settings_unchanged(tmp_path: Path, brokers: int) -> None:
    start(tmp_path, brokers=brokers, port=0, settings=(FOREVER,))
    before = Plan.load(str(tmp_path / PLAN_FILE))
    with socket.create_server(("127.0.0.1", 0)) as busy:
        changes = ("--metrics-port", str(busy.getsockname()[1]), "--unset", "log.retention.ms")
        done = blumfeld("up", "--data", str(tmp_path), *changes)
    assert (done.returncode, "is in use" in done.stderr) == (1, True)
    assert Plan.load(str(tmp_path / PLAN_FILE)) == before


@pytest.mark.slow
def test_test_cluster_does_not_save_a_setting_that_failed_its_start(tmp_path: Path) -> None:
    start(tmp_path, port=0, settings=(FOREVER,))
    with pytest.raises(StartFailed, match=r"num\.partitions"):
        Cluster(data=tmp_path, config={"num.partitions": "many"}).start()
    assert Plan.load(str(tmp_path / PLAN_FILE)).settings == (FOREVER,)


@pytest.mark.quick_sample(one_in=3)
def test_variable_overridden_by_a_saved_setting_is_reported(data: Path) -> None:
    start(data, settings=("log.retention.ms=5000", "num.partitions=4"))
    saved = resolve(StartOptions(data=str(data)), {"KAFKA_LOG_RETENTION_MS": "-1", "KAFKA_NUM_PARTITIONS": "4"}).saved
    assert saved is not None
    (warning,) = saved.warnings
    assert "log.retention.ms from environment" in warning
    assert "--unset log.retention.ms" in warning


@pytest.mark.slow
def test_format_saves_its_settings_only_on_success(tmp_path: Path) -> None:
    assert blumfeld("format", "--data", str(tmp_path), "--profile", "durable", "--set", FOREVER).returncode == 0
    assert "Nothing was changed" in blumfeld("format", "--data", str(tmp_path), "--set", "log.retention.ms=5").stderr
    assert blumfeld("format", "--data", str(tmp_path), "--ignore-formatted").returncode == 0
    config = start(tmp_path)
    assert (config["log.retention.ms"], config["min.insync.replicas"]) == (-1, 2)


@pytest.mark.slow
def test_a_formatted_node_starts_without_the_file_that_formatted_it(tmp_path: Path) -> None:
    file, logs = tmp_path / "format.properties", str(tmp_path / "logs")
    file.write_text(f"log.dirs={logs}\n")
    assert blumfeld("format", "--config", str(file)).returncode == 0
    file.unlink()
    assert list(resolve(StartOptions(), {"KAFKA_LOG_DIRS": logs}).config.log_dirs) == [logs]
