"""Running blocking or CPU-heavy work outside the event loop.

Use `run_in_thread` for work that waits for the disk and needs no ordering. Use a `ThreadPool` for work that must run in
order, or on a limited number of threads. Only one Python thread runs at a time, and each CPU-bound thread delays the
event loop by 0.1 ms. Therefore, each kind of CPU-heavy work gets a pool with a single thread.

Awaiting work does not guarantee that the event loop runs: on Python 3.15, the future of quick work can be done at once.

All threads come from the injected I/O environment (`Env`) or from that environment's event loop, so a simulation can
schedule the work deterministically.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from concurrent.futures import Executor

    from blumfeld.env.threads import Threads

T = TypeVar("T")


def run_in_thread(work: Callable[..., T], *arguments: Any) -> asyncio.Future[T]:
    """Call `work` in the event loop's shared thread pool and return the future of its result."""
    return asyncio.get_running_loop().run_in_executor(None, work, *arguments)


class ThreadPool:
    """A dedicated thread pool whose threads are started on first use.

    Args:
        threads: The source of threads, `env.threads`.
        name: The prefix of the thread names.
        size: The maximum number of threads. A pool with one thread runs work in the order of submission.
    """

    def __init__(self, threads: Threads, name: str, size: int = 1) -> None:
        self._threads = threads
        self._name = name
        self._size = size
        self._executor: Executor | None = None

    @property
    def is_started(self) -> bool:
        """Whether any work has been submitted."""
        return self._executor is not None

    def do(self, work: Callable[..., T], *arguments: Any) -> asyncio.Future[T]:
        """Run `work` in this thread pool and return a future for its result.

        If the future is cancelled before the work starts, the work is skipped.
        """
        if self._executor is None:
            self._executor = self._threads.pool(self._size, self._name)
        return asyncio.get_running_loop().run_in_executor(self._executor, work, *arguments)

    async def close(self) -> None:
        """Wait for all submitted work, then stop the threads."""
        if self._executor is not None:
            await run_in_thread(self._executor.shutdown)
