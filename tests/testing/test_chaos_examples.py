"""Chaos mode fails the buggy services in examples/chaos, and passes their fixed versions."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.interop.node import require_kafkajs

EXAMPLES = Path(__file__).parents[2] / "examples" / "chaos"
PYTEST = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-p", "no:asyncio"]
TESTS = re.findall(r"^def (test_\w+)", (EXAMPLES / "test_services.py").read_text(encoding="utf-8"), re.MULTILINE)
CAUSES = {
    "test_each_order_is_placed_once": "are the same record.*`checkout`, which is not idempotent",
    "test_payments_add_up": "`ledger` then received offset 0 of payments-0 again",
    "test_the_latest_stock_level_is_stored": "A rebalance rejected.*`stock`.*Catch the commit's error",
    "test_no_signup_is_lost": "`signup` failed with.*no retry arrived",
    "test_each_sale_is_invoiced_once": "`billing` then received offset 0 of sales-0 again",
    "test_the_last_parcel_status_wins": "parcels-0 are (out of order|the same record).*`tracking`",
}


def run(*arguments):
    """Run the examples' tests, and return each test's outcome and pytest's output."""
    environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": "1"}
    done = subprocess.run(
        [*PYTEST, "-rA", *arguments], cwd=EXAMPLES, env=environment, capture_output=True, text=True, timeout=200
    )
    found = re.findall(r"^(PASSED|FAILED|ERROR) test_services.py::(\S+)", done.stdout, re.MULTILINE)
    return {test: outcome for outcome, test in found}, done.stdout + done.stderr


@pytest.fixture
def kafkajs(monkeypatch):
    monkeypatch.setenv("NODE_PATH", str(require_kafkajs()))


@pytest.mark.slow
def test_one_seed_fails_a_buggy_service_and_no_fixed_one():
    outcomes, output = run("--kafka-chaos=3", "-k", "not parcel")
    assert [outcome for test, outcome in outcomes.items() if "[fixed]" in test] == ["PASSED"] * 5, output
    assert "FAILED" in outcomes.values(), output


@pytest.mark.full
@pytest.mark.interop
@pytest.mark.parametrize("test", TESTS)
def test_a_buggy_service_fails_within_three_seeds_and_needs_at_most_two_faults(kafkajs, test):
    name = f"{test}[buggy]"
    for seed in (1, 2, 3):
        outcomes, output = run(f"--kafka-chaos={seed}", "--kafka-chaos-shrink", f"test_services.py::{name}")
        if outcomes != {name: "PASSED"}:
            break
    assert outcomes == {name: "FAILED"}, output
    # Shrinking prints this line only if the test passed without faults.
    assert re.search(r"Shrunk \d+ fault\(s\) to [12] in", output), output
    assert re.search(rf"^Likely cause: .*{CAUSES[test]}", output, re.MULTILINE), output
    replay = shlex.split(re.search(r"^To replay: pytest (.*)", output, re.MULTILINE)[1])
    outcomes, output = run(*replay)
    assert outcomes == {name: "FAILED"}, output


@pytest.mark.full
@pytest.mark.interop
@pytest.mark.parametrize("seed", range(1, 31))
def test_the_fixed_services_pass_thirty_seeds(kafkajs, seed):
    outcomes, output = run(f"--kafka-chaos={seed}", "-k", "fixed")
    assert outcomes == {f"{test}[fixed]": "PASSED" for test in TESTS}, output


@pytest.mark.full
@pytest.mark.interop
def test_the_fixed_services_have_no_audit_findings(kafkajs, tmp_path):
    outcomes, output = run(f"--kafka-audit-json={tmp_path / 'audit.json'}", "-k", "fixed")
    assert outcomes == {f"{test}[fixed]": "PASSED" for test in TESTS}, output
    assert json.loads((tmp_path / "audit.json").read_text(encoding="utf-8"))["findings"] == []
