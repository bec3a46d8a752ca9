"""Tests `Cluster` as an asynchronous context manager."""

from __future__ import annotations

import asyncio
import threading
from uuid import uuid4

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


@pytest.mark.slow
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


async def test_only_a_blocking_call_points_to_aio(kafka, kafka_topic):
    await kafka.aio.produce(kafka_topic, {"table": 4, "id": uuid4()})
    await kafka.aio.assert_produced(kafka_topic, {"table": 4}, partial=True, times=1)
    for name, arguments in (("assert_produced", [kafka_topic, "tea"]), ("assert_consumed", ["cooks", kafka_topic])):
        with pytest.raises(AssertionError, match=r"kafka\.aio"):
            getattr(kafka, name)(*arguments, timeout=0)
        with pytest.raises(AssertionError) as failure:
            await getattr(kafka.aio, name)(*arguments, timeout=0)
        assert "kafka.aio" not in str(failure.value)
        assert not [entry for entry in failure.traceback if "concurrent" in str(entry.path)]
