"""Measures the CPU time of a broker's imports, excluding interpreter startup.

A broker is started once with import tracing to list the modules that it loads up to the first produce. Child processes
then import exactly those modules without tracing, and are compared with children that import nothing.
"""

from __future__ import annotations

import os
import resource
import subprocess
import sys
from pathlib import Path

from bench.first_ack import seconds_to_first_ack
from bench.peers.ours import BlumfeldPeer

TRACE = "PYTHONPROFILEIMPORTTIME"
IMPORT_ALL = """
import sys
for name in sys.argv[1:]:
    try:
        __import__(name)
    except ImportError:  # of another platform: who wanted it does without, too
        pass
"""


def import_seconds(directory: Path, times: int) -> list[float]:
    """Return `times` measurements of the CPU seconds that a broker's imports take."""
    modules = modules_of_a_broker(directory)
    measured = []
    for _ in range(times + 1):
        bare = _seconds([])
        measured.append(_seconds(modules) - bare)
    return measured[1:]  # The first run may have had a cold page cache.


def modules_of_a_broker(directory: Path) -> list[str]:
    """Return the modules that a broker imports up to its first acknowledgement, except the interpreter's own."""
    os.environ[TRACE] = "1"
    try:
        bare = subprocess.run([sys.executable, "-c", ""], capture_output=True, check=True).stderr
        with BlumfeldPeer(directory / "peer") as peer:
            seconds_to_first_ack(peer)
            peer.stop()
    finally:
        del os.environ[TRACE]
    own = set(_traced(bare))
    return [name for name in _traced((directory / "peer" / "1.log").read_bytes()) if name not in own]


def _traced(output: bytes) -> list[str]:
    lines = [line for line in output.decode().splitlines() if line.startswith("import time:")]
    names = [line.rpartition("|")[2].strip() for line in lines]
    return [name for name in names if all(part.isidentifier() for part in name.split("."))]


def _seconds(modules: list[str]) -> float:
    before = _children()
    subprocess.run([sys.executable, "-c", IMPORT_ALL, *modules], check=True)
    return _children() - before


def _children() -> float:
    """Return the CPU seconds used by all exited child processes."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime
