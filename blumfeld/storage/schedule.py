"""Runs periodic tasks without timers: the caller polls, and each poll runs the tasks that are due.

Each task is first due one interval after the schedule is created.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from blumfeld.env.clock import AdjustableClock

if TYPE_CHECKING:
    from blumfeld.env.clock import Clock


def interval_time_ms(clock: Clock) -> int:
    """Return the time by which intervals are measured, since an arbitrary starting point.

    It follows every change of a test's clock, but no step of the machine's wall clock. Otherwise a wall clock that is
    wrong for a moment would start a retention check at exactly that moment.
    """
    stepped_ms = clock.stepped_ms if isinstance(clock, AdjustableClock) else 0
    return round(clock.elapsed() * 1000) + stepped_ms


def is_due(now_ms: int, since_ms: int, interval_ms: int) -> bool:
    """Return whether a wait of `interval_ms` that began at `since_ms` is over.

    If the wait began in the future, the clock must have been set back. Such a wait is also over, because it would
    otherwise last until the clock has caught up.
    """
    return not since_ms <= now_ms < since_ms + interval_ms


class Schedule:
    """A list of periodic tasks with the times of their last runs."""

    __slots__ = ("_clock", "_last_ms", "_tasks")

    def __init__(self, clock: Clock, tasks: Sequence[tuple[int, Callable[[int], None]]]) -> None:
        """Schedule the tasks.

        Each task is a pair: an interval in milliseconds, and a function that is called with the current time.
        """
        self._tasks = tasks
        self._clock = clock
        self._last_ms = [interval_time_ms(clock)] * len(tasks)

    def run(self, now_ms: int) -> None:
        """Run the tasks that are due, and pass them the wall-clock time `now_ms`."""
        time_ms = interval_time_ms(self._clock)
        for index, (interval_ms, task) in enumerate(self._tasks):
            if is_due(time_ms, self._last_ms[index], interval_ms):
                self._last_ms[index] = time_ms
                task(now_ms)
