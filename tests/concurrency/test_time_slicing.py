"""Tests for splitting long work into time slices."""

from __future__ import annotations

import asyncio
from collections.abc import Generator, Iterator

import pytest

from blumfeld.concurrency import budgets
from blumfeld.concurrency.time_slicing import TimeSlicer
from blumfeld.env.clock import ManualClock
from tests.helpers.waiting import until


class Harness:
    def __init__(self) -> None:
        self.clock = ManualClock()
        self.time_slicer = TimeSlicer(self.clock.monotonic)
        self.done: list[str] = []

    def work(self, name: str, steps: int, step_s: float = 0.0) -> Iterator[None]:
        for number in range(steps):
            self.clock.advance(step_s)
            self.done.append(f"{name}{number}")
            yield

    async def until_done(self, count: int) -> None:
        await until(lambda: len(self.done) >= count, interval_s=0)


async def test_short_work_completes_synchronously() -> None:
    harness = Harness()
    harness.time_slicer.do(harness.work("a", 100))
    assert len(harness.done) == 100


async def test_long_work_is_sliced_and_later_work_waits_for_it() -> None:
    harness = Harness()
    harness.time_slicer.do(harness.work("long", 3, budgets.DEFAULT_SLICE_S * 2))
    harness.time_slicer.do(harness.work("short", 1))
    assert harness.done == ["long0"]
    meanwhile: list[int] = []
    asyncio.get_running_loop().call_soon(lambda: meanwhile.append(len(harness.done)))
    await harness.until_done(4)
    assert harness.done == ["long0", "long1", "long2", "short0"]
    assert meanwhile == [2]


async def test_failed_work_does_not_block_later_work() -> None:
    harness = Harness()

    def failing() -> Iterator[None]:
        yield
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        harness.time_slicer.do(failing())
    harness.time_slicer.do(harness.work("next", 1))
    assert harness.done == ["next0"]


async def test_no_work_runs_after_stop() -> None:
    harness = Harness()
    harness.time_slicer.do(harness.work("long", 3, budgets.DEFAULT_SLICE_S * 2))
    await harness.time_slicer.stop()
    await asyncio.sleep(0.01)
    harness.time_slicer.do(harness.work("late", 1))
    assert harness.done == ["long0"]


async def test_result_is_immediate_or_a_future_and_cancellation_stops_the_work() -> None:
    harness = Harness()

    def counting(name: str, steps: int, step_s: float) -> Generator[None, None, str]:
        yield from harness.work(name, steps, step_s)
        return name

    assert harness.time_slicer.result_of(counting("short", 3, 0.0)) == "short"
    long, given_up = [
        harness.time_slicer.result_of(counting(name, 4, budgets.DEFAULT_SLICE_S)) for name in ("long", "gone")
    ]
    assert harness.time_slicer.result_of(counting("late", 1, 0.0)) == "late"
    assert isinstance(long, asyncio.Future)
    assert isinstance(given_up, asyncio.Future)
    given_up.cancel()
    assert await long == "long"
    harness.time_slicer.do(harness.work("last", 1))
    await harness.until_done(10)
    assert [name for name in harness.done if name.startswith("gone")] == ["gone0"]


async def test_result_future_propagates_the_exception() -> None:
    harness = Harness()

    def failing() -> Generator[None, None, None]:
        yield from harness.work("long", 2, budgets.DEFAULT_SLICE_S)
        raise ZeroDivisionError

    waiting = harness.time_slicer.result_of(failing())
    assert isinstance(waiting, asyncio.Future)
    with pytest.raises(ZeroDivisionError):
        await waiting


async def test_ordered_work_returns_its_result_or_exception() -> None:
    harness = Harness()

    def counting(name: str, steps: int) -> Generator[None, None, str]:
        yield from harness.work(name, steps, budgets.DEFAULT_SLICE_S)
        return name if steps else str(1 // steps)

    harness.time_slicer.do(harness.work("first", 3, budgets.DEFAULT_SLICE_S))
    assert await harness.time_slicer.done(counting("next", 2)) == "next"
    assert harness.done == ["first0", "first1", "first2", "next0", "next1"]
    with pytest.raises(ZeroDivisionError):
        await harness.time_slicer.done(counting("failing", 0))
