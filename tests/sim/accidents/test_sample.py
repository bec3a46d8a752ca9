"""A sample of the accident matrix. `make accidents` runs all of it."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.sim.accidents.cases import all_cases

SEED = 0
CASES = all_cases()
WITH_PROCESSES = [
    "dynamic-kill3-wipe1-together",
    pytest.param("static-stop3-delete2-damagedfirst", marks=pytest.mark.full),
    pytest.param("dynamic-kill2-fliplog2-together", marks=pytest.mark.full),
    "static-stop1-flipmeta1-together",
    pytest.param("static-kill3-wipe2-damagedfirst", marks=pytest.mark.full),
    pytest.param("dynamic-stop3-wipe2-together", marks=pytest.mark.full),
]
SIMULATED = [*list(CASES)[::17], "static-kill3-wipe2-damagedfirst", "dynamic-stop3-flipmeta2-together"]


def run(*arguments: str) -> dict[str, str]:
    """Run cases in a process of their own, which repeats a simulation exactly. Return the outcome of each."""
    command = [sys.executable, "-m", "tests.sim.accidents", "--seed", str(SEED), *arguments]
    done = subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return dict(line.split(maxsplit=1) for line in done.stdout.splitlines()[:-1])


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", WITH_PROCESSES)
def test_real_processes_serve_acknowledged_records_again(name: str) -> None:
    assert list(run(name)) == [name]


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_simulated_nodes_serve_acknowledged_records_again() -> None:
    outcomes = run("--simulated", *SIMULATED)
    assert set(outcomes) == set(SIMULATED)
    assert {outcome for name, outcome in outcomes.items() if CASES[name].damaged == 1} == {"automatic"}
