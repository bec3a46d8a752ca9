"""Measures how many seconds the pytest fixtures add to a test suite.

Run it with `python -m bench fixture`. It runs pytest with no other plugins on three suites: one without a broker, one
with a single test that uses a broker, and one that also sets up an extra broker and a three-node cluster.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.bytecode import keep_bytecode

CONFTEST = """
def pytest_runtest_logreport(report):
    if report.when == "setup":
        with open("setup", "a") as file:
            print(report.head_line, report.duration, file=file)
"""
SUITES = {
    "none": "def test_none(): pass",
    "first": """
def test_first(kafka):
    kafka.produce("orders", "two coffees")
    assert [record.value for record in kafka.consume("orders")] == [b"two coffees"]
""",
    "more": """
import pytest

def test_first(kafka): pass

@pytest.mark.kafka(config={"num.partitions": 3})
def test_one(kafka): pass

@pytest.mark.kafka(brokers=3)
def test_three(kafka): pass
""",
}


def measure(directory: Path) -> dict[str, float]:
    """Run each suite once and return the durations by label."""
    found = {}
    (directory / "conftest.py").write_text(CONFTEST)
    environment = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_PLUGINS": "blumfeld.testing.plugin"}
    for name, text in SUITES.items():
        (directory / f"test_{name}.py").write_text(text)
        (directory / "setup").unlink(missing_ok=True)
        begun = time.perf_counter()
        command = [sys.executable, "-m", "pytest", "-q", "-c", os.devnull, "--rootdir", ".", f"test_{name}.py"]
        subprocess.run(command, cwd=directory, env=environment, stdout=subprocess.DEVNULL, check=True)
        found[name] = time.perf_counter() - begun
    setup = dict(line.split() for line in (directory / "setup").read_text().splitlines())
    return {
        "pytest without a broker": found["none"],
        "pytest with one test that uses a broker": found["first"],
        "setup of an additional broker": float(setup["test_one"]),
        "setup of a three-node cluster": float(setup["test_three"]),
    }


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=9)
    rounds = parser.parse_args(arguments).rounds
    keep_bytecode()
    with TemporaryDirectory() as directory:
        measured = [measure(Path(directory)) for _ in range(rounds)]
    print("| seconds | median | minimum |\n|---|---:|---:|")
    for name in measured[0]:
        values = [each[name] for each in measured]
        print(f"| {name} | {statistics.median(values):.2f} | {min(values):.2f} |")
    return 0
