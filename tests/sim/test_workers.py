"""Tests that busy simulation workers exit when their parent does."""

from __future__ import annotations

import signal
import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow


PROGRAM = """
import multiprocessing, signal, sys
from tests.sim.workers import workers

signal.signal(signal.SIGINT, signal.default_int_handler)  # also where a shell runs the tests in the background
with workers(2, multiprocessing.get_context(sys.argv[1])) as pool:
    list(pool.map(exec, ["import os, time; os.write(1, b'.'); time.sleep(100)"] * 4))
"""


@pytest.mark.parametrize("method", ["fork", "spawn"])
@pytest.mark.parametrize("end", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_workers_exit_with_their_parent(method: str, end: signal.Signals) -> None:
    command = [sys.executable, "-c", PROGRAM, method]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as parent:
        assert parent.stdout is not None
        assert parent.stdout.read(2) == b".."
        parent.send_signal(end)
        parent.communicate(timeout=60)  # Returns once all workers have closed the pipe.
