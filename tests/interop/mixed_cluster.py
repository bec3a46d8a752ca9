"""Starts clusters that have both Blumfeld and Apache Kafka nodes."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from blumfeld.node.ports import free_port
from blumfeld.testing import Kafka
from tests.helpers.forked_broker import ForkedBroker
from tests.interop.java import java_command, require_java
from tests.interop.java_tools import tool
from tests.interop.kafka_controller import CLUSTER_ID, HOST, NAME

READY_S = 60.0
CONTROLLER, OURS, THEIRS = 1, 5, 6


class Ports:
    """Free ports, by node."""

    def __init__(self, *nodes: int) -> None:
        self.taken: dict[int, int] = {}
        for node in nodes:
            self.taken[node] = free_port(HOST, set(self.taken.values()))

    def __getitem__(self, node: int) -> int:
        return self.taken[node]

    def properties(self, home: Path, node: int) -> dict[str, str]:
        """Return the properties of a node that bootstraps its quorum from the controller's port."""
        is_controller = node == CONTROLLER
        return {
            "node.id": str(node),
            "process.roles": "controller" if is_controller else "broker",
            "listeners": f"{NAME if is_controller else 'PLAINTEXT'}://{HOST}:{self[node]}",
            "controller.listener.names": NAME,
            "controller.quorum.bootstrap.servers": f"{HOST}:{self[CONTROLLER]}",
            "log.dirs": str(home / str(node)),
            "offsets.topic.replication.factor": "1",
            "offsets.topic.num.partitions": "1",
            "transaction.state.log.replication.factor": "2",
            "transaction.state.log.min.isr": "1",
            "transaction.state.log.num.partitions": "4",
            "default.replication.factor": "2",
        }


@contextmanager
def ours(home: Path, node: int, properties: Mapping[str, str]) -> Iterator[ForkedBroker]:
    """Format and run a Blumfeld node, yielding once it is ready."""
    settings = [part for name, value in properties.items() for part in ("--set", f"{name}={value}")]
    subprocess.run(
        [sys.executable, "-m", "blumfeld", "format", "--cluster-id", CLUSTER_ID, *settings],
        check=True,
        capture_output=True,
    )
    process = ForkedBroker(
        ["up", "--profile", "dev", *settings],
        ready_file=str(home / f"{node}.ready"),
        log_file=str(home / f"{node}.log"),
    )
    process.start()
    try:
        process.wait_ready(READY_S)
        yield process
    finally:
        code = process.stop()
    assert code == 0
    assert "Traceback" not in process.tail(1000)


@contextmanager
def kafka_broker(home: Path, properties: Mapping[str, str]) -> Iterator[subprocess.Popen[bytes]]:
    """Format and start an Apache Kafka broker."""
    file = home / "server.properties"
    protocols = {"listener.security.protocol.map": f"{NAME}:PLAINTEXT,PLAINTEXT:PLAINTEXT"}
    file.write_text("".join(f"{name}={value}\n" for name, value in {**protocols, **properties}.items()))
    tool("kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", str(file))
    command = java_command(require_java())
    with (home / "server.log").open("wb") as log:
        process = subprocess.Popen([*command, "kafka.Kafka", str(file)], stdout=log, stderr=log)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def nodes(kafka: Kafka) -> set[int]:
    """Return the broker IDs in the Metadata response."""
    return {broker.node_id for broker in kafka._run(kafka._cluster.metadata()).brokers}
