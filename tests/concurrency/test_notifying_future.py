"""A notifying future calls its listener once, at the moment when it completes."""

import asyncio

import pytest

from blumfeld.concurrency.notifying_future import NotifyingFuture


def watched():
    future, calls = NotifyingFuture(), []
    future.on_done = lambda: calls.append("done")
    future.on_cancel = lambda: calls.append("cancel")
    return future, calls


async def test_result_notifies_immediately():
    future, calls = watched()
    future.set_result(7)
    assert not future.cancel()
    assert calls == ["done"]
    assert await future == 7


async def test_exception_notifies_immediately():
    future, calls = watched()
    future.set_exception(ValueError("failed"))
    assert calls == ["done"]
    with pytest.raises(ValueError, match="failed"):
        await future


async def test_cancelling_an_awaiting_task_notifies():
    future, calls = watched()

    async def wait():
        await future

    task = asyncio.create_task(wait())
    await asyncio.sleep(0)
    task.cancel()
    await asyncio.wait([task])
    assert calls == ["cancel", "done"]
