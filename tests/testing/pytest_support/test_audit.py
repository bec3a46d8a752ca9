"""Tests of `pytest --kafka-audit` and `blumfeld run --audit`."""

import json
import subprocess
import sys

import pytest

PYTEST = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-p", "no:asyncio"]
RUN = [sys.executable, "-m", "blumfeld", "run"]
SUITE = """
import os
from confluent_kafka import Producer

def write(servers, name):
    producer = Producer({"bootstrap.servers": servers, "client.id": name, "acks": 1})
    producer.list_topics("orders", timeout=30)
    producer.produce("orders", b"two coffees")
    assert producer.flush(30) == 0

def test_fixture(kafka):
    kafka.produce("orders", "from the fixture's own client")
    write(kafka.bootstrap_servers, "till")

def test_variable():
    if "BLUMFELD_AUDIT" in os.environ:
        write(os.environ["KAFKA_BOOTSTRAP_SERVERS"], "kiosk")
"""
RESTARTS = """
from blumfeld.testing import Cluster

def test_restarts():
    with Cluster() as cluster:
        cluster.brokers[1].kill()
        cluster.brokers[1].restart()
        cluster.kafka.produce("orders", "observed")
        cluster.brokers[1].kill()
        cluster.brokers[1].start()
"""


def run(directory, *command, suite=SUITE):
    (directory / "test_shop.py").write_text(suite)
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=200)
    return done.returncode, done.stdout + done.stderr


def reported(directory):
    findings = json.loads((directory / "audit.json").read_text())["findings"]
    return {(finding["name"], finding["client_id"], finding["test"]) for finding in findings}


@pytest.mark.slow
@pytest.mark.parametrize("workers", ["0", pytest.param("2", marks=pytest.mark.full)])
def test_pytest_reports_ignores_and_fails(tmp_path, workers):
    options = "--kafka-audit-fail", "--kafka-audit-json", "audit.json", "--kafka-audit-ignore", "no-idempotence"
    code, output = run(tmp_path, *PYTEST, "-n", workers, *options)
    assert (code, "2 passed" in output) == (1, True), output
    assert "1 finding(s), 1 ignored\nweak-acks (1)\n  test_shop.py::test_fixture: Producer `till`" in output
    assert reported(tmp_path) == {("weak-acks", "till", "test_shop.py::test_fixture")}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "expected"),
    [(["--audit"], 0), pytest.param(["--audit-fail", "--brokers=3"], 1, marks=pytest.mark.full)],
)
def test_run_reports_its_cluster_and_the_fixtures_once(tmp_path, options, expected):
    options = *options, "--audit-json", "audit.json", "--audit-ignore=no-idempotence"
    code, output = run(tmp_path, *RUN, *options, "--", *PYTEST)
    assert (code, output.count("Kafka audit:")) == (expected, 1), output
    assert reported(tmp_path) == {
        ("weak-acks", "till", "test_shop.py::test_fixture"),
        ("weak-acks", "kiosk", "test_shop.py::test_variable"),
    }


@pytest.mark.slow
def test_a_broker_that_was_started_without_waiting_is_reported_as_unobserved(tmp_path):
    code, output = run(tmp_path, *PYTEST, "--kafka-audit-fail", suite=RESTARTS)
    assert (code, "1 passed" in output) == (1, True), output
    assert "1 finding(s)\nincomplete-evidence (1)\n  Broker 1 was not observed after" in output


@pytest.mark.slow
@pytest.mark.full
@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ([*RUN, "--audit-fail", "--", sys.executable, "-c", ""], "No client used an audited broker."),
        ([*RUN, "--", *PYTEST, "--kafka-audit-fail", "-k", "variable"], "`blumfeld run` was not audited."),
    ],
)
def test_a_run_that_checked_nothing_fails(tmp_path, command, expected):
    code, output = run(tmp_path, *command)
    assert (code, expected in output) == (1, True), output


@pytest.mark.slow
def test_an_unknown_name_is_a_usage_error(tmp_path):
    code, output = run(tmp_path, *RUN, "--audit", "--audit-ignore=acks", "--", sys.executable)
    assert code == 2
    assert "unknown finding 'acks'; the findings are mixed-partitioners" in output


LENIENT = "audit-ignore=no-idempotence,weak-acks"
AUDITED_PYTEST = [*PYTEST, "--kafka-audit-fail", f"--kafka-{LENIENT}"]
AUDITED_RUN = [*RUN, "--audit-fail", f"--{LENIENT}", "--", *AUDITED_PYTEST]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "test", "note_count"),
    [
        (AUDITED_PYTEST, "test_fixture", 0),
        pytest.param([*AUDITED_PYTEST, "-n", "1"], "test_fixture", 0, marks=pytest.mark.full),
        (AUDITED_RUN, "test_fixture", 0),
        pytest.param(AUDITED_RUN, "test_variable", 0, marks=pytest.mark.full),
        pytest.param(AUDITED_RUN, "test_own_client", 1, marks=pytest.mark.full),
    ],
)
def test_an_application_on_any_audited_broker_is_evidence(tmp_path, command, test, note_count):
    suite = SUITE + "\ndef test_own_client(kafka):\n    kafka.produce('orders', 'coffee')\n"
    code, output = run(tmp_path, *command, "-k", test, suite=suite)
    assert code == 0, output
    assert output.count("not exercised") == note_count, output
