"""Saying for whom a node waits: soon after it began to, then more and more seldom, and once when it is over.

Owns when something is said; what is awaited, others tell. Nothing is said of what is over within a moment, such as an
election, or a start together with others.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final

_log = logging.getLogger("blumfeld")

PAUSES_S: Final = (1.0, 5.0, 20.0, 60.0)
"""Before the first time, the second, and so on; the last one for all others."""


class Awaited:
    """One node's waiting.

    Args:
        what: what the node waits for now; None where it does not.
        monotonic: the clock.
    """

    def __init__(self, what: Callable[[], str | None], monotonic: Callable[[], float]) -> None:
        self._what = what
        self._monotonic = monotonic
        self._since: float | None = None
        self._said = 0
        self._next = 0.0

    def look(self) -> None:
        """Say it, if it is time. To be called every now and then."""
        what = self._what()
        now = self._monotonic()
        if what is None:
            if self._since is not None and self._said:
                _log.warning("the wait is over after %.0f s", now - self._since)
            self._since = None
        elif self._since is None:
            self._since, self._said, self._next = now, 0, now + PAUSES_S[0]
        elif now >= self._next:
            self._said += 1
            self._next = now + PAUSES_S[min(self._said, len(PAUSES_S) - 1)]
            _log.warning("waiting for %s", what)
