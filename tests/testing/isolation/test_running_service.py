"""Tests the mode `records` with a service that runs as a process of its own, on its client's default settings."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.helpers.selections import all_cases, each_value, pairwise, parameters
from tests.testing.pytest_runs import PATIENCE_S, run

CHOICES = {
    "client": ["kafka-python", "kafka-python-2.0", "confluent", "aiokafka"],
    "start": ["earliest", "latest", "assign"],
    "scope": ["session", "function"],
    "brokers": [1, 3],
}
CASES = all_cases(CHOICES)
OLD_CLIENT = "kafka-python==2.0.2" if sys.version_info < (3, 12) else "kafka-python==2.0.6"
"""Python 3.12 cannot import 2.0.2."""


@pytest.fixture(scope="session")
def old_client(tmp_path_factory):
    """Install kafka-python 2.0 from the package index, and return its directory."""
    directory = tmp_path_factory.mktemp("old-client")
    command = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--target", directory, OLD_CLIENT]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S)
    assert done.returncode == 0, f"cannot install {OLD_CLIENT}:\n{done.stderr}"
    return directory


@pytest.mark.slow
@pytest.mark.parametrize("case", parameters(CASES, in_ci=each_value(pairwise(CASES))))
def test_a_correct_service_passes_and_a_silent_one_fails(case, request, tmp_path, monkeypatch):
    env = {"PYTHONPATH": str(request.getfixturevalue("old_client"))} if case["client"] == "kafka-python-2.0" else {}
    monkeypatch.setenv("ISOLATION_CASE", json.dumps(case | {"env": env}))
    copier, suite = (Path(__file__).with_name(name).read_text() for name in ("copier.py", "copier_suite.py"))
    settings = ("-o", "kafka_isolation=records", "-o", f"blumfeld_broker=brokers={case['brokers']}")
    options = ("-rfE", "--tb=short", "-p", "no:asyncio", *settings)
    output = run(tmp_path, *options, code=1, copier=copier, test_suite=suite)
    assert re.findall(r"^(?:FAILED|ERROR) \S+\[(\w+)", output, re.MULTILINE) == ["silent"], output
    assert "1 failed, 2 passed" in output
    assert 'kafka.assert_produced(OUTPUT, "order"' in output, output
