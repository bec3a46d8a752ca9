"""Shutdown requests to a Blumfeld process: SIGTERM, Ctrl-C, or the end of standard input."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys


def install_shutdown_handlers(stopping: asyncio.Event, stop_with_stdin: bool) -> None:
    """Set `stopping` on SIGTERM or SIGINT and, with `stop_with_stdin`, when the parent closes standard input."""
    loop = asyncio.get_running_loop()
    with contextlib.suppress(NotImplementedError):  # Windows event loops do not support signal handlers
        loop.add_signal_handler(signal.SIGTERM, stopping.set)
        loop.add_signal_handler(signal.SIGINT, _on_interrupt, stopping)
    if stop_with_stdin:
        descriptor = sys.stdin.fileno()

        def on_input() -> None:
            if not os.read(descriptor, 1024):
                loop.remove_reader(descriptor)
                stopping.set()

        loop.add_reader(descriptor, on_input)


def _on_interrupt(stopping: asyncio.Event) -> None:
    if stopping.is_set():
        os._exit(1)
    stopping.set()
