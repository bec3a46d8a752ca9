"""Count the doubtful entries of a strict program, and describe them in one note.

All programs of a pytest run whose commands differ only in numbers share a note. Under xdist, each worker has its own.
"""

from __future__ import annotations

import os
import re
import threading
from collections import deque
from enum import Enum
from typing import Final
from weakref import WeakKeyDictionary

from blumfeld.testing.helpers.notices import note, withdraw_note
from blumfeld.testing.helpers.owners import Owner, owners
from blumfeld.testing.services.report import with_entry

MAX_QUOTED: Final = 3
_MAX_DECLARED: Final = 1000
_ADVICE: Final = (
    "If an entry is harmless, pass ignore_errors=[PATTERN] to run(). If a test causes it, call expect_error(PATTERN). "
    "To define the lines that are errors, pass errors=PATTERN to run()"
)


class Doubt(Enum):
    """Why an entry fails no test."""

    FORM = "This may be an error or data"
    RECORD = "This repeats a record of its input"
    NOT_COMPARED = "This could not be compared with the records of its input"
    START = "This was printed during a start"
    QUOTED_SOURCE = "A pattern matches only the source code that this quotes, not the exception's class or message"
    REPLAY = "An earlier test has expected this, and a start may have replayed its input"


def without_numbers(text: str) -> str:
    """Remove the words that contain a digit, such as times and IDs."""
    return " ".join(word for word in re.findall(r"\w+", text) if not any(map(str.isdigit, word)))


class Doubts:
    """What outlasts one program: the doubtful entries of its command, and the errors that tests have expected."""

    def __init__(self) -> None:
        self._count = self._noted_count = 0
        self._quotes: dict[str, str] = {}
        self._declared: deque[int] = deque(maxlen=_MAX_DECLARED)
        self._lock = threading.Lock()

    def add(self, doubt: Doubt, text: str, count: int = 1) -> None:
        """Count entries. Any thread may call this."""
        with self._lock:
            self._count += count
            if len(self._quotes) < MAX_QUOTED and (kind := without_numbers(text)) not in self._quotes:
                test = os.environ.get("PYTEST_CURRENT_TEST", "").rpartition(" (")[0]
                self._quotes[kind] = with_entry(f"{doubt.value} ({test}):" if test else f"{doubt.value}:", text)

    def declare(self, text: str) -> None:
        """Remember an error that a test has expected."""
        with self._lock:
            if (digest := hash(without_numbers(text))) not in self._declared:
                self._declared.append(digest)

    def is_declared(self, text: str) -> bool:
        """Return whether a test has expected this error, apart from its numbers."""
        with self._lock:
            return bool(self._declared) and hash(without_numbers(text)) in self._declared

    def update_note(self, name: str) -> None:
        """Add the note, or replace it if there are new entries."""
        with self._lock:
            earlier, count, quotes = self._noted_count, self._count, list(self._quotes.values())
            self._noted_count = count
        if count == earlier:
            return
        key = f"doubts about {without_numbers(name)} in process {os.getpid()}"
        if earlier:
            withdraw_note(f"{key}: {earlier}")
        entries = "1 doubtful entry" if count == 1 else f"{count} doubtful entries"
        heading = f"{name} has printed {entries} up to this test. strict fails no test for a doubt."
        note("\n".join([heading, *quotes, _ADVICE]).replace("\n", "\n  "), f"{key}: {count}")


_by_run: Final[WeakKeyDictionary[Owner, dict[str, Doubts]]] = WeakKeyDictionary()


def doubts_of(name: str) -> Doubts:
    """Return the doubts of a command in the current pytest run, or else in this process."""
    return _by_run.setdefault(owners.run, {}).setdefault(without_numbers(name), Doubts())
