"""Holds delayed requests, such as long-polling fetches and acks=all produces, until they can be completed.

A waiter has hashable keys and a callback that tries to complete it. If the callback raises, only its own request fails.
One heap of deadlines and one timer serve all waiters.

Invariants:
- A waiter is completed exactly once: by the first result from its callback, by its deadline, or by cancellation.
- At the deadline, the callback is called with `EXPIRED` and must return a result.
- A completed waiter is removed from all its keys. Its heap entry is removed later: entries of completed waiters
  outnumber those of pending waiters by at most `_MAX_DEAD_ENTRIES`.
- While there are waiters, the timer is set, and no later than the earliest deadline.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Callable, Hashable, Iterable
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar

from blumfeld.concurrency import budgets
from blumfeld.concurrency.notifying_future import NotifyingFuture

if TYPE_CHECKING:
    from blumfeld.env.clock import Clock

Result = TypeVar("Result")


class _Expired:
    """The type of the `EXPIRED` sentinel."""

    def __repr__(self) -> str:
        return "EXPIRED"


EXPIRED: Final = _Expired()
"""The value that tells a waiter's callback that the deadline has passed.

It is passed instead of a key.
"""

TryComplete = Callable[[Hashable], Result | None]
"""A callback that takes the signalled key and returns a result, or None to keep waiting.

It must return a result when called with `EXPIRED`.
"""

_MAX_DEAD_ENTRIES: Final = 64
"""The number of stale entries that the deadline heap may keep before it is rebuilt.

An entry is stale once its request has completed. One more is allowed for each pending request.
"""


class Waiter(Generic[Result]):
    """A delayed request with its future, keys and completion callback."""

    __slots__ = ("deadline", "future", "keys", "try_complete")

    def __init__(
        self, future: asyncio.Future[Result], keys: tuple[Hashable, ...], try_complete: TryComplete[Result]
    ) -> None:
        self.future = future
        self.keys = keys
        self.try_complete = try_complete
        self.deadline = 0.0


class Purgatory:
    """Delayed requests indexed by key, with one timer for all deadlines (Kafka's `DelayedOperationPurgatory`).

    Args:
        clock: The source of monotonic time for deadlines.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._running_loop: asyncio.AbstractEventLoop | None = None
        self._waiters: dict[Hashable, dict[Waiter[Any], None]] = {}
        self._deadlines: list[tuple[float, int, Waiter[Any]]] = []
        self._sequence = 0
        self._live_count = 0
        self._timer: asyncio.TimerHandle | None = None
        self._timer_deadline = 0.0
        self._due_keys: dict[Hashable, None] = {}
        self._is_check_scheduled = False

    def __len__(self) -> int:
        """Return the number of pending waiters."""
        return self._live_count

    def _loop(self) -> asyncio.AbstractEventLoop:
        """Return the event loop. It is cached, because each lookup makes a system call."""
        if self._running_loop is None:
            self._running_loop = asyncio.get_running_loop()
        return self._running_loop

    def wait(
        self, keys: Iterable[Hashable], timeout_ms: float, try_complete: TryComplete[Result]
    ) -> asyncio.Future[Result]:
        """Add a delayed request to the purgatory, and return a future for its result.

        `try_complete` is not called now, because the caller has just tried to complete the request itself. Cancelling
        the future removes the request.

        Args:
            keys: The keys to watch. `check(key)` calls `try_complete` with that key.
            timeout_ms: The time after which `try_complete` is called with `EXPIRED`.
            try_complete: The callback that returns the result, or None to keep waiting.
        """
        future: NotifyingFuture[Result] = NotifyingFuture(loop=self._loop())
        waiter = Waiter(future, tuple(dict.fromkeys(keys)), try_complete)
        waiter.deadline = self._clock.monotonic() + max(timeout_ms, 0.0) / 1000.0
        waiters = self._waiters
        for key in waiter.keys:
            key_waiters = waiters.get(key)
            if key_waiters is None:
                waiters[key] = {waiter: None}
            else:
                key_waiters[waiter] = None
        self._sequence += 1
        self._live_count += 1
        heapq.heappush(self._deadlines, (waiter.deadline, self._sequence, waiter))
        future.on_cancel = partial(self._remove, waiter)
        if self._timer is None or waiter.deadline < self._timer_deadline:
            self._set_timer(waiter.deadline)
        return future

    def check(self, key: Hashable) -> None:
        """Try to complete every waiter that watches `key`."""
        key_waiters = self._waiters.get(key)
        if not key_waiters:
            return
        for waiter in list(key_waiters):
            try:
                if waiter.try_complete is not _completed and (result := waiter.try_complete(key)) is not None:
                    self._complete(waiter, result)
            except Exception as error:  # noqa: BLE001  The error belongs to the waiter, not to the caller.
                self._fail(waiter, error)

    def check_soon(self, key: Hashable) -> None:
        """Try to complete the delayed requests that watch `key`, but in a later event loop iteration.

        The requests then see all changes of the current iteration at once. Nothing is scheduled if no request watches
        the key now.
        """
        if key in self._waiters:
            self._due_keys[key] = None
            self._schedule_check()

    def _schedule_check(self) -> None:
        if self._due_keys and not self._is_check_scheduled:
            self._is_check_scheduled = True
            self._loop().call_soon(self._check_due_keys)

    def _check_due_keys(self) -> None:
        for key in list(islice(self._due_keys, budgets.WOKEN_FETCHES)):
            del self._due_keys[key]
            self.check(key)
        self._is_check_scheduled = False
        self._schedule_check()

    def expire(self) -> None:
        """Complete the waiters whose deadline has passed. Called by the timer, and by tests with a manual clock."""
        now = self._clock.monotonic()
        while self._deadlines and self._deadlines[0][0] <= now:
            waiter = heapq.heappop(self._deadlines)[2]
            if waiter.try_complete is _completed:
                continue
            try:
                result = waiter.try_complete(EXPIRED)
                assert result is not None, "a waiter's callback must return a result when called with EXPIRED"
                self._complete(waiter, result)
            except Exception as error:  # noqa: BLE001  The other waiters must still expire.
                self._fail(waiter, error)
        self._rearm()

    def expire_matching(self, matches: Callable[[TryComplete[Any]], bool], within_s: float = 1e9) -> None:
        """Expire selected delayed requests now, without waiting for their deadlines.

        A request is expired if `matches` returns true for its `try_complete` callback and its deadline is at most
        `within_s` seconds away.
        """
        until = self._clock.monotonic() + within_s
        for deadline, _, waiter in list(self._deadlines):
            if waiter.try_complete is _completed or deadline > until or not matches(waiter.try_complete):
                continue
            try:
                self._complete(waiter, waiter.try_complete(EXPIRED))
            except Exception as error:  # noqa: BLE001  Fail only this waiter.
                self._fail(waiter, error)

    def close(self) -> None:
        """Cancel all waiters and the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._due_keys.clear()
        for _, _, waiter in self._deadlines:
            self._remove(waiter)
            waiter.future.cancel()
        self._deadlines.clear()

    def _complete(self, waiter: Waiter[Any], result: Any) -> None:
        self._remove(waiter)
        if not waiter.future.done():
            waiter.future.set_result(result)

    def _fail(self, waiter: Waiter[Any], error: Exception) -> None:
        self._remove(waiter)
        if not waiter.future.done():
            waiter.future.set_exception(error)

    def _remove(self, waiter: Waiter[Any]) -> None:
        if waiter.try_complete is _completed:
            return
        waiter.try_complete = _completed
        self._live_count -= 1
        for key in waiter.keys:
            key_waiters = self._waiters[key]
            del key_waiters[waiter]
            if not key_waiters:
                del self._waiters[key]
        waiter.keys = ()
        if len(self._deadlines) > 2 * self._live_count + _MAX_DEAD_ENTRIES:
            self._deadlines = [entry for entry in self._deadlines if entry[2].try_complete is not _completed]
            heapq.heapify(self._deadlines)

    def _rearm(self) -> None:
        assert self._live_count or not self._waiters, "a completed waiter is still registered under a key"
        deadlines = self._deadlines
        while deadlines and deadlines[0][2].try_complete is _completed:
            heapq.heappop(deadlines)
        if deadlines:
            self._set_timer(deadlines[0][0])
        elif self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _set_timer(self, deadline: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_deadline = deadline
        delay = max(deadline - self._clock.monotonic(), 0.0005)
        self._timer = self._loop().call_later(delay, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self.expire()


def _completed(key: Hashable) -> None:
    """Do nothing. This placeholder is set as the callback of a delayed request that has completed."""
