"""Runs each simulation with seeds that are drawn at random (`make test-full`). The other tests use fixed seeds."""

from __future__ import annotations

import os
import random
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

SEEDS = {
    "cluster": 60,
    "groups": 80,
    "raft": 80,
    "shares": 60,
    "storage": 60,
    "storage.moves": 80,
    "transactions": 100,
    "universe": 6,
}


@pytest.mark.full
@pytest.mark.slow
@pytest.mark.parametrize("simulation", SEEDS)
def test_invariants_hold_with_new_seeds(simulation):
    first = random.SystemRandom().randrange(1 << 30)
    arguments = ["-m", f"tests.sim.{simulation}", "--first", str(first), "--seeds", str(SEEDS[simulation])]
    done = subprocess.run(
        [sys.executable, *arguments],
        cwd=Path(__file__).parents[2],
        env={**os.environ, "PYTHONHASHSEED": "0"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, f"{done.stdout}{done.stderr}\nreplay: PYTHONHASHSEED=0 python {shlex.join(arguments)}"
