"""Handlers that request a shutdown on SIGTERM, Ctrl-C or the end of standard input."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.env.platform import system

if TYPE_CHECKING:
    import asyncio


def install_shutdown_handlers(stopping: asyncio.Event, stop_with_stdin: bool) -> None:
    """Install handlers that set `stopping` on SIGTERM or SIGINT.

    With `stop_with_stdin`, `stopping` is also set when the parent closes standard input. A SIGINT that arrives when
    `stopping` is already set exits the process immediately with code 1.
    """
    from asyncio import get_running_loop

    loop = get_running_loop()
    for number in system.TERMINATION_SIGNALS:
        system.handle_signal(loop, number, stopping.set)
    system.handle_signal(loop, signal.SIGINT, lambda: _on_interrupt(stopping))

    def stop() -> None:
        with suppress(RuntimeError):  # the event loop is already closed
            loop.call_soon_threadsafe(stopping.set)

    if stop_with_stdin:
        call_at_end_of_stdin(stop)


def call_at_end_of_stdin(callback: Callable[[], None]) -> None:
    """Read standard input in a daemon thread, and call `callback` there when the input ends."""
    descriptor = system.take_stdin()

    def read() -> None:
        with suppress(OSError):
            while os.read(descriptor, 1024):
                pass
        callback()

    threading.Thread(target=read, name="stdin", daemon=True).start()


def _on_interrupt(stopping: asyncio.Event) -> None:
    if stopping.is_set():
        os._exit(1)
    stopping.set()
