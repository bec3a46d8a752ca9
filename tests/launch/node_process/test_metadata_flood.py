"""Tests that a flood of expensive Metadata requests does not block a node's event loop."""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections.abc import AsyncIterator

import pytest

from bench.neighbour_workloads import ALL_TOPICS
from blumfeld.client.cluster import ClusterClient
from blumfeld.concurrency.scheduler import LATENESS_MS
from blumfeld.config.kafka_config import load
from blumfeld.env.environment import Env
from blumfeld.node.plan import Plan
from blumfeld.node.server import Node
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest

TOPICS, PARTITIONS = 500, 4
MAX_BLOCKED_MS = 100
"""Far longer than one scheduler turn on a busy machine, but shorter than describing all topics uncached."""
TIMEOUT_S = 60


@pytest.fixture
async def node() -> AsyncIterator[Node]:
    plan = Plan.create(brokers=1, profile="test")
    node = Node(plan, 1, load(profile="test", planned=plan.properties(1)), lambda what: None)
    await node.start()
    yield node
    await node.stop()


async def flood_metadata(node: Node, times: int) -> list[bytes]:
    """Pipeline `times` Metadata requests for all topics and return the first two responses."""
    reader, writer = await asyncio.open_connection(node.host, node.port)
    writer.write(ALL_TOPICS * times)
    responses = [await reader.readexactly(int.from_bytes(await reader.readexactly(4), "big")) for _ in range(2)]
    writer.close()
    return responses


@pytest.mark.slow
async def test_metadata_flood_does_not_block_the_event_loop(node: Node) -> None:
    client = ClusterClient(Env.real(), f"{node.host}:{node.port}", client_id="test", timeout_s=TIMEOUT_S)
    wanted = [
        CreateTopicsRequest.Topic(
            name=f"topic-{n}", num_partitions=PARTITIONS, replication_factor=1, assignments=[], configs=[]
        )
        for n in range(TOPICS)
    ]
    await client.metadata([])
    response = await client.broker(1, CreateTopicsRequest(topics=wanted, timeout_ms=TIMEOUT_S * 1000))
    assert not any(topic.error_code for topic in response.topics)
    await client.close()
    responses = await asyncio.gather(*(flood_metadata(node, 500) for _ in range(8)))
    assert all(first == second for first, second in responses)
    assert node.broker is not None
    stalls = node.broker._serving[0].scheduler.stalls
    held = sum(stalls.counts[bisect_left(LATENESS_MS, MAX_BLOCKED_MS) + 1 :])
    assert sum(stalls.counts) > 0
    assert held * 4 <= sum(stalls.counts), f"event loop stalls: {stalls}"
