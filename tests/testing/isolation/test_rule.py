"""Tests that a test sees no record of an earlier test, and that a running service receives each record once."""

import json
import re
from pathlib import Path

import pytest

from tests.helpers.selections import all_cases, each_value, pairwise, parameters
from tests.testing.pytest_runs import run

CHOICES = {
    "mode": ["topics", "reset", "Cluster.reset", "Cluster.isolated"],
    "client": ["kafka-python", "confluent", "aiokafka"],
    "style": ["polling", "blocking"],
    "scope": ["session", "module", "function"],
    "order": ["kafka first", "kafka last", "kafka on request"],
    "creator": ["client", "fixture", "test"],
}
"""The creator `client` is whichever client first causes the automatic creation of the topic."""
CASES = pairwise(all_cases(CHOICES))


@pytest.mark.slow
@pytest.mark.parametrize("case", parameters(CASES, in_ci=each_value(CASES)))
def test_a_correct_service_passes_and_a_silent_one_fails(case, tmp_path, monkeypatch):
    monkeypatch.setenv("ISOLATION_CASE", json.dumps(case))
    services, suite = (Path(__file__).with_name(name).read_text() for name in ("services.py", "suite.py"))
    level = "reset" if case["mode"] == "reset" else "topics"
    options = ("-rfE", "--tb=short", "-p", "no:asyncio", "-o", f"kafka_isolation={level}")
    output = run(tmp_path, *options, code=1, services=services, test_suite=suite)
    assert re.findall(r"^(?:FAILED|ERROR) \S+\[(\w+)", output, re.MULTILINE) == ["silent"], output
    assert "1 failed, 5 passed" in output
    assert "kafka.assert_produced(OUTPUT, values[0]" in output
