"""Tests moving replicas between brokers and log directories with Apache Kafka's tools (KIP-113)."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from blumfeld.testing import Kafka
from tests.helpers.waiting import wait_until
from tests.interop.java_tools import JavaTools
from tests.interop.kafka_controller import HOST, NAME
from tests.interop.mixed_cluster import READY_S, Ports, ours

pytestmark = pytest.mark.java

ONE, TWO = 1, 2
REASSIGN = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"


def properties(home: Path, ports: Ports, node: int, controller: int) -> dict[str, str]:
    """Return the properties of a broker with two log directories. Node 1 is also the controller."""
    listeners = f"PLAINTEXT://{HOST}:{ports[node]}"
    return {
        "node.id": str(node),
        "process.roles": "broker,controller" if node == ONE else "broker",
        "listeners": f"{listeners},{NAME}://{HOST}:{controller}" if node == ONE else listeners,
        "controller.listener.names": NAME,
        "controller.quorum.bootstrap.servers": f"{HOST}:{controller}",
        "log.dirs": f"{home}/{node}a,{home}/{node}b",
        "offsets.topic.replication.factor": "1",
    }


def test_reassignment_adds_a_replica_and_moves_log_directories(tmp_path: Path) -> None:
    ports = Ports(ONE, TWO, 3)
    nodes = [ours(tmp_path, node, properties(tmp_path, ports, node, ports[3])) for node in (ONE, TWO)]
    tools = JavaTools()
    try:
        with nodes[0], nodes[1], Kafka(f"{HOST}:{ports[ONE]}", timeout_s=READY_S) as kafka:
            servers = ("--bootstrap-server", f"{HOST}:{ports[ONE]}")
            tools.run("TopicCommand", *servers, "--create", "--topic", "t", "--replica-assignment", "1")
            kafka.produce("t", *map(str, range(500)))
            wait_until(lambda: len(log_dirs_of_partition(tools, servers)) == 1, "the partition has a log directory")
            (log_dir,) = log_dirs_of_partition(tools, servers)
            other = str(tmp_path / ("1b" if log_dir.endswith("a") else "1a"))
            plan = tmp_path / "plan.json"
            partition = {"topic": "t", "partition": 0, "replicas": [1, 2], "log_dirs": [other, f"{tmp_path}/2b"]}
            plan.write_text(json.dumps({"version": 1, "partitions": [partition]}))
            arguments = (*servers, "--reassignment-json-file", str(plan))
            throttles = ("--throttle", "100000000", "--replica-alter-log-dirs-throttle", "100000000")
            done = tools.run(REASSIGN, *arguments, "--execute", *throttles)
            assert "Successfully started partition reassignment for t-0" in done
            assert f"Successfully started moving log directory to {other} for replica t-0 with broker 1" in done
            wait_until(
                lambda: "still in progress" not in tools.run(REASSIGN, *arguments, "--verify"),
                "the reassignment is complete",
            )
            output = tools.run(REASSIGN, *arguments, "--verify")
            assert "Reassignment of partition t-0 is completed." in output
            for replica in ("t-0-1", "t-0-2"):
                assert f"Reassignment of replica {replica} completed successfully." in output
            assert sorted(log_dirs_of_partition(tools, servers)) == sorted(partition["log_dirs"])
            assert kafka.isr("t") == [ONE, TWO]
            assert [record.value for record in kafka.consume("t")] == [b"%d" % n for n in range(500)]
    finally:
        tools.close()


def log_dirs_of_partition(tools: JavaTools, servers: tuple[str, ...]) -> list[str]:
    """Return the log directories that contain the partition."""
    output = tools.run("LogDirsCommand", *servers, "--describe", "--topic-list", "t")
    brokers = json.loads(output.splitlines()[-1])["brokers"]
    return [directory["logDir"] for broker in brokers for directory in broker["logDirs"] if directory["partitions"]]
