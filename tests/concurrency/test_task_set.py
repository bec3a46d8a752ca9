"""The tasks of one owner."""

from __future__ import annotations

import asyncio

import pytest

from blumfeld.concurrency.task_set import TaskSet

STOPS = [TaskSet.stop, TaskSet.stop_ignoring_errors]


@pytest.mark.parametrize("stop", STOPS)
async def test_a_stop_cancels_the_tasks_in_order_and_waits_for_them(stop) -> None:
    tasks, ended = TaskSet(), []

    async def work(number: int) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            ended.append(number)

    for number in range(50):
        tasks.start(work(number))
    await asyncio.sleep(0)
    await stop(tasks)
    assert ended == list(range(50))


@pytest.mark.parametrize("stop", STOPS)
async def test_a_task_that_has_ended_leaves_nothing_to_stop(stop) -> None:
    tasks = TaskSet()
    assert await tasks.start(asyncio.sleep(0, "result")) == "result"
    assert not tasks._tasks
    await stop(tasks)
