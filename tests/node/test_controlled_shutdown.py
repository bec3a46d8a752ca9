"""Tests that a stopping broker hands over its partition leaderships."""

import asyncio

import pytest

from blumfeld.client.cluster import ClusterClient
from blumfeld.node.broker_server import CONTROLLED_SHUTDOWN_S
from blumfeld.testing.simulation import SimulatedCluster, Universe

pytestmark = pytest.mark.slow


def simulate(scenario):
    """Run `scenario` on brokers 1 and 2, which lead one partition each, and controller 3."""
    universe = Universe(0)
    cluster = SimulatedCluster(universe, brokers=2, controllers=1, properties={"broker.heartbeat.interval.ms": "2000"})

    async def main():
        await cluster.start()
        client = ClusterClient(universe.host("client").env(), cluster.bootstrap_servers)
        await client.create_topic("orders", 2, 2)
        await client.close()
        await scenario(cluster.nodes)

    try:
        universe.run(main(), limit_s=60)
    finally:
        universe.close()


@pytest.mark.parametrize("idle_s", [0.5, 1.5])
def test_leaderships_move_before_the_broker_exits_at_any_time_between_two_heartbeats(idle_s):
    async def scenario(nodes):
        def leaders():
            topics = nodes[2].node.broker.broker.image.topics
            return {topics.partition_by_name("orders", index).leader for index in (0, 1)}

        await asyncio.sleep(idle_s)
        assert leaders() == {1, 2}
        await nodes[1].stop()
        assert leaders() == {2}

    simulate(scenario)


@pytest.mark.parametrize("refuses_connections", [True, False])
def test_a_broker_stops_early_if_no_controller_responds(refuses_connections):
    async def scenario(nodes):
        if refuses_connections:
            nodes[3].kill()
        else:
            nodes[3].host.pause()
        async with asyncio.timeout(CONTROLLED_SHUTDOWN_S / 2):  # simulated time
            await nodes[1].stop()
        assert not nodes[1].is_up

    simulate(scenario)
