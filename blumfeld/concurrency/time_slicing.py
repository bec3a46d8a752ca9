"""Long work of the event loop, in the order in which it came and in short turns.

Owns the queue. A piece of work is an iterator that stops between two steps wherever others may go on. Somebody may wait
for what a generator returns: that begins at once, whatever else is under way, and only its rest stands in the queue.

Invariants: what takes less than a turn is done when `do` returns, as if it had been called; only the rest of a long one
comes later, and whatever is behind it waits for it. A piece of work that fails holds nothing up behind it.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Generator, Iterable, Iterator
from typing import Final, TypeVar

T = TypeVar("T")

TURN_S: Final = 0.001


async def unhurried(items: Iterable[T], at_once: int) -> AsyncIterator[T]:
    """The items, for a coroutine that gives way to others after every `at_once` of them."""
    for number, item in enumerate(items, 1):
        yield item
        if number % at_once == 0:
            await asyncio.sleep(0)


class Pace:
    """Does one piece of work after the other.

    Args:
        monotonic: the clock, in seconds.
        turn_s: how long a turn is; `TURN_S` if left out.
    """

    def __init__(self, monotonic: Callable[[], float], turn_s: float | None = None) -> None:
        self._monotonic = monotonic
        self._turn_s = TURN_S if turn_s is None else turn_s
        self._works: deque[Iterator[None]] = deque()
        self._is_over = False

    def do(self, work: Iterator[None]) -> None:
        """Do it now, or when what came before it is done."""
        self._works.append(work)
        if len(self._works) == 1:
            self._go_on()

    def result_of(self, work: Generator[None, None, T]) -> T | asyncio.Future[T]:
        """What `work` returns, or the future of it where that takes more than a turn.

        If the future is cancelled, no further step is taken.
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
        """Do it in its order, as `do`; returns what it returns, and raises what it raises."""
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self.do(_finishing(work, future))
        return await future

    async def stop(self) -> None:
        """Take no further step."""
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
    """The rest of that work, for whoever waits for the future."""
    while not future.done():
        try:
            next(work)
        except StopIteration as end:
            future.set_result(end.value)
        except Exception as error:  # noqa: BLE001  whoever waits raises it
            ours = error.__traceback__
            future.set_exception(error.with_traceback(ours and ours.tb_next))  # ours would know the future
            del ours
        yield
