"""Counts how often each line of a node's source runs, which unlike time does not depend on the machine."""

import sys
from collections import Counter
from contextlib import contextmanager
from pathlib import Path

import blumfeld

SOURCE = Path(blumfeld.__file__).parent
PACKAGES = ("broker", "cluster", "coordinator", "node", "security", "storage")
FILES = sorted(path for package in PACKAGES for path in (SOURCE / package).rglob("*.py"))
MAX_LINES = 10_000
_FILE_NUMBERS = {str(path): number for number, path in enumerate(FILES)}


def line_id(path, number):
    """Return an integer for a line of one of `FILES`. Integers are much faster to count than pairs."""
    return _FILE_NUMBERS[str(path)] * MAX_LINES + number


def location(line):
    file_number, number = divmod(line, MAX_LINES)
    return f"{FILES[file_number].relative_to(SOURCE).as_posix()}:{number}"


class LineCounts:
    """The executed lines of one operation.

    Attributes:
        total: How often each line ran, by `line_id`.
        longest_step: The largest number of lines that ran in one iteration of an event loop.
    """

    def __init__(self):
        self.total = Counter()
        self.longest_step = 0
        self._step = []

    @contextmanager
    def counting(self):
        tracers = {path: self._tracer(line_id(path, 0)) for path in _FILE_NUMBERS}
        previous = sys.gettrace()
        sys.settrace(lambda frame, event, _: tracers.get(frame.f_code.co_filename))
        try:
            yield
        finally:
            sys.settrace(previous)
            self.end_step()

    def _tracer(self, first_id):
        note = self._step.append

        def on_event(frame, event, _):
            if event == "line":
                note(first_id + frame.f_lineno)
            return on_event

        return on_event

    def end_step(self):
        self.longest_step = max(self.longest_step, len(self._step))
        self.total.update(self._step)
        self._step.clear()
