"""Read the input of `blumfeld produce` from its arguments or from standard input."""

from __future__ import annotations

import asyncio
import os
import select
import stat
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import contextmanager

import click

from blumfeld.cli.common.progress import BYTES, ProgressBar
from blumfeld.cli.records.input_lines import InputLines, Line
from blumfeld.cli.records.produce_options import ProduceOptions
from blumfeld.env.threads import run_in_daemon_thread

READ_BYTES = 64 << 10
"""The number of bytes read from standard input at once.

Together with `RECORDS_PER_BATCH`, this size keeps batches well below a broker's size limit.
"""
END_CHECK_INTERVAL_S = 0.25


def reads_stream(options: ProduceOptions) -> bool:
    """Return whether the input is a terminal, a pipe or a socket, which may never end."""
    if options.arguments:
        return False
    try:
        mode = os.fstat(sys.stdin.fileno()).st_mode
    except (AttributeError, OSError):  # standard input is closed, or has no descriptor
        return False
    return sys.stdin.isatty() or stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode)


async def read_input(options: ProduceOptions, lines: InputLines) -> AsyncIterator[Sequence[Line]]:
    """Yield the arguments, or else lines of standard input as soon as they are complete."""
    if options.arguments:
        yield [os.fsencode(value) for value in options.arguments]
        return
    if sys.stdin.isatty() and not options.quiet:
        rule = "All input is sent as one record." if options.raw else "Each line is sent as a record."
        click.echo(f"{rule} Press Ctrl-D to finish.", err=True)
    descriptor = sys.stdin.fileno()
    status = os.fstat(descriptor)
    total = status.st_size if stat.S_ISREG(status.st_mode) else None
    ready = asyncio.Event()
    with (
        ProgressBar("producing", total, BYTES, enabled=not options.quiet and not os.isatty(descriptor)) as bar,
        _watch_for_end(descriptor, ready),
    ):
        while data := await _read(descriptor, ready):
            if complete := lines.feed(data):
                yield complete
            bar.advance(len(data))
        if complete := lines.end():
            yield complete


@contextmanager
def _watch_for_end(descriptor: int, ready: asyncio.Event) -> Iterator[None]:
    """Check a pipe periodically with `select`, and set `ready` if a read would not block.

    On macOS, kqueue does not report the end of a named pipe. One timer serves all reads, so that none gets slower.
    """
    if os.name != "posix" or not stat.S_ISFIFO(os.fstat(descriptor).st_mode):
        yield
        return
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def check() -> None:
        nonlocal timer
        readable, _, _ = select.select([descriptor], [], [], 0)
        if readable:
            ready.set()
        timer = loop.call_later(END_CHECK_INTERVAL_S, check)

    timer = loop.call_later(END_CHECK_INTERVAL_S, check)
    try:
        yield
    finally:
        timer.cancel()


async def _read(descriptor: int, ready: asyncio.Event) -> bytes:
    """Wait for input on a file descriptor and return the available bytes, or empty bytes at end of file.

    The wait can be cancelled. It also ends when `ready` is set.
    """
    if stat.S_ISREG(os.fstat(descriptor).st_mode):  # a file never blocks, and kqueue would not report its end
        return os.read(descriptor, READ_BYTES)
    loop = asyncio.get_running_loop()
    ready.clear()
    try:
        loop.add_reader(descriptor, ready.set)
    except (OSError, NotImplementedError):  # Windows, or a device that cannot be polled, such as /dev/null
        return await run_in_daemon_thread(lambda: os.read(descriptor, READ_BYTES), "stdin")
    try:
        await ready.wait()
    finally:
        loop.remove_reader(descriptor)
    return os.read(descriptor, READ_BYTES)
