"""Tests that every page retries, or omits a dead broker's data, while a failover is in progress."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from blumfeld.broker.api.metadata import ELECTION_WAIT_MS
from blumfeld.client.admin.group_offsets import GroupOffsets, OffsetReset
from blumfeld.console import visit
from blumfeld.testing.simulation import simulated
from tests.console.conftest import WAIT_S
from tests.console.console_client import ConsoleClient
from tests.console.page_paths import page_paths

pytestmark = pytest.mark.slow

FAILOVER_DELAY_S = 3 * ELECTION_WAIT_MS / 1000
"""Long enough that Metadata responses still name the dead broker as a leader."""


@pytest.mark.parametrize("victim", [1, 2, 3])
@simulated(brokers=3)
async def test_no_page_fails_during_a_slow_failover(world, monkeypatch, victim):
    monkeypatch.setattr(visit, "READ_RETRY_S", WAIT_S)
    await world.topic("orders", partitions=3)
    for key in range(12):
        await world.produce("orders", "tea", key=str(key))
    paths = [path for path in page_paths("orders", "kitchen") if path != f"/brokers/{victim}"]
    env = world.universe.host("console").env()
    async with AsyncExitStack() as stack:
        # In a shared console, most pages would wait behind the others' requests until the failover is over.
        console_clients = [
            await stack.enter_async_context(ConsoleClient(world.bootstrap_servers, env=env)) for _ in paths
        ]
        offsets = [OffsetReset("orders", partition, -1, 0, 0) for partition in range(3)]
        await GroupOffsets(console_clients[0].console.cluster, "kitchen", "").reset(offsets)

        network = world.universe.network
        network.cut(*(broker.host.name for broker in world.brokers.values() if broker.id != victim))
        asyncio.get_running_loop().call_later(FAILOVER_DELAY_S, network.heal)
        world.brokers[victim].kill()

        pages = dict(zip(paths, await asyncio.gather(*map(ConsoleClient.get, console_clients, paths)), strict=True))
        assert {path: page.main for path, page in pages.items() if page.status >= 400} == {}
