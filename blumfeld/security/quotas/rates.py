"""Measure rates and compute throttle times with the same arithmetic as Apache Kafka.

A rate is measured over fixed-length time intervals called samples. New usage is added to the newest sample. A token
bucket's balance may become negative. Times are integer milliseconds.
"""

from __future__ import annotations

from typing import Final, NamedTuple

MS: Final = 1000


class Window(NamedTuple):
    """A rate's sliding window: `quota.window.num` samples of `quota.window.size.seconds` each."""

    samples: int = 11
    sample_ms: int = 1000

    @property
    def full_ms(self) -> int:
        """The total length in milliseconds of all samples except the current one."""
        return (self.samples - 1) * self.sample_ms


class Rate:
    """A per-second rate over a sliding window.

    Invariant: an expired sample is reset in place, and its start time becomes the time of the reset. The rate keeps
    up to `quota.window.num` + 1 samples, because a sample that overlaps the start of the window still counts.
    """

    __slots__ = ("_current", "_samples", "_window")

    def __init__(self, window: Window) -> None:
        self._window = window
        self._samples: list[list[float]] = []  # [start time, last use, amount]
        self._current = 0

    def record(self, amount: float, now_ms: int) -> None:
        """Record usage. A negative amount undoes earlier usage."""
        samples = self._samples
        if not samples:
            samples.append([now_ms, now_ms, 0.0])
        sample = samples[self._current]
        if now_ms - sample[0] >= self._window.sample_ms:
            self._current = (self._current + 1) % (self._window.samples + 1)
            if self._current == len(samples):
                samples.append([now_ms, now_ms, 0.0])
            sample = samples[self._current]
            sample[0], sample[2] = now_ms, 0.0
        sample[1] = now_ms
        sample[2] += amount

    def measure(self, now_ms: int) -> tuple[float, int]:
        """Return the rate and the length of the measured period in milliseconds."""
        window = self._window
        oldest_use = now_ms - window.samples * window.sample_ms
        total, begin = 0.0, now_ms
        for sample in self._samples:
            if sample[1] <= oldest_use:
                sample[0] = sample[1] = now_ms
                sample[2] = 0.0
            total += sample[2]
            begin = min(begin, int(sample[0]))
        elapsed = self._effective_window_ms(now_ms - begin)
        return total * MS / elapsed, elapsed

    def _effective_window_ms(self, elapsed_ms: int) -> int:
        """Return the length in milliseconds of the period over which the rate is computed.

        The period is at least `quota.window.num` - 1 samples long, even if the client has only just started. A new
        client can therefore use the quota of that whole period in one burst.
        """
        missing = self._window.samples - 1 - elapsed_ms // self._window.sample_ms
        return max(elapsed_ms + max(missing, 0) * self._window.sample_ms, 1)

    def throttle_ms(self, limit: float, now_ms: int) -> int:
        """Return how long the client must pause for the rate to drop to `limit`."""
        rate, elapsed = self.measure(now_ms)
        return 0 if rate <= limit else _rounded((rate - limit) / limit * elapsed)

    def is_idle(self, now_ms: int) -> bool:
        """Return whether all recorded usage has expired."""
        oldest_use = now_ms - self._window.samples * self._window.sample_ms
        return all(sample[1] <= oldest_use for sample in self._samples)


class SimpleRate(Rate):
    """A rate that is averaged over the time since its first use instead of over a full window.

    This prevents a new client from using a whole window's quota in one burst.
    """

    __slots__ = ()

    def _effective_window_ms(self, elapsed_ms: int) -> int:
        return max(elapsed_ms, self._window.sample_ms)


class TokenBucket:
    """A token bucket whose capacity is the quota's rate multiplied by the length of the quota window.

    Clients are throttled while the bucket's balance is negative.
    """

    __slots__ = ("_at_ms", "_tokens", "_window")

    def __init__(self, window: Window) -> None:
        self._window = window
        self._tokens: float | None = None  # None means full
        self._at_ms = 0

    def _refill(self, limit: float, now_ms: int) -> float:
        capacity = limit * self._window.samples * self._window.sample_ms / MS
        tokens = capacity if self._tokens is None else min(capacity, self._tokens + limit * (now_ms - self._at_ms) / MS)
        self._tokens, self._at_ms = tokens, now_ms
        return tokens

    def record(self, amount: float, limit: float, now_ms: int) -> None:
        """Take `amount` tokens from the token bucket, even if its balance becomes negative."""
        self._tokens = self._refill(limit, now_ms) - amount

    def throttle_ms(self, limit: float, now_ms: int) -> int:
        """Return the time until the balance is no longer negative."""
        tokens = self._refill(limit, now_ms)
        return 0 if tokens >= 0 else _rounded(-tokens / limit * MS)

    def is_idle(self, now_ms: int) -> bool:
        """Return whether the bucket is idle.

        An idle bucket has a balance of at least zero and has been unused for long enough to refill completely.
        """
        return self._tokens is None or (
            self._tokens >= 0 and now_ms - self._at_ms >= self._window.samples * self._window.sample_ms
        )


def _rounded(number: float) -> int:
    return int((number + 0.5) // 1)
