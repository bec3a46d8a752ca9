"""Collect a program's output in bounded memory."""

from __future__ import annotations

import re
import threading
from contextlib import suppress
from io import BufferedReader
from itertools import islice
from typing import IO, Final, cast

from blumfeld.env.printable import printable

MAX_BYTES: Final = 4 << 20
MAX_SHOWN_LINE_CHARS: Final = 500
_CHUNK_BYTES: Final = 1 << 16
_COLOUR: Final = re.compile(r"\x1b\[[0-9;]*m")
_BACKGROUND_ERROR: Final = re.compile(r"Exception in thread|Task exception was never retrieved")


class Output:
    """The last `MAX_BYTES` that all starts of a program have written.

    Args:
        echo: An unbuffered file that also gets the output.

    Attributes:
        end: The number of bytes that were written so far, which is the position of the next one.
    """

    def __init__(self, echo: IO[bytes] | None = None) -> None:
        self._echo = echo
        self.end = 0
        self._searched = 0
        self._data = bytearray()
        self._lock = threading.Lock()

    def read_from(self, pipe: IO[bytes]) -> None:
        """Read a pipe until it ends, so that the program never blocks on it."""
        with pipe:
            while chunk := cast("BufferedReader", pipe).read1(_CHUNK_BYTES):
                with self._lock:
                    self._data += chunk
                    del self._data[:-MAX_BYTES]
                    self.end += len(chunk)
                if self._echo:
                    with suppress(OSError, ValueError):  # the terminal or the file is closed
                        self._echo.write(chunk)

    def text(self, start: int = 0) -> str:
        """Return the output from a position on. Bytes that are not UTF-8 are replaced."""
        with self._lock:
            data = self._data[max(0, len(self._data) - (self.end - start)) :]
        return data.decode(errors="replace").replace("\r\n", "\n")

    def last_lines(self, start: int, count: int) -> list[str]:
        """Return the last lines from a position on, in a form that is safe to print."""
        lines = self.text(start).rstrip().splitlines()
        shown = [_shown(line) for line in lines[-count:]]
        return shown if len(lines) <= count else ["…", *shown]

    def take_background_error(self) -> list[str]:
        """Return the heading and the cause of the first exception of a thread or task since the last call."""
        start, self._searched = self._searched, self.end
        text = self.text(start)
        if not (found := _BACKGROUND_ERROR.search(text)):
            return []
        lines = (line for line in text[found.start() :].splitlines() if not line.startswith((" ", "\t", "Traceback")))
        return [_shown(line) for line in islice(lines, 2)]


def _shown(line: str) -> str:
    ellipsis = "…" if len(line) > MAX_SHOWN_LINE_CHARS else ""
    return printable(_COLOUR.sub("", line[:MAX_SHOWN_LINE_CHARS]).expandtabs(4)) + ellipsis
