"""The administration commands against a cluster of two Apache Kafka brokers."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from tests.cli.operations import VALUES, consumed, create, partitions, replicas, run_suggestion, wait_for_problems
from tests.cli.shell import Shell, overrides
from tests.helpers.waiting import wait_until
from tests.interop.java import require_java
from tests.interop.kafka import SHORT_SESSION, ApacheKafka, free_ports

pytestmark = [pytest.mark.java, pytest.mark.full]


def test_admin_commands_reassign_reconfigure_and_repair_apache_kafka(tmp_path: Path) -> None:
    jars = require_java()
    port, unused = free_ports(2)
    common = {**SHORT_SESSION, "auto.leader.rebalance.enable": "false"}
    with ApacheKafka(tmp_path / "1", jars, properties=common) as first:
        broker_only = {
            **common,
            "node.id": "2",
            "process.roles": "broker",
            "listeners": f"PLAINTEXT://127.0.0.1:{port}",
            "controller.quorum.bootstrap.servers": f"127.0.0.1:{first.controller_port}",
        }
        second = ApacheKafka(tmp_path / "2", jars, ports=(port, unused), properties=broker_only, standalone=False)
        with second:
            shell = Shell(cast("Any", SimpleNamespace(bootstrap_servers=first.bootstrap_servers)))
            wait_until(lambda: len(shell.json("brokers")) == 2)
            create(shell, "orders", "1", 2)
            create(shell, "single", "2")
            shell("consume", "orders", "--group", "kitchen", "--from-start", "-n", "1")
            run_suggestion(wait_for_problems(shell, "internal-topics")["internal-topics"])
            standing = {"leader.replication.throttled.rate": "5000000"}
            shell("brokers", "alter", "2", "-c", "leader.replication.throttled.rate=5000000")
            shell("reassign", "-t", "orders", "-r", "2", "--throttle", "10M", "--execute")
            wait_until(lambda: (overrides(shell, 1), overrides(shell, 2)) == ({}, standing))
            assert sorted(replicas(shell, "orders")) == [[1, 2], [2, 1]]
            wait_until(lambda: shell.json("describe", "orders")["configs"] == {})
            shell("reassign", "-t", "orders", "--replicas", "2,1", "--execute", "--no-wait")
            shell("elect-leaders", "--all")
            wait_until(lambda: [each["leader"] for each in partitions(shell, "orders")] == [2, 2])
            altered = shell.json("topics", "alter", "orders", "-c", "retention.ms=3600000", "-p", "3")
            assert altered == {"topic": "orders", "partitions": 3, "configs": {"retention.ms": "3600000"}}
            for broker in ("2", "--all"):
                altered = shell.json("brokers", "alter", broker, "-c", "message.max.bytes=2000000")
                assert altered["configs"] == {"message.max.bytes": "2000000"}
            assert shell.json("reassign", "--cancel") == []
            wait_for_problems(shell)

            second.kill()
            found = wait_for_problems(shell, "dead-broker", "offline-partitions", "under-replicated-partitions")
            assert "Broker 2 is unregistered" in run_suggestion(found["dead-broker"])
            wait_for_problems(shell)
            assert consumed(shell, "orders") == sorted(VALUES)
            assert consumed(shell, "single") == []
