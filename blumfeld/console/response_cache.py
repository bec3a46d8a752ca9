"""A short-lived cache of broker responses, shared by all browsers.

Concurrent lookups of the same key share one request, so ten browsers cause no more broker load than one browser. The
cache owns the tasks of its in-flight requests.

Invariant: after `invalidate`, no new lookup returns the result of a request that started before the invalidation.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

from blumfeld.console.failures import CLUSTER_ERRORS
from blumfeld.env.shielding import shield

if TYPE_CHECKING:
    from blumfeld.env.clock import Clock

T = TypeVar("T")

TTL_S: Final = 3.0
MAX_ENTRIES: Final = 200
"""The maximum number of cached results. The oldest are evicted first."""


class _Entry:
    def __init__(self, task: asyncio.Future[Any]) -> None:
        self.task = task
        self.expires_at: float | None = None
        """The monotonic time at which the entry expires, or None while its request is in flight."""


class ResponseCache:
    """A cache of request results that expire after `TTL_S` seconds."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._entries: dict[Hashable, _Entry] = {}
        self._in_flight: set[asyncio.Future[Any]] = set()

    async def get(self, key: Hashable, load: Callable[[], Awaitable[T]]) -> T:
        """Return the cached result for `key`, or call `load` and cache its result.

        An exception propagates to all current waiters and is not cached.
        """
        entry = self._entries.get(key)
        if entry is None or (entry.expires_at is not None and entry.expires_at < self._clock.monotonic()):
            self._entries.pop(key, None)
            while len(self._entries) >= MAX_ENTRIES:
                self._entries.pop(next(iter(self._entries)))
            entry = self._entries[key] = _Entry(asyncio.ensure_future(load()))
            self._in_flight.add(entry.task)
            entry.task.add_done_callback(partial(self._on_done, key, entry))
        result: T = await shield(entry.task, expected=(*CLUSTER_ERRORS, TimeoutError, ValueError))
        return result

    def _on_done(self, key: Hashable, entry: _Entry, _: asyncio.Future[Any]) -> None:
        self._in_flight.discard(entry.task)
        entry.expires_at = self._clock.monotonic() + TTL_S
        has_failed = entry.task.cancelled() or entry.task.exception() is not None
        if has_failed and self._entries.get(key) is entry:
            del self._entries[key]

    def invalidate(self) -> None:
        """Drop all cached results, for example after a change to the cluster."""
        self._entries.clear()

    async def close(self) -> None:
        """Cancel the in-flight requests and wait for them to finish."""
        tasks = list(self._in_flight)
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)
