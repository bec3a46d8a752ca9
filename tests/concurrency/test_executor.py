"""Work that runs outside the event loop."""

from __future__ import annotations

import asyncio
import threading

from blumfeld.concurrency.executor import ThreadPool
from blumfeld.env.threads import RealThreads


async def test_a_pool_starts_on_first_use_and_finishes_its_work_in_order() -> None:
    pool, done = ThreadPool(RealThreads(), "test"), list[int]()
    await pool.close()
    assert not pool.is_started
    assert (await pool.do(threading.current_thread)).name.startswith("test")
    for number in range(20):
        pool.do(done.append, number)
    await pool.close()
    assert done == list(range(20))


async def test_cancelled_work_is_skipped() -> None:
    pool, done, release = ThreadPool(RealThreads(), "test"), list[int](), threading.Event()
    pool.do(release.wait, 60)
    pool.do(done.append, 1).cancel()
    await asyncio.sleep(0)  # the cancellation reaches the pool through the event loop
    release.set()
    await pool.close()
    assert done == []
