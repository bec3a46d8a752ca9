"""The controller probes only addresses that lead to the broker, in whichever order the broker lists its listeners."""

import asyncio
from unittest.mock import Mock

import pytest

from blumfeld.cluster.controller.liveness_probe import LivenessProbe
from blumfeld.cluster.controller.quorum_controller import QuorumController
from blumfeld.cluster.metadata.cluster import Endpoint
from blumfeld.config.kafka_config import load
from blumfeld.testing.simulation import SimulatedCluster, Universe
from blumfeld.testing.simulation import cluster as simulated_cluster

ADVERTISED = {"HOST": "HOST://localhost:19092", "PLAINTEXT": "PLAINTEXT://:9092"}
BOUND = {"HOST": "HOST://:9094", "PLAINTEXT": "PLAINTEXT://:9092", "CONTROLLER": "CONTROLLER://:9093"}


@pytest.fixture
def refused(monkeypatch):
    """Collect the IDs of the brokers that a controller takes for dead."""
    broker_ids = set()
    monkeypatch.setattr(QuorumController, "broker_unreachable", lambda _, broker_id: broker_ids.add(broker_id))
    return broker_ids


def configure_listeners(monkeypatch, names):
    def load_with_listeners(*, planned, **options):
        roles = planned["process.roles"]
        if "broker" in roles:
            bound = [*names, "CONTROLLER"] if "controller" in roles else names
            planned |= {
                "listeners": ",".join(BOUND[name] for name in bound),
                "advertised.listeners": ",".join(ADVERTISED[name] for name in names),
                "listener.security.protocol.map": ",".join(f"{name}:PLAINTEXT" for name in BOUND),
                "inter.broker.listener.name": "PLAINTEXT" if "PLAINTEXT" in names else "HOST",
            }
        return load(planned=planned, **options)

    monkeypatch.setattr(simulated_cluster, "load", load_with_listeners)


@pytest.mark.parametrize(
    ("brokers", "controllers", "listeners", "detects_kill"),
    [
        (3, 0, ["HOST", "PLAINTEXT"], True),
        (3, 0, ["PLAINTEXT", "HOST"], True),
        (1, 1, ["HOST", "PLAINTEXT"], True),
        (1, 1, ["PLAINTEXT", "HOST"], True),
        (1, 1, ["HOST"], False),
    ],
)
def test_only_a_stopped_broker_counts_as_dead(monkeypatch, refused, brokers, controllers, listeners, detects_kill):
    configure_listeners(monkeypatch, listeners)
    universe = Universe(seed=1)
    cluster = SimulatedCluster(universe, brokers=brokers, controllers=controllers)

    async def main():
        await cluster.start()
        for node in cluster.nodes.values():  # One of these is the active controller, whose successor probes.
            refused.clear()
            node.host.kill()
            await asyncio.sleep(2)
            await node.start()
            await asyncio.sleep(2)
            is_detected = detects_kill and node.id <= brokers
            assert refused == ({node.id} if is_detected else set())

    try:
        universe.run(main(), limit_s=600)
    finally:
        universe.close()


def dead_brokers(host, source, inter_broker_listener=None):
    """Disconnect broker 1, whose PLAINTEXT listener refuses connections, and return the IDs reported as dead."""
    universe = Universe(seed=1)
    addresses = {name: universe.host(name).address for name in ("controller", "other")}
    image = Mock()
    image.cluster.brokers = {1: Mock(id=1, listeners={"PLAINTEXT": Endpoint("PLAINTEXT", host, 19092, 0)})}
    unreachable = []

    async def main():
        probe = LivenessProbe(
            universe.host("controller").env(),
            lambda: image,
            inter_broker_listener=inter_broker_listener,
            is_on_loopback=False,
            disconnected=Mock(),
            unreachable=unreachable.append,
        )
        probe.on_heartbeat(1, connection_id=5, client_host=addresses.get(source, source))
        probe.on_connection_lost(5)
        await asyncio.sleep(2)

    try:
        universe.run(main(), on="controller")
    finally:
        universe.close()
    return unreachable


@pytest.mark.parametrize(("source", "is_probed"), [("127.0.0.1", True), ("controller", True), ("other", False)])
def test_localhost_is_probed_if_the_heartbeats_came_from_the_controllers_host(source, is_probed):
    assert dead_brokers("localhost", source) == ([1] if is_probed else [])


@pytest.mark.parametrize(("inter_broker_listener", "is_probed"), [("PLAINTEXT", True), ("SSL", False), (None, True)])
def test_only_the_inter_broker_listener_is_probed_if_it_is_known(inter_broker_listener, is_probed):
    assert dead_brokers("other", "other", inter_broker_listener) == ([1] if is_probed else [])
