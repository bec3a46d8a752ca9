"""A handle for awaiting a task in another simulated process.

A plain asyncio task can only be awaited on its own event loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Generator
from typing import TYPE_CHECKING, Any, Generic, TypeVar

if TYPE_CHECKING:
    from blumfeld.testing.simulation.loop import SimulatedLoop

T = TypeVar("T")


class ProcessEnded(Exception):
    """A simulated process ended before the awaited coroutine finished."""


class RemoteTask(Generic[T]):
    """A handle with which any simulated process can await a coroutine that `Host.run` started.

    Attributes:
        task: The underlying asyncio task, for use within the same process.
    """

    def __init__(self, loop: SimulatedLoop, task: asyncio.Task[T]) -> None:
        self.task = task
        self._loop = loop
        self._waiting: dict[asyncio.Future[None], None] = {}
        loop.running[self] = None
        task.add_done_callback(self.over)

    def done(self) -> bool:
        """Return whether the coroutine has finished or its process has ended."""
        return self.task.done() or self._loop.has_exited

    def result(self) -> T:
        """Return the finished coroutine's result, or re-raise its exception.

        Raises:
            ProcessEnded: If the process ended before the coroutine finished.
        """
        if not self.task.done() and self._loop.has_exited:
            raise ProcessEnded(self._loop.host.name)
        return self.task.result()

    def cancel(self) -> None:
        """Cancel the coroutine. This can be called from any simulated process."""
        self._loop.call_soon(self.task.cancel)

    def __await__(self) -> Generator[Any, None, T]:
        if not self.done():
            future = asyncio.get_running_loop().create_future()
            self._waiting[future] = None
            yield from future
        return self.result()

    def over(self, _: object = None) -> None:
        """Wake all waiters. The simulation calls this when the task finishes or its process ends."""
        self._loop.running.pop(self, None)
        waiting, self._waiting = self._waiting, {}
        for future in waiting:
            future.get_loop().call_soon(_wake, future)


def _wake(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
