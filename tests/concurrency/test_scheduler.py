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
from tests.helpers.waiting import until


class Worker:
    """A worker that records each call and advances the clock by `each_s`."""

    def __init__(self, harness: Harness, name: str, each_s: float, times: int = 1, errand: int = OTHERS) -> None:
        self.harness, self.name, self.each_s, self.left, self.queue_class = harness, name, each_s, times, errand

    def take_turn(self) -> None:
        self.harness.clock.advance(self.each_s)
        self.harness.called.append(self.name)
        self.harness.events.append(f"start {self.name}")
        self.left -= 1
        if self.left:
            self.harness.turns.enqueue(self)

    def end_turn(self) -> None:
        self.harness.events.append(f"end {self.name}")


class Harness:
    def __init__(self) -> None:
        self.clock = ManualClock()
        self.turns = Scheduler(self.clock.monotonic)
        self.called: list[str] = []
        self.events: list[str] = []

    def with_worker(self, name: str, each_s: float, times: int = 1, errand: int = OTHERS) -> Worker:
        worker = Worker(self, name, each_s, times, errand)
        self.turns.enqueue(worker)
        return worker

    async def until_called(self, times: int) -> None:
        await until(lambda: len(self.called) >= times, interval_s=0)


async def test_one_pass_handles_all_workers_of_a_queue_before_it_ends_their_turns() -> None:
    harness = Harness()
    harness.with_worker("a", 0.0)
    harness.with_worker("b", 0.0)
    assert harness.events == []
    await asyncio.sleep(0)
    assert harness.events == ["start a", "start b", "end a", "end b"]


async def test_produce_responses_do_not_wait_for_slow_requests_of_the_same_pass() -> None:
    harness = Harness()
    harness.with_worker("reader", BURST_S * 2, errand=LONG)
    harness.with_worker("producer", 0.0, errand=RECORDS)
    await asyncio.sleep(0)
    assert harness.events == ["start producer", "end producer", "start reader", "end reader"]


async def test_failing_worker_does_not_block_the_others() -> None:
    harness, errors = Harness(), []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context["exception"]))
    harness.with_worker("before", 0.0)
    harness.with_worker("failing", -1.0)  # The clock rejects a negative step.
    harness.with_worker("after", 0.0)
    await harness.until_called(2)
    assert harness.events == ["start before", "end before", "end failing", "start after", "end after"]
    assert [type(error) for error in errors] == [ValueError]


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
    await until(lambda: sum(stalls.counts))
    assert str(stalls) == "< 10 ms: 1"


async def test_frequent_stalls_are_reported_once() -> None:
    clock, said = ManualClock(), []
    stalls = LoopLagHistogram(clock.monotonic, lambda: said.append(sum(stalls.counts)))
    async with asyncio.timeout(60):
        for times in range(1, FREQUENT_LAG_COUNT + 3):
            stalls.watch(clock.monotonic())
            clock.advance(SAMPLE_INTERVAL_S + 0.003)
            await until(lambda times=times: sum(stalls.counts) >= times)
    assert said == [FREQUENT_LAG_COUNT]
