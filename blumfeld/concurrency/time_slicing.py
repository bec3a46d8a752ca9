"""Time slicing: long work on the event loop stops regularly so that other connections are served.

A coroutine yields with `yield_to_loop`, after a number of items (`unhurried`) or after a time (`TimeSlice`). Other code
passes a generator to `Pace`. The sizes of all slices are in `budgets.py`.

Invariants:
- Work that takes less than one slice is complete when `Pace.do` returns, unless earlier work is still queued.
- A `Pace` runs queued work in order. Work that raises an exception does not block the work behind it.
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
    """The time that a coroutine may run before it should yield to the event loop.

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
        """Whether the current slice is used up."""
        return self._monotonic() >= self._deadline

    def restart(self) -> None:
        """Start a new slice."""
        self._deadline = self._monotonic() + self._duration_s

    async def yield_to_loop(self) -> None:
        """Yield to the event loop, then start a new slice."""
        await yield_to_loop()
        self.restart()


async def unhurried(items: Iterable[T], at_once: int) -> AsyncIterator[T]:
    """Iterate over `items` asynchronously, yielding to the event loop after every `batch_size` items."""
    for number, item in enumerate(items, 1):
        yield item
        if number % at_once == 0:
            await yield_to_loop()


class Pace:
    """A FIFO queue of generators that run on the event loop in time slices.

    Args:
        monotonic: The clock, in seconds.
        slice_s: The length of a time slice. The default is `budgets.DEFAULT_SLICE_S`.
    """

    def __init__(self, monotonic: Callable[[], float], turn_s: float | None = None) -> None:
        self._monotonic = monotonic
        self._turn_s = budgets.DEFAULT_SLICE_S if turn_s is None else turn_s
        self._works: deque[Iterator[None]] = deque()
        self._is_over = False

    def do(self, work: Iterator[None]) -> None:
        """Run a generator now, or after the work that is already queued."""
        self._works.append(work)
        if len(self._works) == 1:
            self._go_on()

    def result_of(self, work: Generator[None, None, T]) -> T | asyncio.Future[T]:
        """Run a generator for one slice immediately. Return its result, or a future if it needs more slices.

        Cancelling the future stops the generator.
        """
        ends = self._monotonic() + self._turn_s
        try:
            next(work)
            while self._monotonic() < ends:
                next(work)
        except StopIteration as end:
            result: T = end.value
            return result
        loop = asyncio.get_running_loop()
        future: asyncio.Future[T] = loop.create_future()
        self._works.append(_finishing(work, future))
        if len(self._works) == 1:
            loop.call_soon(self._go_on)
        return future

    async def done(self, work: Generator[None, None, T]) -> T:
        """Queue a generator like `do`, wait for it, and return its result or raise its exception."""
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self.do(_finishing(work, future))
        return await future

    async def stop(self) -> None:
        """Stop running queued work."""
        self._is_over = True

    def _go_on(self) -> None:
        ends = self._monotonic() + self._turn_s
        while self._works and not self._is_over:
            try:
                for _ in self._works[0]:
                    if self._monotonic() >= ends:
                        asyncio.get_running_loop().call_soon(self._go_on)
                        return
            except Exception:
                self._works.popleft()
                if self._works:
                    asyncio.get_running_loop().call_soon(self._go_on)
                raise
            self._works.popleft()


def _finishing(work: Generator[None, None, T], future: asyncio.Future[T]) -> Iterator[None]:
    """Run the remaining steps of a generator and set its result or exception on `future`."""
    while not future.done():
        try:
            next(work)
        except StopIteration as end:
            future.set_result(end.value)
        except Exception as error:  # noqa: BLE001  passed to the caller through the future
            ours = error.__traceback__
            # drop this frame to avoid a reference cycle with the future
            future.set_exception(error.with_traceback(ours and ours.tb_next))
            del ours
        yield
