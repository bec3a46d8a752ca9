"""Detects measurements during which other processes used too much of the machine's CPU (Linux only).

Other processes are all except this one, its exited children and the listed process IDs. Hypervisor steal time and
kernel threads count as other processes, although some kernel threads write back the benchmark's pages.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Collection
from pathlib import Path
from typing import TypeVar

from bench.peers.processes import cpu_seconds

T = TypeVar("T")

DISTURBED = 0.15
"""The fraction of total CPU time that other processes may use before a measurement counts as disturbed."""
LOOK_S = 0.5
_TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")


class Machine:
    """Runs measurements and counts those that other processes disturbed.

    Args:
        patience_s: How long to wait for an idle machine, and to keep repeating, for each measurement.
    """

    def __init__(self, patience_s: float) -> None:
        self._patience_s = patience_s
        self.measured = 0
        self.disturbed = 0

    def undisturbed(self, measure: Callable[[], T], pids: Collection[int] = ()) -> T:
        """Return the result of the first undisturbed call of `measure`, or of the last call before the time limit.

        Args:
            measure: The measurement, which may be called several times.
            pids: The benchmark's long-running processes. Children that exit during the call also count as its own.
        """
        deadline = time.monotonic() + self._patience_s
        while True:
            while time.monotonic() < deadline and self._share_of_others(_look, pids)[0] > DISTURBED:
                pass
            share, value = self._share_of_others(measure, pids)
            if share <= DISTURBED or time.monotonic() >= deadline:
                self.measured += 1
                self.disturbed += share > DISTURBED
                return value

    def _share_of_others(self, do: Callable[[], T], pids: Collection[int]) -> tuple[float, T]:
        started, busy, own = time.perf_counter(), _busy_seconds(), _own_seconds(pids)
        value = do()
        elapsed = (time.perf_counter() - started) * (os.cpu_count() or 1)
        return (_busy_seconds() - busy - (_own_seconds(pids) - own)) / elapsed, value

    def __str__(self) -> str:
        return (
            f"{self.disturbed} of {self.measured} measurements were disturbed: other processes used more "
            f"than {DISTURBED:.0%} of the CPU"
        )


def _look() -> None:
    time.sleep(LOOK_S)


def _own_seconds(pids: Collection[int]) -> float:
    ours = os.times()
    return ours.user + ours.system + ours.children_user + ours.children_system + sum(map(cpu_seconds, pids))


def _busy_seconds() -> float:
    """Return the machine's busy CPU seconds since boot: user, nice, system, irq, softirq and steal."""
    fields = Path("/proc/stat").read_text().split("\n", 1)[0].split()
    return sum(int(fields[n]) for n in (1, 2, 3, 6, 7, 8)) / _TICKS_PER_SECOND
