"""An event loop whose timers keep running while a test freezes time. The client in `blumfeld.testing` uses it."""

from __future__ import annotations

import asyncio

from blumfeld.env.clock import real_time
from blumfeld.env.platform import system


class RealTimeEventLoop(asyncio.SelectorEventLoop):
    """A selector event loop that reads the operating system's clock even if `time.monotonic` is patched."""

    def __init__(self) -> None:
        super().__init__(system.new_selector())

    def time(self) -> float:
        return real_time.monotonic()
