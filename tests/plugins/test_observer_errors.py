"""Tests that an observer's error fails its own test, wherever the broker runs."""

import re

import pytest

from tests.testing.pytest_runs import run

SUITE = """
from blumfeld.broker.middleware.observer_guard import FAILED_TO_OBSERVE, ObserverGuard
from blumfeld.testing import Cluster

def log_error(cluster):
    with open(cluster.broker.process.log_file, "a") as log:
        print(FAILED_TO_OBSERVE, file=log)

def test_shared(kafka_broker):
    log_error(kafka_broker)

def test_in_process():
    with ObserverGuard("observer"):
        raise KeyError

def test_stopped():
    with Cluster() as cluster:
        log_error(cluster)

def test_healthy(kafka_broker):
    pass
"""


@pytest.mark.slow
def test_only_the_tests_with_the_log_line_fail(tmp_path):
    output = run(tmp_path, "-p", "tests.plugins.observer_errors", code=1, test_suite=SUITE)
    assert re.findall(r"ERROR at teardown of test_(\w+)", output) == ["shared", "in_process", "stopped"]
