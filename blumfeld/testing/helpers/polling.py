"""The polling loop that the waits and assertions of `blumfeld.testing` use."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final, TypeVar

from blumfeld.env.unpatched import real_time, sleep

T = TypeVar("T")

POLL_S: Final = 0.02


def now_s() -> float:
    """Return the monotonic time by which `poll` measures its timeout."""
    return real_time.monotonic()


def poll(
    condition: Callable[[], T], timeout_s: float, before_last: Callable[[], None] = lambda: None, step_s: float = POLL_S
) -> T:
    """Call `condition` until its result is true or the timeout expires, and return the last result.

    Once the deadline has passed, `condition` is called one last time. A condition that becomes true just before the
    deadline is therefore noticed even if the calls are slow. `before_last` runs before that call, so that a condition
    can discard what it remembers of earlier calls.
    """
    deadline = real_time.monotonic() + timeout_s
    while True:
        if is_last := real_time.monotonic() >= deadline:
            before_last()
        if (result := condition()) or is_last:
            return result
        sleep(min(step_s, max(deadline - real_time.monotonic(), 0)))


def blocked_loop_hint() -> str:
    """Return a hint to use `kafka.aio` if the calling thread runs an asyncio event loop, or else an empty string."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return ""
    return "this wait blocked the event loop: in a coroutine, await the same method of `kafka.aio` instead"


def timed_out(message: str) -> AssertionError:
    """Return the error of an assertion that has waited in vain."""
    return AssertionError(f"{message}\n{blocked_loop_hint()}".rstrip())
