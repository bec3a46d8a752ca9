"""Chaos mode fails the buggy services in examples/chaos, and passes their fixed versions."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.interop.node import require_kafkajs

EXAMPLES = Path(__file__).parents[2] / "examples" / "chaos"
PYTEST = [sys.executable, "-m", "pytest", "-p", "no:hypothesispytest", "-p", "no:cacheprovider", "-p", "no:asyncio"]
TESTS = re.findall(r"^def (test_\w+)", (EXAMPLES / "test_services.py").read_text(encoding="utf-8"), re.MULTILINE)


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
def test_a_buggy_service_passes_without_chaos_and_fails_within_three_seeds(kafkajs, test):
    name = f"{test}[buggy]"
    outcomes, output = run(f"test_services.py::{name}")
    assert outcomes == {name: "PASSED"}, output
    assert any(run(f"--kafka-chaos={seed}", f"test_services.py::{name}")[0] == {name: "FAILED"} for seed in (1, 2, 3))


@pytest.mark.full
@pytest.mark.interop
@pytest.mark.parametrize("seed", range(1, 31))
def test_the_fixed_services_pass_thirty_seeds(kafkajs, seed):
    outcomes, output = run(f"--kafka-chaos={seed}", "-k", "fixed")
    assert outcomes == {f"{test}[fixed]": "PASSED" for test in TESTS}, output
