"""Keep the end of a service's output, and choose the lines that a report shows."""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

KEPT_LINES: Final = 300
LOG_LINES: Final = 20_000
LAST_LINES: Final = 12
EARLIER_LINES: Final = 5
ERROR_LINES: Final = 2
_COLOUR: Final = re.compile(r"\x1b\[[0-9;]*m")
_ERROR: Final = re.compile(r"\bERROR\b|(Error|Exception)(:|$)|^panic:")


class ServiceOutput:
    """The output of a run's first instance, which meets the fault, and of its latest one."""

    def __init__(self, redact: Callable[[str], str] = str) -> None:
        self._redact = redact
        self._instances: list[tuple[str, deque[str]]] = []
        self._log: deque[str] = deque(maxlen=LOG_LINES)

    def begin(self, heading: str) -> Callable[[str], None]:
        """Return the function that receives the lines of a new instance."""
        lines: deque[str] = deque(maxlen=KEPT_LINES)
        self._instances[1:] = [(heading, lines)]
        self._log.append(heading)

        def add(line: str) -> None:
            line = self._redact(_COLOUR.sub("", line))
            lines.append(line)
            self._log.append(line)

        return add

    def log(self) -> str:
        """Return the last `LOG_LINES` lines of all instances."""
        return "".join(f"{line}\n" for line in list(self._log))

    def excerpt(self) -> list[str]:
        """Return the last lines of both instances."""
        outputs = [(heading, list(lines)) for heading, lines in self._instances if lines]
        if len(outputs) < 2:
            return _tail(outputs[0][1], LAST_LINES) if outputs else []
        (_, first), (heading, last) = outputs
        return [*_tail(first, EARLIER_LINES), heading, *_tail(last, LAST_LINES)]


def _tail(lines: Sequence[str], count: int) -> list[str]:
    """Return the last lines, preceded by the last error if a stack trace or a shutdown has pushed it out of them."""
    plain = [line for line in lines if line]
    error = max((index for index, line in enumerate(plain) if _ERROR.search(line)), default=len(plain))
    if error >= len(plain) - count - ERROR_LINES:
        return plain[min(error, max(len(plain) - count, 0)) :]
    return [*plain[error : error + ERROR_LINES], "...", *plain[-count:]]
