"""Work that computes for long, in a thread of its own kind.

The interpreter runs one thread at a time. When the event loop wants it back, it waits for a tenth of a millisecond for
each thread that computes (`launch/interpreter.py`): so work of one kind has one thread, however many ask.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from concurrent.futures import Executor

T = TypeVar("T")


class OneThread:
    """Does one piece of work after the other; started with the first."""

    def __init__(self) -> None:
        self._executor: Executor | None = None

    def do(self, work: Callable[[], T]) -> asyncio.Future[T]:
        """What `work` returns. Cancelled before its turn has come, it is not begun."""
        if self._executor is None:
            from concurrent.futures import ThreadPoolExecutor

            self._executor = ThreadPoolExecutor(1, "computing")
        return asyncio.get_running_loop().run_in_executor(self._executor, work)
