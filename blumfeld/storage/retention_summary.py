"""Logs what retention has removed, as a summary that is visible at the default log level.

Invariant: at most one line is logged per minute, plus one at shutdown, and a line names at most ten topics. The topics
with the lowest limits come first, because a mistyped limit such as `retention.ms=7` is what an operator must notice.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.env.clock import Clock
    from blumfeld.storage.log.retention import Expiry

_logger = logging.getLogger("blumfeld.storage.retention")

INTERVAL_S = 60
MAX_TOPICS = 10


class RetentionSummary:
    """The removals that have not been logged yet."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._due_s = clock.monotonic()
        self._totals: dict[tuple[int, str, str], tuple[int, int]] = {}
        """The number of offsets and bytes, keyed by limit, config name and topic."""

    def add(self, expiry: Expiry) -> None:
        """Count one removal."""
        key = (expiry.limit, expiry.config_name, expiry.topic)
        offsets, size = self._totals.get(key, (0, 0))
        self._totals[key] = (offsets + expiry.offsets, size + expiry.size_bytes)

    def log_if_due(self) -> None:
        """Log the removals, unless the previous line was logged less than a minute ago."""
        if self._totals and self._clock.monotonic() >= self._due_s:
            self.log()

    def log(self) -> None:
        """Log the removals, if there are any."""
        if not self._totals:
            return
        totals, self._totals = sorted(self._totals.items()), {}
        self._due_s = self._clock.monotonic() + INTERVAL_S
        parts = [
            f"{offsets} offsets ({size} bytes) from {topic} because of {name}={limit}"
            for (limit, name, topic), (offsets, size) in totals[:MAX_TOPICS]
        ]
        if others := totals[MAX_TOPICS:]:
            offsets, size = (sum(amounts[index] for _, amounts in others) for index in (0, 1))
            parts.append(f"{offsets} offsets ({size} bytes) from {len({key[2] for key, _ in others})} more topics")
        _logger.info("Retention removed %s", "; ".join(parts))
