"""Tests of the cluster's control port, chaos mode and the pytest notice under `blumfeld run`."""

from __future__ import annotations

import json
import re
import sys
from pathlib import Path

import pytest

from tests.cli.shell import blumfeld

pytestmark = pytest.mark.slow

PRELUDE = """
import json, os, sys
from blumfeld.testing import ControlError, Kafka
from blumfeld.control.client import Control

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


def test_a_failed_command_shows_the_faults_and_the_seed(tmp_path: Path) -> None:
    done = blumfeld("run", "--chaos", "6", "--data", str(tmp_path), sys.executable, "-c", PRELUDE + LOSE_A_RESPONSE)
    assert done.returncode == 12, done.stderr
    assert "broker 1: lost response: PRODUCE for orders-0 from waiter" in done.stderr
    assert done.stderr.endswith("To repeat the run, use --chaos=6\n")


def test_the_command_is_not_taken_as_the_seed() -> None:
    done = blumfeld("run", "--chaos", "pytest", "tests")
    assert done.returncode == 2
    assert "put -- before the command" in done.stderr


def test_pytest_reports_the_second_broker_and_inherits_the_seed(tmp_path: Path) -> None:
    (tmp_path / "test_one.py").write_text(
        "import os\n"
        "def test_one(kafka):\n"
        "    assert kafka.bootstrap_servers != os.environ['KAFKA_BOOTSTRAP_SERVERS']\n"
        "    assert kafka.cluster.control().call('chaos') is not None\n"
    )
    quick = ["-q", "-W", "error", "-p", "no:asyncio"]
    done = blumfeld("run", "--chaos", "--", sys.executable, "-m", "pytest", *quick, str(tmp_path))
    assert done.returncode == 0, done.stdout
    assert re.search(r"fixtures and \$KAFKA_BOOTSTRAP_SERVERS \(127.0.0.1:\d+\) name different brokers", done.stdout)
    (seed,) = re.findall(r"chaos seed  (\d+)", done.stderr)
    assert f"--kafka-chaos={seed}\n" in done.stdout


CHAOS_SUITE = """
import os, pytest
from blumfeld.testing import Kafka
from confluent_kafka import Producer

def copies(topic, client_id="till"):
    servers = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
    with Kafka(servers) as kafka:
        kafka.topic(topic)
        producer = Producer({"bootstrap.servers": servers, "client.id": client_id})
        for _ in range(2):
            producer.produce(topic, b"x")
            assert producer.flush(60) == 0
        return len(kafka.consume(topic)) / 2

def test_written_once():
    assert copies("first") == 1

@pytest.mark.no_kafka_chaos
def test_opted_out():
    assert copies("second") == 1

@pytest.mark.kafka_chaos(faults="retries")
def test_retries_only():
    assert copies("third") == 1

def test_exempt_by_the_ini_file():
    assert copies("fourth", "setup-1") == 1

if __name__ == "__main__":
    raise SystemExit(3 if [copies(topic) for topic in "abc"][1] > 1 else 0)
"""


def run_suite(directory: Path, options: list[str], *pytest_options: str):
    (directory / "test_suite.py").write_text(CHAOS_SUITE)
    (directory / "pytest.ini").write_text("[pytest]\nkafka_chaos_exempt = client:setup-*\n")
    quick = ["-q", "--strict-markers", "-p", "no:asyncio", *pytest_options]
    command = [sys.executable, "-m", "pytest", *quick, str(directory)]
    return blumfeld("run", "--chaos=5", "--chaos-faults", "lost-response", *options, "--", *command)


def test_pytest_controls_the_cluster_for_each_test(tmp_path: Path) -> None:
    log = tmp_path / "faults.jsonl"
    done = run_suite(tmp_path, ["--chaos-log", str(log)])
    assert "1 failed, 3 passed" in done.stdout, done.stdout
    assert "lost response: PRODUCE for first-0 from till" in done.stdout
    assert "To repeat: blumfeld run --chaos=5 --chaos-faults=lost-response " in done.stdout
    faults = [json.loads(line) for line in log.read_text().splitlines()]
    assert {(fault["test"], fault["group"]) for fault in faults} == {("test_suite.py::test_written_once", "duplicates")}
    assert f"injected {len(faults)} fault(s)." in done.stderr


@pytest.mark.full
def test_xdist_workers_warn_about_the_shared_cluster(tmp_path: Path) -> None:
    done = run_suite(tmp_path, [], "-n", "2")
    assert "its faults cannot be attributed to tests" in done.stdout
    assert "lost response: PRODUCE for first-0 from till" in done.stderr


@pytest.mark.full
def test_a_failed_pytest_test_is_shrunk_alone(tmp_path: Path) -> None:
    # As with a minimum coverage, the session fails even if its tests pass.
    (tmp_path / "conftest.py").write_text("def pytest_sessionfinish(session):\n    session.exitstatus = 1\n")
    done = run_suite(tmp_path, ["--chaos-shrink"], f"--junitxml={tmp_path / 'report.xml'}")
    assert 'tests="4"' in (tmp_path / "report.xml").read_text()
    replay = r"To replay: \S+test_written_once blumfeld run .* --chaos-replay=lost-response:PRODUCE:first:\d --"
    assert re.search(replay, done.stderr), done.stderr


@pytest.mark.full
def test_the_faults_of_passed_tests_do_not_explain_another_failure(tmp_path: Path) -> None:
    (tmp_path / "test_more.py").write_text(
        "from test_suite import copies\ndef test_tolerant(): assert copies('fifth')\ndef test_broken(): assert False\n"
    )
    done = run_suite(tmp_path, [], "-k", "tolerant or broken")
    assert "No fault was injected" in done.stdout
    assert "pytest has listed the faults" in done.stderr
    assert "fifth-0" not in done.stderr


@pytest.mark.full
def test_any_command_is_shrunk(tmp_path: Path) -> None:
    done = blumfeld("run", "--chaos=0", "--chaos-shrink", "--", sys.executable, "-c", CHAOS_SUITE)
    assert done.returncode == 3
    assert re.search(r"--chaos-replay=[a-z-]+:PRODUCE:b:\d -- ", done.stderr), done.stderr


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--chaos-exempt", "till"], "write client:ID, group:ID or topic:NAME"),
        (["--chaos-shrink", "--data", "kept"], "remove --data"),
    ],
)
def test_invalid_chaos_options_are_usage_errors(options: list[str], message: str) -> None:
    done = blumfeld("run", *options, "--", "true")
    assert done.returncode == 2
    assert message in done.stderr


NAMED_TESTS = """
from confluent_kafka import Producer

def write(topic):
    with Kafka(servers) as kafka:
        kafka.topic(topic)
        producer = Producer({"bootstrap.servers": servers, "client.id": "till", "log_level": 0})
        producer.produce(topic, "tea")
        assert producer.flush(60) == 0
        return [record.value for record in kafka.consume(topic)]

def test(name, result):
    port.call("tests/start", name=name)
    actual = result()
    port.call("tests/end", name=name, failed=name != "tolerant", message=f"got {actual}, want {[b'tea']}")

if sys.argv[1] == "unnamed":
    write("harmless")
else:
    test("tolerant", lambda: write("harmless"))
    test("unrelated", lambda: 3)
    test("strict", lambda: write("orders"))
    test("outer", lambda: test("inner", lambda: write("shared")))
sys.exit(1)
"""


def run_named(argument: str, *options: str) -> str:
    replay = "--chaos-replay=timeout-after-write:PRODUCE:*:1"
    return blumfeld("run", replay, *options, "--", sys.executable, "-c", PRELUDE + NAMED_TESTS, argument).stderr


def test_any_runner_can_name_its_tests(tmp_path: Path) -> None:
    log, audit = tmp_path / "faults.jsonl", tmp_path / "audit.json"
    output = run_named("named", f"--chaos-log={log}", f"--audit-json={audit}")
    assert "Failed test unrelated:\n  No fault was injected" in output, output
    assert "Failed test strict:\n  Likely cause: Offsets 0 and 1 of orders-0" in output
    assert "Failed test inner:\n  Other tests ran at the same time" in output
    assert "Failed test outer:\n  Other tests ran at the same time" in output
    assert output.count("Likely cause") == 1
    faults = [json.loads(line) for line in log.read_text().splitlines()]
    assert [(fault["resource"], fault.get("test"), fault.get("test_failed")) for fault in faults] == [
        ("harmless", "tolerant", False),
        ("orders", "strict", True),
        ("shared", None, None),
    ]
    assert "tolerant" in {finding["test"] for finding in json.loads(audit.read_text())["findings"]}


@pytest.mark.full
def test_no_cause_is_named_if_the_tests_are_unknown() -> None:
    output = run_named("unnamed")
    assert "Observed: Offsets 0 and 1 of harmless-0" in output
    assert "--chaos-shrink" in output
    assert "Likely cause" not in output
