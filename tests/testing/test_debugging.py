"""Tests what a developer needs to debug a test: calls from a debugger's console, and a service's output in CI."""

from xml.etree import ElementTree

import pytest

from tests.testing.pytest_runs import run

pytestmark = pytest.mark.slow

THREADS = """
import threading
import pytest
from blumfeld.control.client import Control

def is_hidden(thread):
    return all(vars(thread).get(name) for name in ("pydev_do_not_trace", "is_pydev_daemon_thread"))

@pytest.mark.kafka(brokers=2)
def test_it(kafka, kafka_registry):
    kafka.run(["python", "-c", "import time; time.sleep(600)"])
    kafka.seed({"topics": {"orders": {"records": ["tea"]}}})
    Control(kafka.cluster.control_url).call("faults")
    kafka.assert_produced("orders", lambda _: not is_hidden(threading.current_thread()))
    kafka.wait_until(lambda: all(map(is_hidden, set(threading.enumerate()) - {threading.main_thread()})))
"""

FAILURE = """
def test_fails(kafka):
    service = kafka.run(["python", "-uc", "import time; print('cooking'.upper()); time.sleep(600)"])
    kafka.wait_until(lambda: service.output, timeout=60)
    assert False

def test_passes():
    pass
"""


def test_a_debugger_pauses_a_predicate_and_no_helper_thread(tmp_path):
    run(tmp_path, test_it=THREADS)


@pytest.mark.parametrize(
    ("options", "copies"),
    [
        ("", 0),
        ("-o junit_logging=all", 1),
        ("-o junit_logging=system-out -o junit_log_passing_tests=false", 1),
        ("-o junit_logging=all -n 1", 1),
    ],
)
def test_junit_logging_includes_the_kafka_sections(tmp_path, options, copies):
    terminal = run(tmp_path, "--junitxml=report.xml", *options.split(), test_it=FAILURE, code=1)
    cases = ElementTree.parse(tmp_path / "report.xml").iter("testcase")
    failed, passed = (case.findtext("system-out", "") for case in cases)
    for text in ("COOKING", "Kafka state at failure"):
        assert terminal.count(text) == 1
        assert failed.count(text) == copies
        assert text not in passed
