"""Queues the syncs that no request waits for, such as those before and after a segment roll.

Thousands of logs can roll at once. In the executor's own queue, their syncs would delay every flush that a producer
waits for.

Invariants:
- At most `MAX_RUNNING` jobs are in the executor at a time.
- A log has at most one waiting flush and one waiting preparation.
- Preparations go first, because they are short and keep syncs off the event loop.
"""

from __future__ import annotations

import threading
from collections import OrderedDict
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from blumfeld.storage.log.flush import prepare_roll

if TYPE_CHECKING:
    from collections.abc import Callable
    from concurrent.futures import Executor

    from blumfeld.storage.log.unified_log import Log

MAX_RUNNING: Final = 4
"""The number of the log manager's threads. Other work then waits only until one job has finished."""


class BackgroundSyncs:
    """A thread-safe queue that passes a few jobs at a time to an executor."""

    def __init__(self, executor: Executor) -> None:
        self._executor = executor
        self._lock = threading.Lock()
        self._preparations: OrderedDict[Log, None] = OrderedDict()
        self._flushes: OrderedDict[Log, int] = OrderedDict()
        self._running = 0

    def prepare_roll(self, log: Log) -> None:
        """Do the syncs of a log's next roll in a worker thread."""
        with self._lock:
            self._preparations[log] = None
        self._start_next()

    def flush(self, log: Log, up_to: int) -> None:
        """Flush a log up to an offset in a worker thread."""
        with self._lock:
            self._flushes[log] = max(up_to, self._flushes.get(log, 0))
        self._start_next()

    def cancel(self) -> None:
        """Drop the waiting jobs. Call this before the executor shuts down."""
        with self._lock:
            self._preparations.clear()
            self._flushes.clear()

    def _start_next(self) -> None:
        with self._lock:
            if self._running == MAX_RUNNING:
                return
            if self._preparations:
                job = partial(prepare_roll, self._preparations.popitem(last=False)[0])
            elif self._flushes:
                job = partial(_flush, *self._flushes.popitem(last=False))
            else:
                return
            self._running += 1
        self._executor.submit(self._run, job)

    def _run(self, job: Callable[[], None]) -> None:
        try:
            job()
        finally:
            with self._lock:
                self._running -= 1
            with suppress(RuntimeError):  # The executor has shut down, and closing a log flushes it.
                self._start_next()


def _flush(log: Log, up_to: int) -> None:
    with suppress(OSError):  # The error has taken the log directory offline.
        log.flush(up_to)
