"""How a process of ours is told to end: SIGTERM, Ctrl-C, or the end of its standard input."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys


def listen_for_the_end(stopping: asyncio.Event, stop_with_stdin: bool) -> None:
    """Set `stopping` then. `stop_with_stdin`: the parent holds the other end, and wants us to end with it."""
    loop = asyncio.get_running_loop()
    with contextlib.suppress(NotImplementedError):  # event loops of Windows have none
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
