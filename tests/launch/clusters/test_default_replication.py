"""Tests default replication factors in clusters whose size is not known in advance."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource

from blumfeld.launch.settings.planning import StartOptions
from blumfeld.launch.settings.resolution import resolve
from blumfeld.node.ports import free_port
from blumfeld.testing import Kafka
from tests.helpers.forked_broker import ForkedBroker

HOST = "127.0.0.1"
TIMEOUT_S = 60
INTERNAL = ("__consumer_offsets", "__transaction_state")


class Nodes:
    """One controller (node 9), and brokers that are started one by one."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.controller = f"{HOST}:{free_port(HOST)}"
        self.processes: dict[int, ForkedBroker] = {}

    def start(self, node: int, role: str = "broker") -> None:
        file = self.home / f"{node}.properties"
        listener = f"CONTROLLER://{self.controller}" if role == "controller" else f"PLAINTEXT://{HOST}:0"
        file.write_text(
            f"node.id={node}\nprocess.roles={role}\nlisteners={listener}\ncontroller.listener.names=CONTROLLER\n"
            f"controller.quorum.voters=9@{self.controller}\nlog.dirs={self.home / str(node)}\n"
            "offsets.topic.num.partitions=2\ntransaction.state.log.num.partitions=2\n"
        )
        ready, log = (str(self.home / f"{node}.{suffix}") for suffix in ("ready", "log"))
        self.processes[node] = ForkedBroker(["up", "--config", str(file)], ready_file=ready, log_file=log)
        self.processes[node].start()

    def address(self, node: int) -> str:
        return self.processes[node].wait_ready(TIMEOUT_S).bootstrap_servers


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    found = Nodes(tmp_path)
    yield found
    for process in found.processes.values():
        process.kill()


def commit(address: str, offset: int) -> None:
    consumer = Consumer({"bootstrap.servers": address, "group.id": "billing"})
    try:
        consumer.commit(offsets=[TopicPartition("before", 0, offset)], asynchronous=False)
    finally:
        consumer.close()


def min_isr(address: str, topic: str) -> str:
    admin = AdminClient({"bootstrap.servers": address})
    (future,) = admin.describe_configs([ConfigResource("topic", topic)]).values()
    return str(future.result(TIMEOUT_S)["min.insync.replicas"].value)


@pytest.mark.slow
def test_default_replication_grows_as_brokers_join(nodes: Nodes) -> None:
    nodes.start(9, "controller")
    nodes.start(1)
    with Kafka(nodes.address(1), timeout_s=TIMEOUT_S) as kafka:
        kafka.topic("before")
        commit(nodes.address(1), 7)
        with kafka.transaction("payments") as transaction:
            transaction.produce("before", b"a")
        nodes.start(2)
        nodes.start(3)
        kafka.wait_until(lambda: all(len(kafka.isr(topic, index)) == 3 for topic in INTERNAL for index in (0, 1)))
        kafka.wait_until(lambda: [min_isr(nodes.address(1), topic) for topic in INTERNAL] == ["2", "2"])
        assert len(kafka.replicas(kafka.topic("after"))) == 3
        kafka.produce("auto-created", b"a")
        assert len(kafka.replicas("auto-created")) == 3
        assert kafka.replicas("before") == [1]
    nodes.processes[1].stop()
    with Kafka(nodes.address(2), timeout_s=TIMEOUT_S) as kafka:
        assert kafka.committed("billing") == {("before", 0): 7}


def test_controller_count_does_not_raise_default_replication_factor() -> None:
    voters = ",".join(f"{node}@{HOST}:{21000 + node}" for node in (7, 8, 9))
    settings = ("node.id=1", "process.roles=broker", f"controller.quorum.voters={voters}")
    config = resolve(StartOptions(settings=settings), {}, dry=True).config
    assert (config["default.replication.factor"], config["offsets.topic.replication.factor"]) == (1, 1)
