"""Tests of the order in which a broker starts."""

import asyncio
from contextlib import closing

import pytest

from blumfeld.cluster.membership.controller_channel import ControllerChannel
from blumfeld.node.broker_server import BrokerServer
from blumfeld.testing.simulation.cluster import SimulatedCluster
from blumfeld.testing.simulation.universe import Universe


@pytest.fixture
def universe():
    with closing(Universe(0)) as universe:
        yield universe


def delay_unfencing(monkeypatch, delay_s):
    """Make broker 1 apply the metadata late from the record that unfences it."""
    apply = BrokerServer.apply

    def apply_late(server, delta, image):
        own = image.cluster.brokers.get(1)
        if server.broker.node_id != 1 or own is None or own.fenced:
            apply(server, delta, image)
        else:
            asyncio.get_running_loop().call_later(delay_s, apply, server, delta, image)

    monkeypatch.setattr(BrokerServer, "apply", apply_late)


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize(("delay_s", "is_listed"), [(0.05, True), (1, True), (20, False)])
def test_a_ready_broker_lists_itself_or_warns_if_the_metadata_lags(universe, monkeypatch, caplog, delay_s, is_listed):
    """A client that gets a Metadata response without brokers may not ask again for minutes."""
    delay_unfencing(monkeypatch, delay_s)
    cluster = SimulatedCluster(universe, controllers=1)
    universe.run(cluster.start())
    assert cluster.nodes[1].node.broker.broker.image.cluster.brokers[1].fenced != is_listed
    assert ("has not received the metadata record that unfences it" in caplog.text) != is_listed


@pytest.mark.slow
def test_a_broker_that_is_stopped_before_it_serves_hands_over_its_partitions(universe, monkeypatch):
    delay_unfencing(monkeypatch, 3)
    send, shutting_down = ControllerChannel.send, set()

    def record_and_send(channel, request, *arguments, **options):
        if getattr(request, "want_shut_down", False):
            shutting_down.add(request.broker_id)
        return send(channel, request, *arguments, **options)

    monkeypatch.setattr(ControllerChannel, "send", record_and_send)
    cluster = SimulatedCluster(universe, brokers=2, controllers=1)

    async def stop_once_unfenced():
        await cluster.nodes[3].start()
        await cluster.nodes[2].start()
        started = cluster.nodes[1].start()
        await asyncio.sleep(1)
        assert not cluster.nodes[2].node.broker.broker.image.cluster.brokers[1].fenced
        assert not started.done()
        await cluster.nodes[1].stop()

    universe.run(stop_once_unfenced())
    assert shutting_down == {1}
