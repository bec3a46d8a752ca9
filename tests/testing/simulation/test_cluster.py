"""Tests that a simulated cluster recovers from its disks and is deterministic for a seed."""

from __future__ import annotations

import asyncio

import pytest

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.producing import Message, Producer
from blumfeld.testing.simulation import SimulatedCluster, Universe


class _World:
    """A scenario that produces to three nodes and takes each node down once."""

    def __init__(self, seed: int, **cluster: int) -> None:
        self.universe = Universe(seed)
        self.cluster = SimulatedCluster(self.universe, **cluster)
        self.sent: list[tuple[int, bytes]] = []

    async def main(self) -> None:
        await self.cluster.start()
        env = self.universe.host("world").env()
        client = ClusterClient(env, self.cluster.bootstrap_servers, timeout_s=60)
        await client.create_topic("orders", 2, 3)
        producer = Producer(client)
        nodes = self.cluster.nodes
        for number, end in enumerate((nodes[1].kill, nodes[2].cut_power, nodes[3].stop)):
            for _ in range(5):
                value = b"order %d" % len(self.sent)
                placed = await producer.send("orders", [Message(value)], now_ms=env.clock.time_ms())
                self.sent.append((placed[0][1], value))
            if (ending := end()) is not None:
                await ending
            await asyncio.sleep(2)
            await nodes[number + 1].start()
        await client.close()
        for node in nodes.values():
            await node.stop()


def _run(seed: int, **cluster: int) -> _World:
    world = _World(seed, **cluster)
    world.universe.run(world.main(), limit_s=300)
    world.universe.close()
    return world


@pytest.mark.slow
@pytest.mark.parametrize("controllers", [pytest.param(0, marks=pytest.mark.full), 3])
def test_same_seed_gives_the_same_run(controllers: int) -> None:
    first, second = (_run(5, brokers=3, controllers=controllers) for _ in range(2))
    assert first.universe.fingerprint == second.universe.fingerprint
    assert first.sent == second.sent
    assert len(first.sent) == 15
    assert first.universe.failures == []
    assert [node.left for node in first.cluster.nodes.values() if node.left] == []
    assert _run(6, brokers=3, controllers=controllers).universe.fingerprint != first.universe.fingerprint
