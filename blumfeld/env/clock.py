"""Clocks: wall-clock time for record timestamps and monotonic time for timers.

This module only reads the time; timers and sleeping belong to the event loop. Tests can control the wall clock and
`elapsed()`, which is the time source for client sessions, share group record locks and quotas. Timeouts between nodes
use `monotonic()`.

Invariant: `monotonic()` and `elapsed()` never decrease; `time_ms()` can.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Protocol

from blumfeld.env.unpatched import real_time


class Clock(Protocol):
    """A source of wall-clock and monotonic time."""

    def time_ms(self) -> int:
        """Return the wall-clock time in milliseconds since the Unix epoch."""
        ...

    def monotonic(self) -> float:
        """Return the seconds since an arbitrary starting point. The value never decreases."""
        ...

    def elapsed(self) -> float:
        """Return the seconds of a monotonic clock that tests can freeze and advance.

        Tests cannot control the clock that `monotonic` reads.
        """
        ...


class SystemClock:
    """The operating system's clocks."""

    __slots__ = ()

    def time_ms(self) -> int:
        return time.time_ns() // 1_000_000

    monotonic = staticmethod(real_time.monotonic)  # bound directly because each request calls it several times
    elapsed = monotonic


class ManualClock:
    """A test clock that moves only when `advance` is called."""

    __slots__ = ("_monotonic", "_time_ms")

    def __init__(self, time_ms: int = 1_700_000_000_000, monotonic: float = 1_000.0) -> None:
        self._time_ms = time_ms
        self._monotonic = monotonic

    def time_ms(self) -> int:
        return self._time_ms

    def monotonic(self) -> float:
        return self._monotonic

    elapsed = monotonic

    def advance(self, seconds: float = 0.0, *, ms: int = 0) -> None:
        """Advance the wall-clock and monotonic times by `seconds` plus `ms`, which must not be negative."""
        total_ms = round(seconds * 1000) + ms
        if total_ms < 0:
            raise ValueError(f"cannot advance the clock by a negative amount ({total_ms} ms)")
        self._time_ms += total_ms
        self._monotonic += total_ms / 1000

    def set_wall(self, time_ms: int) -> None:
        """Set the wall clock to any time, as NTP or an administrator might. The monotonic clock is unaffected."""
        self._time_ms = time_ms


class AdjustableClock:
    """A broker clock that a test can freeze and advance. `monotonic()` keeps running normally."""

    __slots__ = ("_ahead_ms", "_base", "_elapsed_ahead", "_frozen", "monotonic", "stepped_ms")

    def __init__(self, base: Clock | None = None) -> None:
        self._base: Clock = base if base is not None else SystemClock()
        self.monotonic: Callable[[], float] = self._base.monotonic
        self._ahead_ms = 0
        self._elapsed_ahead = 0.0
        self._frozen: tuple[int, float] | None = None
        self.stepped_ms = 0
        """The sum of the steps by which `freeze` and `unfreeze` have moved the wall clock, which `elapsed` omits."""

    @property
    def ahead_ms(self) -> int:
        """How far this clock's wall-clock time is ahead of the underlying clock, in milliseconds."""
        return self.time_ms() - self._base.time_ms() if self._frozen else self._ahead_ms

    @property
    def is_frozen(self) -> bool:
        return self._frozen is not None

    def time_ms(self) -> int:
        return self._base.time_ms() + self._ahead_ms if self._frozen is None else self._frozen[0]

    def elapsed(self) -> float:
        return self.monotonic() + self._elapsed_ahead if self._frozen is None else self._frozen[1]

    def freeze(self, at_ms: int | None = None) -> None:
        """Freeze the clock at the wall-clock time `at_ms`, or at the current time if `at_ms` is None."""
        before_ms = self.time_ms()
        self._frozen = (before_ms if at_ms is None else at_ms, self.elapsed())
        self.stepped_ms += self.time_ms() - before_ms

    def advance(self, seconds: float = 0.0, *, ms: int = 0) -> None:
        """Advance the clock by `seconds` plus `ms`. Raise ValueError if the sum is negative."""
        total_ms = round(seconds * 1000) + ms
        if total_ms < 0:
            raise ValueError(f"cannot advance the clock by a negative amount ({total_ms} ms)")
        if self._frozen is not None:
            self._frozen = (self._frozen[0] + total_ms, self._frozen[1] + total_ms / 1000)
        else:
            self._ahead_ms += total_ms
            self._elapsed_ahead += total_ms / 1000

    def unfreeze(self) -> None:
        """Unfreeze the clock and reset the wall-clock time to that of the underlying clock."""
        self.stepped_ms -= self.ahead_ms
        self._elapsed_ahead = self.elapsed() - self.monotonic()
        self._frozen, self._ahead_ms = None, 0
