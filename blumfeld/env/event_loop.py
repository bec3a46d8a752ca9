"""An event loop whose timers keep running while a test freezes time. The client in `blumfeld.testing` uses it."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from typing import Any

from blumfeld.env.platform import system
from blumfeld.env.running_loop import Running, swap_running
from blumfeld.env.unpatched import real_time


class RealTimeEventLoop(asyncio.SelectorEventLoop):
    """A selector event loop that reads the operating system's clock even if `time.monotonic` is patched."""

    def __init__(self) -> None:
        selector = system.new_selector()
        self._outer = Running()
        monkey = sys.modules.get("gevent.monkey")
        self._is_greenlet = monkey is not None and monkey.is_module_patched("threading")
        if self._is_greenlet:
            selector.select = self._hidden_during(selector.select)  # type: ignore[method-assign]
        super().__init__(selector)

    def run_forever(self) -> None:
        if not self._is_greenlet:
            return super().run_forever()
        self._outer = swap_running(Running())
        try:
            return super().run_forever()
        finally:
            swap_running(self._outer)

    def _hidden_during(self, select: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap the selector's wait so that this loop does not count as running while other greenlets run.

        Under gevent's monkey patching, all threads are greenlets of one operating system thread, for which asyncio
        records a single running loop. Without this wrapper, a second loop could not start.
        """

        def wait(timeout: float | None = None) -> Any:
            swap_running(self._outer)
            try:
                return select(timeout)
            finally:
                self._outer = swap_running(Running(self))

        return wait

    def time(self) -> float:
        return real_time.monotonic()
