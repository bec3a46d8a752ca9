"""Tests for the system, manual and adjustable clocks."""

from __future__ import annotations

import time

import pytest

from blumfeld.env.clock import AdjustableClock, ManualClock, SystemClock


def test_system_clock_reads_the_os_clocks() -> None:
    clock = SystemClock()
    before_s, now_ms, after_s = time.time(), clock.time_ms(), time.time()
    assert before_s * 1000 - 2 < now_ms < after_s * 1000 + 2
    first = clock.monotonic()
    assert clock.monotonic() >= first


def test_a_manual_clock_moves_only_when_advanced() -> None:
    clock = ManualClock(time_ms=1_000, monotonic=5.0)
    assert (clock.time_ms(), clock.monotonic()) == (1_000, 5.0)
    clock.advance(1.5)
    clock.advance(ms=20)
    assert (clock.time_ms(), round(clock.monotonic(), 6)) == (2_520, 6.52)


def test_wall_clock_can_go_back_but_monotonic_clock_cannot() -> None:
    clock = ManualClock(time_ms=1_000, monotonic=5.0)
    clock.set_wall(10)
    assert (clock.time_ms(), clock.monotonic()) == (10, 5.0)
    with pytest.raises(ValueError, match="-1 ms"):
        clock.advance(ms=-1)


def test_adjustable_clock_can_be_advanced_held_and_released() -> None:
    base = ManualClock(time_ms=1_000, monotonic=5.0)
    clock = AdjustableClock(base)

    def shown() -> tuple[int, float, float]:
        return clock.time_ms() - base.time_ms(), round(clock.elapsed() - base.elapsed(), 6), clock.monotonic()

    clock.advance(45)
    base.advance(ms=1)
    assert (shown(), clock.ahead_ms) == ((45_000, 45.0, 5.001), 45_000)
    clock.freeze()
    base.advance(1)
    clock.advance(0.5)
    assert (shown(), clock.is_frozen, clock.ahead_ms) == ((44_500, 44.5, 6.001), True, 44_500)
    clock.unfreeze()
    assert (shown(), clock.is_frozen) == ((0, 44.5, 6.001), False)
    with pytest.raises(ValueError, match="negative amount"):
        clock.advance(-2)
