"""Tests of the cluster's control port, chaos mode and the pytest notice under `blumfeld run`."""

from __future__ import annotations

import re
import sys
from pathlib import Path

import pytest

from tests.cli.shell import blumfeld

PRELUDE = """
import json, os, sys
from blumfeld.testing import ControlError, Kafka
from blumfeld.launch.cluster_control.client import Control

port, servers = Control(os.environ["BLUMFELD_CLUSTER_CONTROL"]), os.environ["KAFKA_BOOTSTRAP_SERVERS"]
"""
KILL_AND_RESTART = """
before = port.call("brokers")
assert os.environ["BLUMFELD_CONTROL"] == before[0]["control"] != port.url
port.call("snapshots/save", name="empty")
port.call("snapshots/restore", name="empty")
port.call("reset")
assert port.call("brokers/kill", broker=1)[0]["state"] == "stopped"
after = port.call("brokers/restart", broker=1)
assert [broker["port"] for broker in after] == [broker["port"] for broker in before]
assert after[0]["pid"] != before[0]["pid"]
with open(os.environ["BLUMFELD_READY_FILE"]) as file:
    assert json.load(file)["control"]["1"] == after[0]["control"]
with Kafka(servers.split(",")[0], timeout_s=60) as kafka:
    kafka.produce("orders", "two coffees")
port.call("brokers/kill")
assert port.call("brokers/start")[-1]["state"] == "running"
port.call("brokers/kill")
"""
LOSE_A_RESPONSE = """
from confluent_kafka import Producer

producer = Producer({"bootstrap.servers": servers, "client.id": "waiter"})
producer.produce("orders", b"two coffees")
assert producer.flush(60) == 0
with Kafka(servers) as kafka:
    count = len(kafka.consume("orders"))
port.call("brokers/restart")
sys.exit(10 + count)
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [[], ["--brokers", "3"], pytest.param(["--brokers", "3", "--restart"], marks=pytest.mark.full)],
    ids=["one", "three", "restart"],
)
def test_the_command_kills_and_restarts_brokers(options: list[str]) -> None:
    done = blumfeld("run", *options, "--", sys.executable, "-c", PRELUDE + KILL_AND_RESTART)
    assert (done.returncode, done.stderr) == (0, "")


def test_a_secured_single_broker_has_a_secret_and_cannot_be_killed() -> None:
    script = f"{PRELUDE}assert port.url.count('/') == 3\nport.call('reset')\nport.call('brokers/kill')"
    done = blumfeld("run", "--user", "alice:secret", "--", sys.executable, "-c", script)
    assert "cannot stop or restart a single broker with TLS, authentication or a console" in done.stderr


@pytest.mark.slow
def test_a_failed_command_shows_the_faults_and_the_seed(tmp_path: Path) -> None:
    done = blumfeld("run", "--chaos", "5", "--data", str(tmp_path), sys.executable, "-c", PRELUDE + LOSE_A_RESPONSE)
    assert done.returncode == 12, done.stderr
    assert "broker 1: lost response: PRODUCE for orders-0 from waiter" in done.stderr
    assert done.stderr.endswith("To repeat the run, use --chaos=5\n")


def test_the_command_is_not_taken_as_the_seed() -> None:
    done = blumfeld("run", "--chaos", "pytest", "tests")
    assert done.returncode == 2
    assert "put -- before the command" in done.stderr


@pytest.mark.slow
def test_pytest_reports_the_second_broker_and_inherits_the_seed(tmp_path: Path) -> None:
    (tmp_path / "test_one.py").write_text(
        "import os\n"
        "def test_one(kafka):\n"
        "    assert kafka.bootstrap_servers != os.environ['KAFKA_BOOTSTRAP_SERVERS']\n"
        "    assert kafka.cluster.control().call('chaos') is not None\n"
    )
    quick = ["-q", "-W", "error", "-p", "no:hypothesispytest", "-p", "no:asyncio"]
    done = blumfeld("run", "--chaos", "--", sys.executable, "-m", "pytest", *quick, str(tmp_path))
    assert done.returncode == 0, done.stdout
    assert re.search(r"fixtures and \$KAFKA_BOOTSTRAP_SERVERS \(127.0.0.1:\d+\) name different brokers", done.stdout)
    (seed,) = re.findall(r"chaos seed  (\d+)", done.stderr)
    assert f"--kafka-chaos={seed}\n" in done.stdout
