"""Virtual time passes while the loop is idle, and not while the process is slow."""

import asyncio
import threading
import time

import pytest

from blumfeld.env.clock import SystemClock
from tests.helpers.virtual_time import STEP_S, VirtualTime
from tests.helpers.waiting import until

pytestmark = pytest.mark.usefixtures("virtual_time")

TIMEOUT_S = 0.02


def stall(*_):
    time.sleep(2 * TIMEOUT_S)
    return []


async def test_a_slow_callback_causes_no_timeout():
    async with asyncio.timeout(TIMEOUT_S):
        stall()
        await asyncio.sleep(TIMEOUT_S / 2)


async def test_a_slow_job_causes_no_timeout():
    async with asyncio.timeout(TIMEOUT_S):
        await asyncio.to_thread(stall)


def test_a_pause_during_a_wait_counts_as_one_step():
    clock = VirtualTime(select=stall)
    started_s = clock.monotonic()
    clock.select(60)
    assert clock.monotonic() == started_s + STEP_S


async def test_a_blocked_job_times_out(monkeypatch):
    monkeypatch.setattr("tests.helpers.virtual_time.BLOCKED_AFTER_S", TIMEOUT_S)
    released = threading.Event()
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(asyncio.to_thread(released.wait, 60), TIMEOUT_S)
    released.set()


async def test_a_timer_expires_while_a_task_polls():
    sleeping = asyncio.create_task(asyncio.sleep(0.001))
    await until(sleeping.done, interval_s=0)


async def test_the_system_clock_follows_the_loop():
    clock = SystemClock()
    started_ms = clock.time_ms()
    stall()
    await asyncio.sleep(0.01)
    assert clock.time_ms() - started_ms == pytest.approx(10, abs=1)
    assert clock.monotonic() == clock.elapsed() == asyncio.get_running_loop().time()
