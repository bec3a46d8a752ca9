"""Exponential backoff for retries.

There is no jitter, so that simulations stay deterministic.
"""

from __future__ import annotations


class Backoff:
    """A retry delay that doubles after each failure, up to a maximum.

    Args:
        initial_s: The delay after the first failure.
        max_s: The longest delay. Unlimited by default.
    """

    __slots__ = ("_initial_s", "_max_s", "delay_s")

    def __init__(self, initial_s: float, max_s: float = float("inf")) -> None:
        self._initial_s = initial_s
        self._max_s = max_s
        self.delay_s = 0.0
        """The backoff delay for the latest failure.

        It is 0 initially and after a reset.
        """

    def next_delay_s(self) -> float:
        """Record a failure and return the time to wait before the next attempt."""
        self.delay_s = min(max(self.delay_s * 2, self._initial_s), self._max_s)
        return self.delay_s

    def reset(self) -> None:
        """Start again from the initial delay, typically after a success."""
        self.delay_s = 0.0
