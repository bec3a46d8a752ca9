"""Read the input of `blumfeld produce` from its arguments or from standard input."""

from __future__ import annotations

import asyncio
import os
import stat
import sys
from collections.abc import AsyncIterator, Sequence

import click

from blumfeld.cli.common.progress import BYTES, ProgressBar
from blumfeld.cli.records.input_lines import InputLines, Line
from blumfeld.cli.records.produce_options import ProduceOptions
from blumfeld.env.threads import run_in_daemon_thread

READ_BYTES = 64 << 10
"""The number of bytes read from standard input at once.

Together with `RECORDS_PER_BATCH`, this size keeps batches well below a broker's size limit.
"""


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
    with ProgressBar("producing", total, BYTES, enabled=not options.quiet and not os.isatty(descriptor)) as bar:
        while data := await _read(descriptor):
            if complete := lines.feed(data):
                yield complete
            bar.advance(len(data))
        if complete := lines.end():
            yield complete


async def _read(descriptor: int) -> bytes:
    """Wait for input on a file descriptor and return the available bytes, or empty bytes at end of file.

    The wait can be cancelled.
    """
    if stat.S_ISREG(os.fstat(descriptor).st_mode):  # a file never blocks, and kqueue would not report its end
        return os.read(descriptor, READ_BYTES)
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    try:
        loop.add_reader(descriptor, ready.set)
    except (OSError, NotImplementedError):  # Windows, or a device that cannot be polled, such as /dev/null
        return await run_in_daemon_thread(lambda: os.read(descriptor, READ_BYTES), "stdin")
    try:
        await ready.wait()
    finally:
        loop.remove_reader(descriptor)
    return os.read(descriptor, READ_BYTES)
