"""Simulated threads: each work item runs atomically at a time that the seed decides.

A work item's result is delivered after a further delay. A pool has the requested number of threads, so a single-thread
pool runs its work in order. A blocking wait (`Future.result`, `Executor.shutdown`) runs the work immediately.

A broker flushes its logs in the storage pool. A flush must take effect when it ends, so that a request or a power
failure during the flush finds the records unflushed. Each work item of that pool therefore first waits for the duration
of a flush, and then runs without waiting for further flushes.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor, Future
from contextlib import nullcontext
from functools import partial
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from blumfeld.testing.simulation.loop import SimulatedLoop

USUAL_DELAY_S = 0.0005
"""The usual maximum delay before a work item starts, and before its result is delivered."""
TAIL_DELAY_S = 0.03
"""The maximum thread delay when the simulated machine is busy."""
STORAGE_POOL = "storage"
"""The name of the log manager's pool."""


class SimulatedThreads:
    """A factory for the simulated thread pools of one process."""

    def __init__(self, loop: SimulatedLoop) -> None:
        self._loop = loop

    def pool(self, count: int, name: str) -> Executor:
        return SimulatedPool(self._loop, count, name)

    def voluntary_switches(self) -> int:
        return 0

    def tune_for_load(self) -> None:
        """Do nothing, because a simulation must not change the memory allocator of the test process."""


class _Work(Future[Any]):
    """A work item and the future for its result."""

    def __init__(self, pool: SimulatedPool, call: Callable[[], Any]) -> None:
        super().__init__()
        self.pool = pool
        self.call = call
        self.outcome: tuple[Any, BaseException | None] | None = None
        """The return value and the exception, or None if the work has not run yet."""

    def result(self, timeout: float | None = None) -> Any:
        del timeout  # the result is available immediately or never
        self.pool.run_now(self)
        return super().result(0)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        del timeout
        self.pool.run_now(self)
        return super().exception(0)


class SimulatedPool(Executor):
    """A simulated `concurrent.futures.Executor` for one process."""

    def __init__(self, loop: SimulatedLoop, count: int, name: str) -> None:
        self._loop = loop
        self._universe = loop.universe
        self._idle = count
        self._name = name
        self._disk = loop.host.disk if name == STORAGE_POOL else None
        self._waiting: deque[_Work] = deque()
        self._active: dict[_Work, None] = {}
        self._is_shut = False

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        if self._is_shut:
            raise RuntimeError("cannot schedule new futures after shutdown")
        work = _Work(self, partial(fn, *args, **kwargs))
        self._waiting.append(work)
        self._start_next()
        return work

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        self._is_shut = True
        if cancel_futures:
            for work in self._waiting:
                work.cancel()
        if wait:
            for work in [*self._active, *self._waiting]:
                self.run_now(work)

    def run_now(self, work: _Work) -> None:
        """Run a work item and deliver its result immediately, because a caller is blocking on it."""
        if self._loop.has_exited:
            return
        if work in self._waiting:
            self._waiting.remove(work)
            self._run(work)
            self._deliver(work)
        elif work in self._active:
            self._run(work)
            self._done(work)

    def _start_next(self) -> None:
        while self._waiting and self._idle:
            self._idle -= 1
            work = self._waiting.popleft()
            self._active[work] = None
            flush_s = 0.0 if self._disk is None else self._disk.sync_s * self._universe.random.random()
            self._universe.after(self._delay_s() + flush_s, self._step, work)

    def _delay_s(self) -> float:
        random = self._universe.random.random
        return random() * (USUAL_DELAY_S if random() < 0.95 else TAIL_DELAY_S)

    def _step(self, work: _Work) -> None:
        """Advance a work item by one step: run it, or deliver its result."""
        if self._loop.has_exited or work not in self._active:
            return
        if self._loop.is_paused:
            self._loop.when_resumed(self._step, work)
            return
        self._universe.record_event(self._loop.host.number << 8 | 2, self._name)
        if work.outcome is None:
            outer, self._universe.current = self._universe.current, self._loop
            with nullcontext() if self._disk is None else self._disk.instant_flushes():
                self._run(work)
            self._universe.current = outer
            if not work.cancelled():
                self._universe.after(self._delay_s(), self._step, work)
                return
        self._done(work)

    def _run(self, work: _Work) -> None:
        if work.outcome is not None or not work.set_running_or_notify_cancel():
            return
        running = asyncio._get_running_loop()
        asyncio._set_running_loop(None)
        try:
            work.outcome = work.call(), None
        except BaseException as error:  # noqa: BLE001  delivered through the future
            work.outcome = None, error
        finally:
            asyncio._set_running_loop(running)

    def _done(self, work: _Work) -> None:
        del self._active[work]
        self._idle += 1
        self._deliver(work)
        self._start_next()

    def _deliver(self, work: _Work) -> None:
        if self._loop.has_exited or work.outcome is None:
            return
        value, error = work.outcome
        if error is not None:
            work.set_exception(error)
        else:
            work.set_result(value)
