"""A bounded history of rebalance reasons, used only for diagnostics."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

MOST_GROUPS: Final = 1_000
MOST_CAUSES: Final = 5
"""The number of reasons kept per group. The oldest reason is dropped first."""
LONGEST: Final = 500
"""The maximum length of a reason in characters, since member IDs can be long."""


class Cause(NamedTuple):
    """The reason for a rebalance and its start time (Unix ms)."""

    at_ms: int
    why: str


class Causes:
    """The rebalance reasons of the most recently rebalanced groups. `now_ms` returns the current time."""

    def __init__(self, now_ms: Callable[[], int] = lambda: 0) -> None:
        self._now_ms = now_ms
        self._known: dict[str, deque[Cause]] = {}

    def note(self, group_id: str, why: str) -> None:
        """Record the reason for a rebalance of a group."""
        causes = self._known.pop(group_id, None)
        if causes is None:
            causes = deque(maxlen=MOST_CAUSES)
            if len(self._known) >= MOST_GROUPS:
                del self._known[next(iter(self._known))]
        causes.append(Cause(self._now_ms(), why[:LONGEST]))
        self._known[group_id] = causes

    def of(self, group_id: str) -> list[Cause]:
        """Return the recorded rebalance reasons of a group, oldest first."""
        return list(self._known.get(group_id, ()))
