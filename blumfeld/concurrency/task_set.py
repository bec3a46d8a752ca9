"""The running tasks of one owner, which cancels and awaits them when it stops.

Invariant: tasks are cancelled in the order of their creation, so that a simulation is deterministic.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


class TaskSet:
    """An ordered set of tasks. A task leaves the set when it ends."""

    def __init__(self) -> None:
        self._tasks: dict[asyncio.Task[Any], None] = {}

    def start(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run `work` in a new task, and return the task."""
        task = asyncio.get_running_loop().create_task(work)
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
        return task

    async def stop(self) -> None:
        """Cancel the tasks and wait until they end. asyncio reports an exception that no other code retrieves."""
        if tasks := self._cancel():
            await asyncio.wait(tasks)

    async def stop_ignoring_errors(self) -> None:
        """Cancel the tasks, wait until they end, and discard their exceptions."""
        await asyncio.gather(*self._cancel(), return_exceptions=True)

    def _cancel(self) -> list[asyncio.Task[Any]]:
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        return tasks
