"""Rate-limited warnings about clients, so that bad input cannot flood the log.

Each kind of warning is logged at most `BURST` times per `INTERVAL_S`. The number of suppressed warnings is logged with
the next warning of that kind that is not suppressed. All other log lines have a separate limit, in
`launch/node_process/log_limit.py`.
"""

from __future__ import annotations

import logging
from collections.abc import Hashable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from blumfeld.env.clock import Clock

_log = logging.getLogger("blumfeld.broker")

INTERVAL_S = 10.0
BURST = 10
_MAX_KEYS = 1000
"""The maximum number of keys that are counted. The program has fewer logging statements than this."""


class MessageCounter:
    """A counter that allows `burst` messages for each key in each interval."""

    def __init__(self, burst: int, interval_s: float) -> None:
        self._burst = burst
        self._interval_s = interval_s
        self._intervals: dict[Hashable, tuple[float, int]] = {}  # key -> (interval start, count)

    def count(self, key: Hashable, now: float) -> tuple[bool, int, float]:
        """Count one message.

        Return whether it is allowed, how many messages were suppressed in the interval that it ends, and the length of
        that interval. The number is 0 unless the message starts a new interval.
        """
        started, count = self._intervals.get(key, (now, 0))
        suppressed, elapsed_s = 0, now - started
        if elapsed_s >= self._interval_s:
            suppressed = max(0, count - self._burst)
            started, count = now, 0
        if len(self._intervals) >= _MAX_KEYS and key not in self._intervals:
            self._intervals.clear()
        self._intervals[key] = (started, count + 1)
        return count < self._burst, suppressed, elapsed_s


class RateLimitedLog:
    """A logger that limits the rate of each kind of warning."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.reset()

    def reset(self) -> None:
        """Start a new interval for every kind of warning."""
        self._counter = MessageCounter(BURST, INTERVAL_S)

    def add(self, kind: str, message: str, *arguments: object, exc_info: bool = False) -> None:
        is_allowed, suppressed, elapsed_s = self._counter.count(kind, self._clock.monotonic())
        if suppressed:
            _log.warning("%s: suppressed %d similar messages in the last %.0f s", kind, suppressed, elapsed_s)
        if is_allowed:
            level = logging.ERROR if exc_info else logging.WARNING
            _log.log(level, message, *arguments, exc_info=exc_info, extra={"is_rate_limited": True})
