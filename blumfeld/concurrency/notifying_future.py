"""A future that runs one callback immediately on completion, instead of in the next event loop iteration.

A connection uses this callback to queue itself in the scheduler. On a busy broker, an ordinary done callback would
delay each response by one more pass of the scheduler.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, TypeVar

from blumfeld.kernel import mypyc_attr

T = TypeVar("T")


@mypyc_attr(native_class=False)
class NotifyingFuture(asyncio.Future[T]):
    """A future that calls `on_done` as soon as it completes. If it is cancelled, it calls `on_cancel` first.

    The callbacks run inside the code that completes the future, so they must neither raise nor do any real work.
    """

    on_done: Callable[[], None] | None = None
    on_cancel: Callable[[], None] | None = None

    def set_result(self, result: T) -> None:
        super().set_result(result)
        self._notify()

    def set_exception(self, exception: type | BaseException) -> None:
        super().set_exception(exception)
        self._notify()

    def cancel(self, msg: Any | None = None) -> bool:
        if not super().cancel(msg):
            return False
        if self.on_cancel is not None:
            self.on_cancel()
        self._notify()
        return True

    def _notify(self) -> None:
        on_done = self.on_done
        self.on_done = self.on_cancel = None  # break the reference cycles with the listeners
        if on_done is not None:
            on_done()
