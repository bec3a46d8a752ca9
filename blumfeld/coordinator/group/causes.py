"""A bounded history of rebalance reasons, used only for diagnostics."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

MAX_GROUPS: Final = 1_000
MAX_CAUSES: Final = 5
"""The number of rebalance reasons kept per group. The oldest reason is dropped first."""
MAX_REASON_LENGTH: Final = 500
"""The maximum length of a rebalance reason in characters. Reasons contain member IDs, which can be long."""


class RebalanceCause(NamedTuple):
    """The reason for a rebalance and its start time (Unix ms)."""

    at_ms: int
    why: str


class RebalanceHistory:
    """The rebalance reasons of the most recently rebalanced groups. `now_ms` returns the current time."""

    def __init__(self, now_ms: Callable[[], int] = lambda: 0) -> None:
        self._now_ms = now_ms
        self._by_group: dict[str, deque[RebalanceCause]] = {}

    def record(self, group_id: str, reason: str) -> None:
        """Record the reason for a rebalance of a group."""
        causes = self._by_group.pop(group_id, None)
        if causes is None:
            causes = deque(maxlen=MAX_CAUSES)
            if len(self._by_group) >= MAX_GROUPS:
                del self._by_group[next(iter(self._by_group))]
        causes.append(RebalanceCause(self._now_ms(), reason[:MAX_REASON_LENGTH]))
        self._by_group[group_id] = causes

    def of(self, group_id: str) -> list[RebalanceCause]:
        """Return the recorded rebalance reasons of a group, oldest first."""
        return list(self._by_group.get(group_id, ()))
