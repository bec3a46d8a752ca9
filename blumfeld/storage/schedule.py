"""Runs periodic tasks without timers: the caller polls, and each poll runs the tasks that are due.

Each task is first due one interval after the schedule is created.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.env.clock import Clock


class Schedule:
    """A list of periodic tasks with their next due times, in wall-clock milliseconds."""

    __slots__ = ("_next_ms", "_tasks")

    def __init__(self, clock: Clock, tasks: Sequence[tuple[int, Callable[[int], None]]]) -> None:
        """Schedule the tasks.

        Each task is a pair: an interval in milliseconds, and a function that is called with the current time.
        """
        now_ms = clock.time_ms()
        self._tasks = tasks
        self._next_ms = [now_ms + interval_ms for interval_ms, _ in tasks]

    def run(self, now_ms: int) -> None:
        """Run the tasks that are due.

        If a task's due time is more than one interval in the future, the clock must have been set back. Such a task
        also runs now.
        """
        for index, (interval_ms, task) in enumerate(self._tasks):
            if now_ms >= self._next_ms[index] or now_ms < self._next_ms[index] - interval_ms:
                self._next_ms[index] = now_ms + interval_ms
                task(now_ms)
