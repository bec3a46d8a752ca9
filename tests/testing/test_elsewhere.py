"""Runs the fixture tests against Apache Kafka, skipping those that control brokers."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.interop.java import require_java
from tests.interop.kafka import ApacheKafka

HERE = Path(__file__).parent
SUITE = [
    "test_assertions.py",
    "faults/test_clock.py",
    "faults/test_request_faults.py",
    "test_kafka.py",
    "test_transactions.py",
]
PATIENCE_S = 200.0


@pytest.mark.java
@pytest.mark.full
def test_the_suite_runs_against_apache_kafka(tmp_path: Path) -> None:
    with ApacheKafka(tmp_path / "kafka", require_java()) as kafka:
        command = [sys.executable, "-m", "pytest", "-q", "-rs", "--kafka", kafka.bootstrap_servers]
        files = [str(HERE / name) for name in SUITE]
        done = subprocess.run([*command, *files], capture_output=True, text=True, timeout=PATIENCE_S)
    assert done.returncode == 0, done.stdout + done.stderr
    ran = re.search(r"(\d+) passed", done.stdout)
    assert ran
    assert int(ran[1]) >= 20
    skipped = [line for line in done.stdout.splitlines() if line.startswith("SKIPPED")]
    assert skipped
    assert all("this test controls its broker," in line for line in skipped), skipped
