"""Tests that the scheduler shares the event loop fairly between its queues."""

from __future__ import annotations

import asyncio

from blumfeld.concurrency.scheduler import (
    BURST_S,
    FREQUENT_LAG_COUNT,
    LONG,
    OTHERS,
    RECORDS,
    SAMPLE_INTERVAL_S,
    LoopLagHistogram,
    Scheduler,
)
from blumfeld.env.clock import ManualClock


class Worker:
    """A worker that records each call and advances the clock by `each_s`."""

    def __init__(self, harness: Harness, name: str, each_s: float, times: int = 1, errand: int = OTHERS) -> None:
        self.harness, self.name, self.each_s, self.left, self.queue_class = harness, name, each_s, times, errand

    def take_turn(self) -> None:
        clock, turns = self.harness.clock, self.harness.turns
        since = clock.monotonic()
        clock.advance(self.each_s)
        self.harness.called.append(self.name)
        self.left -= 1
        turns.record_turn(since, clock.monotonic())
        if self.left:
            turns.enqueue(self)


class Harness:
    def __init__(self) -> None:
        self.clock = ManualClock()
        self.turns = Scheduler(self.clock.monotonic)
        self.called: list[str] = []

    def with_worker(self, name: str, each_s: float, times: int = 1, errand: int = OTHERS) -> Worker:
        worker = Worker(self, name, each_s, times, errand)
        self.turns.enqueue(worker)
        return worker

    async def until_called(self, times: int) -> None:
        async with asyncio.timeout(60):
            while len(self.called) < times:
                await asyncio.sleep(0)


async def test_idle_loop_runs_work_inline_until_the_burst_is_used_up() -> None:
    harness = Harness()
    turns, clock = harness.turns, harness.clock
    worker = Worker(harness, "one", 0.0)
    assert turns.may_work(worker, clock.monotonic())
    began = clock.monotonic()
    clock.advance(BURST_S + 0.001)
    turns.record_turn(began, clock.monotonic())
    clock.advance(BURST_S * 10)  # The process was descheduled, or the loop did other work.
    assert not turns.may_work(worker, clock.monotonic())
    await asyncio.sleep(0)
    assert turns.may_work(worker, clock.monotonic())


async def test_produce_may_run_inline_after_the_burst_is_used_up() -> None:
    harness = Harness()
    turns, clock = harness.turns, harness.clock
    member, producer = Worker(harness, "member", 0.0), Worker(harness, "producer", 0.0, errand=RECORDS)
    reader = Worker(harness, "reader", 0.0, errand=LONG)
    turns.may_work(member, clock.monotonic())
    began = clock.monotonic()
    clock.advance(BURST_S + 0.001)
    turns.record_turn(began, clock.monotonic())
    assert not turns.may_work(member, clock.monotonic())
    assert not turns.may_work(reader, clock.monotonic())
    assert turns.may_work(producer, clock.monotonic())
    began = clock.monotonic()
    clock.advance(BURST_S)
    turns.record_turn(began, clock.monotonic())
    assert not turns.may_work(producer, clock.monotonic())  # Produce gets an extra half burst.


async def test_new_work_never_overtakes_queued_workers() -> None:
    harness = Harness()
    turns, clock = harness.turns, harness.clock
    other = Worker(harness, "other", 0.0)
    turns.may_work(other, clock.monotonic())
    clock.advance(BURST_S + 0.001)
    harness.with_worker("one", 0.0)
    clock.advance(BURST_S)
    assert not turns.may_work(other, clock.monotonic())
    await harness.until_called(1)
    clock.advance(BURST_S + 0.001)
    assert turns.may_work(other, clock.monotonic())


async def test_short_requests_are_interleaved_with_long_ones() -> None:
    harness = Harness()
    for _ in range(50):
        harness.with_worker("reader", BURST_S * 2, errand=LONG)
    harness.with_worker("producer", BURST_S / 10, times=20, errand=RECORDS)
    harness.with_worker("member", BURST_S / 10, times=20)
    await harness.until_called(90)
    assert harness.called[:60] == ["producer", "member", "reader"] * 20


async def test_produce_does_not_wait_behind_a_thousand_short_requests() -> None:
    harness = Harness()
    for _ in range(1000):
        harness.with_worker("member", BURST_S / 10)
    harness.with_worker("producer", BURST_S / 10, errand=RECORDS)
    await harness.until_called(1001)
    assert harness.called[0] == "producer"


async def test_event_loop_runs_between_bursts() -> None:
    harness = Harness()
    looks: list[int] = []
    for name in ("first", "second"):
        harness.with_worker(name, BURST_S * 2)
    asyncio.get_running_loop().call_soon(lambda: looks.append(len(harness.called)))
    await harness.until_called(2)
    assert looks == [1]


async def test_new_workers_do_not_starve_old_ones() -> None:
    harness = Harness()
    old = harness.with_worker("old", BURST_S * 2, times=100, errand=LONG)
    for times in range(1, 10):
        harness.with_worker("new", BURST_S * 2, errand=LONG)
        harness.with_worker("new", BURST_S * 2, errand=LONG)
        await harness.until_called(3 * times)
        assert old.left == 100 - times


async def test_event_loop_stall_is_recorded_with_its_duration() -> None:
    clock = ManualClock()
    stalls = LoopLagHistogram(clock.monotonic)
    stalls.watch(clock.monotonic())
    clock.advance(SAMPLE_INTERVAL_S + 0.007)
    async with asyncio.timeout(60):
        while not sum(stalls.counts):
            await asyncio.sleep(0.001)
    assert str(stalls) == "< 10 ms: 1"


async def test_frequent_stalls_are_reported_once() -> None:
    clock, said = ManualClock(), []
    stalls = LoopLagHistogram(clock.monotonic, lambda: said.append(sum(stalls.counts)))
    async with asyncio.timeout(60):
        for times in range(1, FREQUENT_LAG_COUNT + 3):
            stalls.watch(clock.monotonic())
            clock.advance(SAMPLE_INTERVAL_S + 0.003)
            while sum(stalls.counts) < times:
                await asyncio.sleep(0.001)
    assert said == [FREQUENT_LAG_COUNT]
