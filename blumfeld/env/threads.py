"""Thread pools for blocking disk I/O and long computations.

The caller that creates a pool owns it and must shut it down. Code that needs no dedicated pool uses the event loop's
default executor.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Protocol, TypeVar

from blumfeld.env.platform import system

if TYPE_CHECKING:
    from concurrent.futures import Executor

T = TypeVar("T")


class Threads(Protocol):
    """The interface for creating thread pools, counting context switches and configuring the memory allocator."""

    def pool(self, count: int, name: str) -> Executor:
        """Create a pool of up to `count` threads with the name prefix `name`."""
        ...

    def voluntary_switches(self) -> int:
        """Return the number of times that the calling thread has blocked. Disk I/O is the usual cause.

        The result is 0 if the OS does not report this count.
        """
        ...

    def tune_for_load(self) -> None:
        """Prepare the process for heavy load.

        This configures the allocator to return large freed memory blocks to the OS, where the platform supports that.
        """
        ...


class RealThreads:
    """The `Threads` implementation that uses operating system threads."""

    __slots__ = ()

    def pool(self, count: int, name: str) -> Executor:
        from concurrent.futures import ThreadPoolExecutor

        return ThreadPoolExecutor(count, name)

    def voluntary_switches(self) -> int:
        return system.voluntary_switches()

    def tune_for_load(self) -> None:
        from blumfeld.env.allocator import set_mmap_threshold

        set_mmap_threshold()


def run_in_daemon_thread(work: Callable[[], T], name: str) -> asyncio.Future[T]:
    """Run `work` in its own daemon thread and return a future for the result.

    Use this for calls that cannot be interrupted and may block while waiting for an external system. The thread does
    not delay process exit.
    """
    loop = asyncio.get_running_loop()
    done: asyncio.Future[T] = loop.create_future()

    def complete(result: T | None, error: Exception | None) -> None:
        if done.done():
            return
        if error is None:
            done.set_result(result)  # type: ignore[arg-type]  # what `work` returned
        else:
            done.set_exception(error)

    def run() -> None:
        result, error = None, None
        try:
            result = work()
        except Exception as failure:  # noqa: BLE001  passed to the caller through the future
            error = failure
        with suppress(RuntimeError):  # the thread may outlive the loop
            loop.call_soon_threadsafe(complete, result, error)

    threading.Thread(target=run, name=name, daemon=True).start()
    return done
