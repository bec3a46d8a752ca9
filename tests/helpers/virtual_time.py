"""The fixture `virtual_time`, for tests with short timeouts that need a real event loop, real sockets or real threads.

It replaces the loop's clock and `SystemClock` with one that runs only while the loop has nothing to do. Callbacks, the
jobs of thread pools and pauses of the process take no time, so a timeout expires only if its event does not come.

The loop still waits for its timers, because the kernel and other threads may be about to wake it. A test with long
timers belongs in the simulation. A test that measures how long the loop is blocked must not use this clock.
"""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

from blumfeld.env.clock import SystemClock

STEP_S = 0.005
"""The longest single wait of the loop, and therefore the most that a pause of the process adds to the clock."""
TURN_S = 0.00001
"""The duration of a turn without a wait. Timers must also expire while a task polls with `sleep(0)`."""
BLOCKED_AFTER_S = 0.5
"""After the loop has waited this long for a job, the clock runs again, because tests block jobs on purpose."""


class VirtualTime:
    def __init__(self, select):
        self._select = select
        self._now_s = SystemClock().monotonic()
        self._wall_offset_s = SystemClock().time_ms() / 1000 - self._now_s
        self._waited_s = 0.0
        self._jobs = {}
        """The unfinished jobs, each with the value of `_waited_s` from which it counts as blocked."""

    def monotonic(self):
        return self._now_s

    def time_ms(self):
        return int((self._now_s + self._wall_offset_s) * 1000)

    def track(self, job):
        self._jobs[job] = self._waited_s + BLOCKED_AFTER_S
        job.add_done_callback(self._jobs.pop)
        return job

    def select(self, timeout_s):
        """Wait for I/O, and advance the clock by the intended duration of the wait, not by the measured one."""
        is_job_running = any(self._waited_s < blocked_at_s for blocked_at_s in self._jobs.copy().values())
        wait_s = STEP_S if timeout_s is None else min(timeout_s, STEP_S)
        events = self._select(wait_s)
        step_s = TURN_S if events else max(wait_s, TURN_S)
        self._waited_s += step_s
        if not is_job_running:
            self._now_s += step_s
        return events


@pytest.fixture
async def virtual_time():
    loop, submit = asyncio.get_running_loop(), ThreadPoolExecutor.submit
    clock = VirtualTime(loop._selector.select)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(loop._selector, "select", clock.select)
        patch.setattr(loop, "time", clock.monotonic)
        patch.setattr(SystemClock, "monotonic", clock.monotonic)
        patch.setattr(SystemClock, "elapsed", clock.monotonic)
        patch.setattr(SystemClock, "time_ms", clock.time_ms)
        patch.setattr(ThreadPoolExecutor, "submit", lambda *args, **kwargs: clock.track(submit(*args, **kwargs)))
        yield
