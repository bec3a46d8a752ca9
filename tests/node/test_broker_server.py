"""Tests of the order in which a broker starts."""

import asyncio

import pytest

from blumfeld.node.broker_server import BrokerServer
from blumfeld.testing.simulation.cluster import SimulatedCluster
from blumfeld.testing.simulation.universe import Universe


@pytest.mark.parametrize("delay_s", [0.05, 1])
def test_a_ready_broker_lists_itself_even_if_the_metadata_lags_behind_the_heartbeat(monkeypatch, delay_s):
    """A client that gets a Metadata response without brokers may not ask again for minutes."""
    apply = BrokerServer.apply

    def apply_late(server, delta, image):
        own = image.cluster.brokers.get(server.broker.node_id)
        if own is None or own.fenced:
            apply(server, delta, image)
        else:
            asyncio.get_running_loop().call_later(delay_s, apply, server, delta, image)

    monkeypatch.setattr(BrokerServer, "apply", apply_late)
    universe = Universe(0)
    try:
        cluster = SimulatedCluster(universe, controllers=1)
        universe.run(cluster.start())
        assert not cluster.nodes[1].node.broker.broker.image.cluster.brokers[1].fenced
    finally:
        universe.close()
