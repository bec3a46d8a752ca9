"""Tests that the examples in the simulation guide work as described and are deterministic.

The ten-minute example runs in full with `--full`; otherwise only its first minute runs.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.testing.examples import examples

PAGE = Path(__file__).parents[3] / "docs" / "guides" / "simulation.md"
STARTUP_CALLS = 3_000_000
CALLS_PER_ORDER = 45_000
"""The limit on function calls for one order, which takes one simulated second."""
PATIENCE_S = 900.0
"""The wall-clock timeout, with headroom for a loaded machine."""

_TWICE = """
import cProfile
from blumfeld.testing.simulation import Universe
close = Universe.close
def tell(universe):
    print(universe.fingerprint)
    close(universe)
Universe.close = tell
import test_example
with cProfile.Profile() as profile:
    test_example.test_every_order_is_served()
print(sum(entry.callcount for entry in profile.getstats()))
"""


def _begin(tmp_path: Path, *command: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, *command],
        cwd=tmp_path,
        env={**os.environ, "PYTHONHASHSEED": "0"},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


@pytest.mark.slow
@pytest.mark.timeout(PATIENCE_S)
@pytest.mark.parametrize("orders", [60, pytest.param(600, marks=pytest.mark.full)])
def test_simulated_minutes_are_cheap_and_deterministic(orders: int, tmp_path: Path) -> None:
    whole = examples(PAGE)[0]
    assert whole.count("range(600)") == 2
    (tmp_path / "test_example.py").write_text(whole.replace("range(600)", f"range({orders})"))
    runs = [_begin(tmp_path, "-c", _TWICE) for _ in range(2)]
    outputs = [run.communicate()[0] for run in runs]
    assert [run.returncode for run in runs] == [0, 0], outputs
    (first, calls), (second, _) = (output.splitlines()[-2:] for output in outputs)
    assert first == second
    assert int(calls) < STARTUP_CALLS + CALLS_PER_ORDER * orders


@pytest.mark.slow
@pytest.mark.timeout(PATIENCE_S)
def test_the_bug_is_found_and_explained(tmp_path: Path) -> None:
    """Search a range of seeds: any change in the broker's timing changes which of them fail."""
    (tmp_path / "test_mail.py").write_text(examples(PAGE)[1])
    output = _begin(tmp_path, "-m", "pytest", "-W", "ignore", "-x", "--seeds", "0-99").communicate()[0]
    assert "1 failed" in output
    assert re.search(r"world      pauses anna for 1\d\.\d s", output)
    assert "ben        is assigned orders-0, orders-1" in output
    assert re.search(r"To reproduce: pytest --blumfeld-seeds \d+ 'test_mail.py::test_one_mail_for_each_order'", output)


@pytest.mark.slow
def test_low_level_example_runs_without_pytest(tmp_path: Path) -> None:
    (tmp_path / "example.py").write_text(examples(PAGE)[2])
    run = _begin(tmp_path, "example.py")
    output = run.communicate()[0]
    assert run.returncode == 0, output
    assert "kafka-1    loses power" in output
