"""Protect work from the cancellation of a caller that waits for it.

`asyncio.shield` cannot tell an expected failure from a bug once its caller has given up. Python 3.14 reports both as
unhandled errors, and earlier versions can hide both.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import cache
from typing import Any, TypeVar

T = TypeVar("T")


def shield(work: Awaitable[T], *, expected: tuple[type[Exception], ...] = ()) -> asyncio.Future[T]:
    """Return a future for the outcome of `work`. Cancelling the future does not cancel the work.

    Args:
        work: A future, or a coroutine that then runs in a new task.
        expected: The exceptions to discard if the future was cancelled. Any other exception then goes to the event
            loop's exception handler.
    """
    inner = asyncio.ensure_future(work)
    if inner.done():
        return inner
    outer: asyncio.Future[T] = inner.get_loop().create_future()

    def copy_outcome(_: object) -> None:
        if outer.cancelled():
            return
        if inner.cancelled():
            outer.cancel()
        elif (error := inner.exception()) is not None:
            outer.set_exception(error)
        else:
            outer.set_result(inner.result())

    def detach_if_cancelled(_: object) -> None:
        if outer.cancelled() and not inner.cancelled():
            inner.remove_done_callback(copy_outcome)
            # Any number of callers can give up on shared work, and together they leave one callback.
            report = _bug_reporter(expected)  # type: ignore[arg-type]  # classes are hashable
            inner.remove_done_callback(report)
            inner.add_done_callback(report)

    inner.add_done_callback(copy_outcome)
    outer.add_done_callback(detach_if_cancelled)
    return outer


@cache
def _bug_reporter(expected: tuple[type[Exception], ...]) -> Callable[[asyncio.Future[Any]], None]:
    def report(work: asyncio.Future[Any]) -> None:
        error = None if work.cancelled() else work.exception()
        if error is not None and not isinstance(error, expected):
            message = "Unexpected error in work whose caller was cancelled"
            work.get_loop().call_exception_handler({"message": message, "exception": error, "future": work})

    return report
