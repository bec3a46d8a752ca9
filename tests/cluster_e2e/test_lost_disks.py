"""Real processes that lose their disks or their broker id."""

from __future__ import annotations

import shutil
import signal
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from blumfeld.node.ports import free_port
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.api_versions import ApiVersionsRequest
from blumfeld.protocol.messages.elect_leaders import ElectLeadersRequest
from blumfeld.protocol.messages.find_coordinator import FindCoordinatorRequest
from blumfeld.testing import Cluster, Kafka
from tests.broker.api.produce_requests import request
from tests.cluster.fake_cluster import batch
from tests.cluster_e2e.helpers import wait_until_all_in_sync
from tests.helpers.forked_broker import ForkedBroker
from tests.helpers.raw import Closed, Raw, decoded, framed
from tests.helpers.waiting import wait_until
from tests.launch.clusters.roles import CLUSTER_ID, options
from tests.node.quorum_requests import ask

HOST = "127.0.0.1"
CONTROLLER = "controller"
TIMEOUT_S = 60.0
SHORT_SESSIONS = {"broker.heartbeat.interval.ms": "500", "broker.session.timeout.ms": "3000"}
LONG_SESSIONS = {**SHORT_SESSIONS, "broker.session.timeout.ms": "15000"}
"""Sessions that outlast a stall of a busy machine. The controller fences a killed broker without waiting for them."""
VALUES = [b"%d" % number for number in range(20)]


class Nodes:
    """Processes by name. A name also selects a data directory and a port."""

    def __init__(self, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setenv("CLUSTER_ID", CLUSTER_ID)
        self.home = home
        self.processes: dict[str, ForkedBroker] = {}
        self.ports: dict[str, int] = {}
        self.sessions = LONG_SESSIONS

    def launch(self, name: str, node_id: int | None = None) -> ForkedBroker:
        if name not in self.ports:
            self.ports[name] = free_port(HOST, set(self.ports.values()))
        is_controller = name == CONTROLLER
        properties = {
            "node.id": "100" if is_controller else str(node_id or name),
            "process.roles": "controller" if is_controller else "broker",
            "listeners": f"{'CONTROLLER' if is_controller else 'PLAINTEXT'}://{HOST}:{self.ports[name]}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": f"100@{HOST}:{self.ports[CONTROLLER]}",
            "log.dirs": str(self.home / name),
            "offsets.topic.num.partitions": "2",
            "offsets.topic.replication.factor": "1",
            **self.sessions,
        }
        process = self.processes[name] = ForkedBroker(
            ["up", *options(properties)],
            ready_file=str(self.home / f"{name}.ready"),
            log_file=str(self.home / f"{name}.log"),
        )
        process.start()
        return process

    def start(self, *names: str) -> None:
        for process in [self.launch(name) for name in names]:
            process.wait_ready(TIMEOUT_S)

    def client(self, name: str) -> Kafka:
        return Kafka(f"{HOST}:{self.ports[name]}", timeout_s=TIMEOUT_S)

    def wait_for_log(self, name: str, text: str) -> None:
        wait_until(lambda: text in self.processes[name].tail(500), f"{name} logs {text!r}")


@pytest.fixture
def nodes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Nodes]:
    nodes = Nodes(tmp_path, monkeypatch)
    yield nodes
    for name, process in nodes.processes.items():
        process.kill()
        print(f"--- {name}\n{process.tail(60)}")


def values(kafka: Kafka, topic: str, partition: int = 0) -> list[bytes | None]:
    return [record.value for record in kafka.consume(topic, partition=partition)]


@pytest.mark.slow
def test_survivors_lead_after_all_brokers_are_killed_and_one_volume_is_wiped(tmp_path: Path) -> None:
    config = {"min.insync.replicas": "2", **SHORT_SESSIONS}
    with Cluster(3, data=tmp_path, config=config, timeout_s=TIMEOUT_S) as cluster:
        topic = cluster.kafka.topic(partitions=3, replication_factor=3)
        for partition in range(3):
            cluster.kafka.produce(topic, *VALUES, partition=partition)
        wait_until_all_in_sync(cluster)  # a stall can outlast a session and remove a replica from the ISR
        cluster.kill()
        [log] = [path for path in tmp_path.rglob(f"{topic}-0") if "3" in str(path.parent.relative_to(tmp_path))]
        shutil.rmtree(log.parent)
        for node_id in (1, 2, 3):
            cluster.brokers[node_id].start()
        for broker in cluster.brokers.values():
            broker.wait_ready(TIMEOUT_S)
        for partition in range(3):
            wait_until(lambda: cluster.kafka.isr(topic, partition) == [1, 2, 3], "all replicas are in sync")  # noqa: B023
            assert values(cluster.kafka, topic, partition) == VALUES
        assert "Elected the most complete surviving replica" in cluster.logs


@pytest.mark.full
def test_a_survivor_leads_after_a_clean_stop_and_the_loss_of_the_last_leader(nodes: Nodes) -> None:
    nodes.start(CONTROLLER, "1", "2")
    with nodes.client("1") as kafka:
        kafka.topic("orders", replication_factor=2, config={"min.insync.replicas": "1"})
        kafka.produce("orders", *VALUES)
        wiped = str(kafka.leaders("orders")[0])
    [survivor] = {"1", "2"} - {wiped}
    for name in (survivor, wiped):
        nodes.processes[name].signal(signal.SIGTERM)
    assert [nodes.processes[name].wait(TIMEOUT_S) for name in (survivor, wiped)] == [0, 0]
    shutil.rmtree(nodes.home / wiped)
    nodes.start(wiped, survivor)
    with nodes.client(survivor) as kafka:
        wait_until(lambda: kafka.isr("orders") == [1, 2], "the blank replica has caught up")
        assert values(kafka, "orders") == VALUES


@pytest.mark.slow
def test_a_stale_survivor_needs_the_logged_command(nodes: Nodes) -> None:
    nodes.start(CONTROLLER, "1", "2")
    with nodes.client("2") as kafka:
        kafka.topic("orders", replication_factor=2, config={"min.insync.replicas": "1"})
        kafka.produce("orders", *VALUES)
        nodes.processes["1"].kill()
        wait_until(lambda: kafka.isr("orders") == [2], "broker 1 has left the ISR")
        kafka.produce("orders", b"only on broker 2")
    nodes.processes["2"].kill()
    shutil.rmtree(nodes.home / "2")
    nodes.start("2", "1")
    nodes.wait_for_log(CONTROLLER, "missing log directory, or accept the loss of records with: blumfeld elect-leaders")
    with nodes.client("1") as kafka:
        assert kafka.leaders("orders") == {0: -1}
        assert kafka.elect_unclean("orders") == len(VALUES)
        wait_until(lambda: kafka.isr("orders") == [1, 2], "the blank replica has caught up")
        assert values(kafka, "orders") == VALUES
    for text in ("Broker 1 is fenced", "1 ISR change", "Unclean leader election for 1 partition"):
        nodes.wait_for_log(CONTROLLER, text)


@pytest.mark.slow
def test_an_unclean_election_recreates_single_replicas_after_a_disk_is_replaced(nodes: Nodes) -> None:
    def has_coordinator() -> bool:
        response = ask(nodes.ports["1"], FindCoordinatorRequest(key_type=0, coordinator_keys=["billing"]))
        return bool(response.coordinators[0].node_id == 1)

    nodes.start(CONTROLLER, "1")
    with nodes.client("1") as kafka:
        kafka.topic("orders")
        kafka.produce("orders", *VALUES)
    wait_until(has_coordinator, "the group has a coordinator")
    assert nodes.processes["1"].stop() == 0
    shutil.rmtree(nodes.home / "1")
    nodes.start("1")
    nodes.wait_for_log(CONTROLLER, "blumfeld elect-leaders --unclean --topic")
    assert not has_coordinator()
    ask(nodes.ports["1"], ElectLeadersRequest(election_type=1, topic_partitions=None, timeout_ms=30_000))
    wait_until(has_coordinator, "the group has a coordinator again")
    with nodes.client("1") as kafka:
        assert kafka.produce("orders", b"new") == [(0, 0)]
        assert kafka.committed("billing") == {}


@pytest.mark.slow
def test_a_frozen_broker_does_not_take_its_id_back_from_a_copy_of_its_disk(nodes: Nodes) -> None:
    nodes.sessions = SHORT_SESSIONS  # the copy can register only after the frozen broker's session has expired
    nodes.start(CONTROLLER, "1")
    with nodes.client("1") as kafka:
        kafka.topic("orders")
        kafka.produce("orders", b"before")
    frozen = nodes.processes["1"]
    connection = Raw(f"{HOST}:{nodes.ports['1']}", TIMEOUT_S)
    connection.ask(ApiVersionsRequest(), 0)
    frozen.signal(signal.SIGSTOP)
    shutil.copytree(nodes.home / "1", nodes.home / "copy")
    nodes.launch("copy", 1).wait_ready(TIMEOUT_S)
    with nodes.client("copy") as kafka:
        kafka.produce("orders", b"after")
    assert nodes.processes["copy"].stop() == 0
    with connection:
        write = request((0, batch("late")), acks=-1, topic="orders")
        connection.send(framed(write, 9, 7))
        frozen.signal(signal.SIGCONT)
        with suppress(Closed, ConnectionError):  # the process may stop before it responds
            response: Any = decoded(connection.receive(), write, 9, 7)
            assert response.responses[0].partition_responses[0].error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    wait_until(lambda: not frozen.is_running, "the superseded process has stopped")
    assert frozen.exit_code == 70
    assert "has registered as broker 1, so this process is fenced" in frozen.tail(50)
    nodes.launch("copy", 1).wait_ready(TIMEOUT_S)
    with nodes.client("copy") as kafka:
        assert values(kafka, "orders") == [b"before", b"after"]


@pytest.mark.full
def test_only_one_of_two_copies_that_start_together_serves(nodes: Nodes) -> None:
    nodes.start(CONTROLLER, "1")
    with nodes.client("1") as kafka:
        kafka.topic("orders")
    assert nodes.processes["1"].stop() == 0
    shutil.copytree(nodes.home / "1", nodes.home / "copy")
    nodes.processes[CONTROLLER].signal(signal.SIGSTOP)  # both registrations then arrive before either heartbeat
    names = ("1", "copy")
    for name in names:
        nodes.launch(name, 1)
    for name in names:
        nodes.wait_for_log(name, "Waiting for")
    nodes.processes[CONTROLLER].signal(signal.SIGCONT)

    def rejected() -> list[str]:
        texts = ("this process is fenced", "DUPLICATE_BROKER_REGISTRATION")
        return [name for name in names if any(text in nodes.processes[name].tail(50) for text in texts)]

    wait_until(lambda: bool(rejected()), "one process is rejected")
    [winner] = set(names).difference(rejected())
    nodes.processes[winner].wait_ready(TIMEOUT_S)
    with nodes.client(winner) as kafka:
        assert kafka.produce("orders", b"first") == [(0, 0)]
    [loser] = rejected()
    assert not (nodes.home / f"{loser}.ready").exists()
