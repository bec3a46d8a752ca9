"""Prints benchmark results line by line and records the goals that were missed."""

from __future__ import annotations

import gc
import time
from collections.abc import Callable

from bench.figures import MISSED, Goal

missed: list[str] = []
timer: Callable[[], float] = time.perf_counter
"""The timer: wall-clock time by default, or process CPU time with `--cpu` for a shared machine."""


def timed(work: Callable[[], object], repetitions: int = 3) -> float:
    """Return the duration of the fastest repetition in seconds."""
    best = float("inf")
    for _ in range(repetitions):
        gc.collect()
        begun = timer()
        work()
        best = min(best, timer() - begun)
    return best


def print_result(name: str, value: float, unit: str, goal: Goal | None = None, note: str = "") -> None:
    """Print one result, and record it in `missed` if it misses its goal."""
    verdict = "" if goal is None else goal.evaluate(value, None)
    if verdict == MISSED:
        missed.append(name)
    bar = note if goal is None else f"must be {goal}: {verdict}"
    print(f"{name:58} {value:12,.2f} {unit:10} {bar}".rstrip(), flush=True)
