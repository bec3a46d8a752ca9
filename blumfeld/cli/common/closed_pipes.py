"""Let a command finish its work after the reader of its output, such as `grep -q` or `head`, has exited."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, TextIO

from blumfeld.cli.common.exits import OutputFailed, discard_output


class _DiscardingStream:
    """A text stream that discards its output once the pipe is closed, as Java's `System.out` does."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def write(self, text: str) -> int:
        try:
            return self._stream.write(text)
        except BrokenPipeError:
            discard_output(self._stream)
            return len(text)

    def flush(self) -> None:
        try:
            self._stream.flush()
        except BrokenPipeError:
            discard_output(self._stream)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


@contextmanager
def ignoring_closed_pipe(name: str) -> Iterator[None]:
    """Keep writes to the stream `name`, which is `stdout` or `stderr`, from raising BrokenPipeError."""
    stream = getattr(sys, name)
    if stream is None or stream.isatty():
        yield
        return
    discarding = _DiscardingStream(stream)
    setattr(sys, name, discarding)
    try:
        yield
    finally:
        setattr(sys, name, stream)
        if not stream.closed:
            with suppress(OutputFailed):  # the last flush of `ending_process` reports it
                discarding.flush()  # the flush at exit would fail on a closed pipe
