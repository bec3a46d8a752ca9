"""A short-lived cache of broker responses, shared by all browsers.

Concurrent lookups of the same key share one request, so ten browsers load the brokers no more than one. The cache owns
the tasks of its in-flight requests.

Invariant: after `invalidate`, no new lookup returns the result of a request that started earlier.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

if TYPE_CHECKING:
    from blumfeld.env.clock import Clock

T = TypeVar("T")

KEPT_S: Final = 3.0
MOST: Final = 200
"""The maximum number of cached results. The oldest are evicted first."""


class _Answer:
    def __init__(self, task: asyncio.Future[Any]) -> None:
        self.task = task
        self.until: float | None = None
        """The monotonic time at which the entry expires, or None while its request is in flight."""


class Answers:
    """A cache of request results that expire after `TTL_S` seconds."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._known: dict[Hashable, _Answer] = {}
        self._asking: set[asyncio.Future[Any]] = set()

    async def of(self, question: Hashable, ask: Callable[[], Awaitable[T]]) -> T:
        """Return the cached result for `key`, or call `load` and cache its result.

        An exception propagates to all current waiters and is not cached.
        """
        known = self._known.get(question)
        if known is None or (known.until is not None and known.until < self._clock.monotonic()):
            self._known.pop(question, None)
            while len(self._known) >= MOST:
                self._known.pop(next(iter(self._known)))
            known = self._known[question] = _Answer(asyncio.ensure_future(ask()))
            self._asking.add(known.task)
            known.task.add_done_callback(partial(self._answered, question, known))
        found: T = await asyncio.shield(known.task)
        return found

    def _answered(self, question: Hashable, answer: _Answer, _: asyncio.Future[Any]) -> None:
        self._asking.discard(answer.task)
        answer.until = self._clock.monotonic() + KEPT_S
        has_failed = answer.task.cancelled() or answer.task.exception() is not None
        if has_failed and self._known.get(question) is answer:
            del self._known[question]

    def forget(self) -> None:
        """Drop all cached results, for example after a change to the cluster."""
        self._known.clear()

    async def close(self) -> None:
        """Cancel the in-flight requests and wait for them to finish."""
        asking = list(self._asking)
        for task in asking:
            task.cancel()
        if asking:
            await asyncio.wait(asking)
