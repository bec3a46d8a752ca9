"""Tests `Cluster` as an asynchronous context manager."""

from __future__ import annotations

import asyncio
import threading

import pytest

from blumfeld.testing import Cluster


class GatedCluster(Cluster):
    """A cluster whose start waits until the test allows it."""

    def __init__(self) -> None:
        super().__init__()
        self.is_starting, self.may_start = threading.Event(), threading.Event()

    def start(self) -> Cluster:
        self.is_starting.set()
        assert self.may_start.wait(60)
        return super().start()


async def test_event_loop_runs_while_the_cluster_starts() -> None:
    cluster = GatedCluster()
    asyncio.get_running_loop().call_soon(cluster.may_start.set)
    async with cluster as entered:
        assert await entered.kafka.aio.topics() == []
    assert not cluster.is_running


async def test_cancelled_start_leaves_no_broker() -> None:
    cluster = GatedCluster()
    entering = asyncio.create_task(cluster.__aenter__())
    await asyncio.to_thread(cluster.is_starting.wait, 60)
    entering.cancel()
    cluster.may_start.set()
    with pytest.raises(asyncio.CancelledError):
        await entering
    assert cluster.brokers
    assert not cluster.is_running
