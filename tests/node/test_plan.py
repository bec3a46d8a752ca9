"""Tests cluster plans: ports, node identities, and their persistence across restarts."""

from __future__ import annotations

import re
import socket
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from blumfeld.config.kafka_config import load
from blumfeld.config.values import ConfigError
from blumfeld.env.disk import RealDisk
from blumfeld.node import ports
from blumfeld.node.plan import PLAN_FILE, Plan, PlanError
from blumfeld.node.ports import FIRST_PORT, LAST_PORT, MAX_CLAIMS, free_port
from blumfeld.node.ready_file import Ready, ReadyBroker
from tests.launch.brokers import failed_start_output


def test_broker_ports_are_consecutive() -> None:
    plan = Plan.create(brokers=3, port=19092)
    assert [(node.id, node.port) for node in plan.nodes] == [(1, 19092), (2, 19093), (3, 19094)]
    assert len({node.controller_port for node in plan.nodes} | {19092, 19093, 19094}) == 6


def test_free_ports_are_distinct_and_below_the_ephemeral_range() -> None:
    plan = Plan.create(brokers=5)
    found = {port for node in plan.nodes for port in (node.port, node.controller_port)}
    assert len(found) == 10
    assert all(FIRST_PORT <= port <= LAST_PORT for port in found)


def between(monkeypatch: pytest.MonkeyPatch, first: int, last: int) -> None:
    """Restrict port selection to the range from `first` to `last`."""
    monkeypatch.setattr(ports, "FIRST_PORT", first)
    monkeypatch.setattr(ports, "LAST_PORT", last)


def test_a_port_in_use_is_not_free(monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        between(monkeypatch, port, port)
        with pytest.raises(OSError, match="No free port"):
            free_port("127.0.0.1")


@pytest.mark.slow
def test_two_processes_never_pick_the_same_port(monkeypatch: pytest.MonkeyPatch) -> None:
    first = free_port("127.0.0.1") // 200 * 200
    between(monkeypatch, first, first + 199)
    mine = [free_port("127.0.0.1") for _ in range(40)]
    script = (
        "from blumfeld.node import ports\n"
        f"ports.FIRST_PORT, ports.LAST_PORT = {first}, {first + 199}\n"
        "print(*[ports.free_port('127.0.0.1') for _ in range(40)])"
    )
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    assert len({*mine, *map(int, done.stdout.split())}) == 80


def test_port_reservations_are_bounded() -> None:
    for _ in range(MAX_CLAIMS + 10):
        free_port("127.0.0.1")
    assert len(ports._claims) == MAX_CLAIMS


def test_saved_plan_keeps_cluster_id_and_nodes(tmp_path: Path) -> None:
    data = str(tmp_path)
    first = Plan.create(brokers=3, data=data, settings=("a=b",))
    first.save(str(tmp_path / PLAN_FILE))
    again = Plan.create(data=data, settings=("c=d",))
    assert again.cluster_id == first.cluster_id
    assert again.nodes == first.nodes
    assert again.settings == ("c=d",)
    assert [node.directory for node in again.nodes] == [str(tmp_path / str(i)) for i in (1, 2, 3)]
    assert [node.port for node in Plan.create(data=data, port=20000).nodes] == [20000, 20001, 20002]


def test_different_broker_count_is_rejected(tmp_path: Path) -> None:
    Plan.create(brokers=3, data=str(tmp_path)).save(str(tmp_path / PLAN_FILE))
    with pytest.raises(PlanError, match=r"cluster of 3 broker.*omit --brokers"):
        Plan.create(brokers=1, data=str(tmp_path))


@pytest.mark.parametrize(
    "damaged",
    [
        b"",
        b"{",
        b"[]",
        b"{}",
        b"null",
        b"\xff\x00",
        b'"nodes"',
        b'{"durable": true, "nodes": []}',
        b'{"nodes": [{"id": 1}]}',
    ],
)
def test_unparsable_plan_is_rejected_and_left_unchanged(tmp_path: Path, damaged: bytes) -> None:
    (tmp_path / PLAN_FILE).write_bytes(damaged)
    with pytest.raises(PlanError, match=f"{tmp_path}/{PLAN_FILE}, the file .* is invalid .*Restore it from a backup"):
        Plan.create(data=str(tmp_path))
    assert (tmp_path / PLAN_FILE).read_bytes() == damaged


@pytest.mark.parametrize(("name", "value"), [("port", '"x"'), ("controller_port", "null"), ("directory_id", '"short"')])
def test_plan_with_invalid_field_is_rejected(tmp_path: Path, name: str, value: str) -> None:
    file = tmp_path / PLAN_FILE
    Plan.create(data=str(tmp_path), port=9092).save(str(file))
    text = re.sub(rf'"{name}": [^,\n]+', f'"{name}": {value}', file.read_text())
    file.write_text(text)
    with pytest.raises(PlanError, match="nodes, is invalid"):
        Plan.load(str(file))


def test_saved_plan_is_synced_to_disk_unless_temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    synced = []
    monkeypatch.setattr(RealDisk, "sync_directory", lambda self, path: synced.append(path))
    plan, path = Plan.create(), str(tmp_path / "new" / PLAN_FILE)
    plan.save(path)
    assert synced == [str(tmp_path), str(tmp_path / "new")]
    replace(plan, is_temporary=True).save(path)
    assert len(synced) == 2
    assert Plan.load(path).is_temporary


def test_unknown_node_id_is_rejected() -> None:
    with pytest.raises(PlanError, match="Broker 4 does not exist: this cluster has brokers 1, 2, 3"):
        Plan.create(brokers=3).node(4)


def test_decommissioned_broker_is_not_listed_as_existing() -> None:
    plan = Plan.create(brokers=3)
    with pytest.raises(PlanError, match="Broker 2 does not exist: this cluster has brokers 1, 3"):
        replace(plan, nodes=(plan.node(1), plan.node(3))).node(2)


def test_the_properties_of_a_node_are_a_valid_configuration() -> None:
    plan = Plan.create(brokers=3, data="/nowhere")
    config = load(profile="dev", brokers=3, planned=plan.properties(2))
    assert config.node_id == 2
    assert config.int("default.replication.factor") == 3
    assert config.log_dirs == ["/nowhere/2"]
    assert not config.warnings


def test_a_configured_node_takes_the_cluster_id_of_its_directory(tmp_path: Path) -> None:
    settings = [f"log.dirs={tmp_path}", "node.id=7", "listeners=PLAINTEXT://:9092", "process.roles=broker"]
    config = load(profile="durable", settings=settings)
    (tmp_path / "meta.properties").write_text("version=1\ncluster.id=4L6g3nShT-eMCtK--X86sw\nnode.id=7\n")
    assert Plan.configured(config, None, "durable").cluster_id == "4L6g3nShT-eMCtK--X86sw"
    plan = Plan.configured(config, "AAAAAAAAQAC5AAAAAAAAAA", "durable")
    assert (plan.cluster_id, plan.nodes[0].id, plan.nodes[0].port) == ("AAAAAAAAQAC5AAAAAAAAAA", 7, 9092)


def test_ready_file_round_trips_without_leaving_temporary_files(tmp_path: Path) -> None:
    path = str(tmp_path / "ready.json")
    assert Ready.read(path) is None
    ready = Ready("id", (ReadyBroker(1, 11, "127.0.0.1", 9092), ReadyBroker(2, 12, "::1", 9093)))
    ready.write(path)
    assert Ready.read(path) == ready
    assert ready.bootstrap_servers == "127.0.0.1:9092,[::1]:9093"
    assert [p.name for p in tmp_path.iterdir()] == ["ready.json"]


@pytest.mark.slow
def test_node_id_that_contradicts_the_plan_is_rejected() -> None:
    output = failed_start_output("--brokers", "2", "--set", "node.id=7")
    assert "node.id: '7' (--set) is not allowed" in output
    assert "this is node 1" in output


def test_cluster_id_that_meta_properties_cannot_store_is_rejected() -> None:
    with pytest.raises(ConfigError, match="CLUSTER_ID"):
        Plan.configured(load(profile="none"), "back\\slash", "none")
