"""Time slicing: long work on the event loop stops regularly so that other connections are served.

A coroutine yields with `yield_to_loop`, after a number of items (`yield_every`) or after a time (`TimeSlice`). Other
code passes a generator to `TimeSlicer`. The sizes of the slices are in `budgets.py`.

Invariants:
- Work that takes less than one slice is complete when `TimeSlicer.do` returns, unless earlier work is still queued.
- A `TimeSlicer` runs queued work in order. However, `result_of` runs the first slice of its generator immediately,
  ahead of the queued work.
- Work that raises an exception does not block the work behind it.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Generator, Iterable, Iterator
from typing import TypeVar

from blumfeld.concurrency import budgets

T = TypeVar("T")


async def yield_to_loop() -> None:
    """Let the event loop poll its sockets and run other callbacks before the caller continues."""
    await asyncio.sleep(0)


class TimeSlice:
    """A timer that tracks when a long-running coroutine should yield to the event loop.

    Args:
        monotonic: The clock, in seconds.
        duration_s: The length of each slice. The first slice starts now.
    """

    def __init__(self, monotonic: Callable[[], float], duration_s: float = budgets.DEFAULT_SLICE_S) -> None:
        self._monotonic = monotonic
        self._duration_s = duration_s
        self.restart()

    @property
    def is_over(self) -> bool:
        """Whether the time slice has elapsed, so that the coroutine should yield to the event loop."""
        return self._monotonic() >= self._deadline

    def restart(self) -> None:
        """Start a new time slice at the current time."""
        self._deadline = self._monotonic() + self._duration_s

    async def yield_to_loop(self) -> None:
        """Yield to the event loop, then start a new time slice."""
        await yield_to_loop()
        self.restart()


async def yield_every(items: Iterable[T], batch_size: int) -> AsyncIterator[T]:
    """Iterate over `items` asynchronously, yielding to the event loop after every `batch_size` items."""
    for number, item in enumerate(items, 1):
        yield item
        if number % batch_size == 0:
            await yield_to_loop()


class TimeSlicer:
    """A FIFO queue of generators that run on the event loop in time slices.

    Args:
        monotonic: The clock, in seconds.
        slice_s: The length of a time slice. The default is `budgets.DEFAULT_SLICE_S`.
    """

    def __init__(self, monotonic: Callable[[], float], slice_s: float | None = None) -> None:
        self.monotonic = monotonic
        self._slice_s = budgets.DEFAULT_SLICE_S if slice_s is None else slice_s
        self._queue: deque[Iterator[None]] = deque()
        self._is_stopped = False

    def do(self, work: Iterator[None]) -> None:
        """Queue a generator to run in time slices. Start it immediately if no other work is queued."""
        self._queue.append(work)
        if len(self._queue) == 1:
            self._run_slice()

    def result_of(self, work: Generator[None, None, T]) -> T | asyncio.Future[T]:
        """Start running a generator immediately, for at most one time slice.

        Return the generator's result if it finishes in that time, and otherwise a future of the result. Cancelling the
        future stops the generator.
        """
        deadline = self.monotonic() + self._slice_s
        try:
            next(work)
            while self.monotonic() < deadline:
                next(work)
        except StopIteration as end:
            result: T = end.value
            return result
        loop = asyncio.get_running_loop()
        future: asyncio.Future[T] = loop.create_future()
        self._queue.append(_run_into_future(work, future))
        if len(self._queue) == 1:
            loop.call_soon(self._run_slice)
        return future

    async def done(self, work: Generator[None, None, T]) -> T:
        """Queue a generator to run in time slices, and wait until it has finished.

        The generator starts after the work that is already queued. Return its result or raise its exception.
        """
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self.do(_run_into_future(work, future))
        return await future

    async def stop(self) -> None:
        """Stop running queued work. The futures of that work never complete."""
        self._is_stopped = True

    def _run_slice(self) -> None:
        deadline = self.monotonic() + self._slice_s
        while self._queue and not self._is_stopped:
            try:
                for _ in self._queue[0]:
                    if self.monotonic() >= deadline:
                        asyncio.get_running_loop().call_soon(self._run_slice)
                        return
            except Exception:
                self._queue.popleft()
                if self._queue:
                    asyncio.get_running_loop().call_soon(self._run_slice)
                raise
            self._queue.popleft()


def _run_into_future(work: Generator[None, None, T], future: asyncio.Future[T]) -> Iterator[None]:
    """Run a generator to its end, and set its result or exception on `future`."""
    while not future.done():
        try:
            next(work)
        except StopIteration as end:
            future.set_result(end.value)
        except Exception as error:  # noqa: BLE001  passed to the caller through the future
            traceback = error.__traceback__
            # drop this frame to avoid a reference cycle with the future
            future.set_exception(error.with_traceback(traceback and traceback.tb_next))
            del traceback
        yield
