"""Tests the background work and shutdown of an in-process node."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from blumfeld.cluster.replica.data_plane import DataPlane
from blumfeld.config.kafka_config import load
from blumfeld.launch.node_process.main import start_node, stop_node
from blumfeld.node import server as launch
from blumfeld.node.plan import Plan
from blumfeld.node.server import Node
from blumfeld.storage.directories.checkpoint import CLEAN_SHUTDOWN, decode_clean_shutdown
from blumfeld.storage.maintenance import Maintenance
from tests.helpers.waiting import until


async def test_log_maintenance_continues_after_a_failed_run(monkeypatch: pytest.MonkeyPatch) -> None:
    turns: list[int] = []

    def turn(self: Maintenance, now_ms: int) -> None:
        turns.append(now_ms)
        assert len(turns) != 2, "injected failure"

    monkeypatch.setattr(Maintenance, "poll", turn)
    monkeypatch.setattr(launch, "TICK_INTERVAL_S", 0.01)
    plan = Plan.create(profile="test")
    node = Node(plan, 1, load(profile="test", planned=plan.properties(1)), lambda what: None)
    await node.start()
    await until(lambda: len(turns) >= 4)
    await node.stop()


async def test_stop_during_partition_startup_is_a_clean_shutdown(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    begun = asyncio.Event()

    def starting(self: DataPlane) -> Iterator[None]:
        begun.set()
        while True:
            yield

    monkeypatch.setattr(DataPlane, "start_steps", starting)
    plan = Plan.create(profile="test")
    node = Node(plan, 1, load(profile="test", planned=plan.properties(1)), lambda what: None)
    stopping = asyncio.Event()
    coming_up = asyncio.ensure_future(start_node(node, stopping))
    await begun.wait()
    stopping.set()
    assert not await coming_up
    await stop_node(node)
    assert node.broker is not None
    home = node._logs.directories[0]
    epoch = node._loader.image.cluster.brokers[1].epoch
    assert decode_clean_shutdown(home.disk.read_file(f"{home.path}/{CLEAN_SHUTDOWN}")) == epoch


async def test_stopped_node_closes_its_connections_to_other_nodes() -> None:
    plan = Plan.create(brokers=3, profile="test")
    nodes = [
        Node(plan, node_id, load(profile="test", brokers=3, planned=plan.properties(node_id)), lambda what: None)
        for node_id in (1, 2, 3)
    ]
    await asyncio.gather(*(node.start() for node in nodes))
    leaving = nodes[2]
    links = [*leaving._links, leaving._channel._client]
    assert any(link is not None and link.connected for link in links)
    await leaving.stop()
    assert not any(link is not None and link.connected for link in links)
    await asyncio.gather(*(node.stop() for node in nodes))


@pytest.mark.parametrize("port", [0, 29092])
async def test_advertised_port_0_stands_for_the_bound_port(port):
    plan = Plan.create(profile="test")
    settings = ["listeners=PLAINTEXT://127.0.0.1:0", f"advertised.listeners=PLAINTEXT://localhost:{port}"]
    node = Node(plan, 1, load(profile="test", planned=plan.properties(1), settings=settings), lambda what: None)
    await node.start()
    try:
        expected = port or node.port
        assert node._loader.image.cluster.brokers[1].listeners["PLAINTEXT"].port == expected != 0
        assert node.advertised == [f"PLAINTEXT://localhost:{expected}"]
    finally:
        await node.stop()
