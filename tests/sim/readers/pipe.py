"""A real pipe whose reader runs in simulated time. Each write is recorded, and one that would block fails the test."""

from __future__ import annotations

import asyncio
import io
import os
import select
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from blumfeld.cli.records import output_sinks
from blumfeld.testing.simulation.loop import SimulatedLoop

if sys.platform == "linux":
    from blumfeld.env.platform.linux_output import open_output

KINDS = ("pipe", "pipe of another user", "socket") if sys.platform == "linux" else ("pipe",)


def open_ends(kind: str) -> tuple[int, int]:
    """Return the descriptors of the reader and the writer."""
    if kind == "socket":
        reader, writer = socket.socketpair()
        writer.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 50_000)  # a little more than a pipe, once doubled
        return reader.detach(), writer.detach()
    return os.pipe()


class Pipe(io.FileIO):
    """The write end. `after_write` runs after each write, and `accepted` holds all that the kernel has taken.

    `kind` is one of `KINDS`. The pipe of another user cannot be opened a second time.
    """

    def __init__(self, monkeypatch, kind: str = "pipe") -> None:
        self._read_end, write_end = open_ends(kind)
        for descriptor in (self._read_end, write_end):
            os.set_blocking(descriptor, False)
        super().__init__(write_end, "w")
        self.accepted = bytearray()
        self.has_reader = True
        self.after_write: Callable[[], None] = lambda: None
        self._waiter: tuple[SimulatedLoop, Callable[[], None]] | None = None
        monkeypatch.setattr(output_sinks, "SLICE_MS", 0)
        monkeypatch.setattr(SimulatedLoop, "add_writer", lambda loop, _, wake: self._watch((loop, wake)))
        monkeypatch.setattr(SimulatedLoop, "remove_writer", lambda loop, _: self._watch(None))
        if sys.platform == "linux":
            monkeypatch.setattr(output_sinks.linux_output, "open_output", partial(self._open_output, kind))

    def _open_output(self, kind: str, descriptor: int):
        output = None if kind == "pipe of another user" else open_output(descriptor)
        if output is not None:
            write = output.write
            output.write = lambda data: self._record(data[: write(data)])
        return output

    def write(self, data) -> int:
        count = super().write(data)
        assert count == len(data), "this write would have blocked the event loop"
        return self._record(data)

    def _record(self, data) -> int:
        self.accepted += data
        self.after_write()
        return len(data)

    async def drain(self, size: int, interval_s: float) -> None:
        """Read `size` bytes in each interval until cancelled."""
        while self.has_reader:
            with suppress(BlockingIOError):
                os.read(self._read_end, size)
            self._watch(self._waiter)
            await asyncio.sleep(interval_s)

    def close_reader(self) -> None:
        if self.has_reader:
            self.has_reader = False
            os.close(self._read_end)
            self._watch(self._waiter)

    def close(self) -> None:
        self._waiter = None
        self.close_reader()
        super().close()

    def _watch(self, waiter: tuple[SimulatedLoop, Callable[[], None]] | None) -> None:
        self._waiter = waiter
        if waiter is not None and (not self.has_reader or select.select([], [self], [], 0)[1]):
            loop, wake = waiter
            loop.call_soon(wake)
