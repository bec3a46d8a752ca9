"""Tests for decoding large requests in a thread; Produce requests qualify only with many partitions."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from blumfeld.broker.network.large_requests import is_slow_to_decode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.produce import ProduceRequest
from tests.broker.listener_harness import ListenerHarness, correlation_ids, framed, is_closed, list_groups, produce


def producing(topics: int, partitions: int, transactional_id: str | None = None, size: int = 100) -> ProduceRequest:
    data = [ProduceRequest.Topic.Partition(index=n, records=b"r" * size) for n in range(partitions)]
    return ProduceRequest(
        transactional_id=transactional_id,
        acks=-1,
        timeout_ms=1000,
        topic_data=[ProduceRequest.Topic(name=f"topic-{n}", partition_data=data) for n in range(topics)],
    )


@pytest.fixture
async def scene() -> AsyncIterator[ListenerHarness]:
    scene = ListenerHarness()
    await scene.open()
    yield scene
    await scene.close()


@pytest.mark.parametrize("version", [3, 9, 13])
@pytest.mark.parametrize("transactional_id", [None, "id" * 100])
def test_produce_partitions_are_counted_before_decoding(version: int, transactional_id: str) -> None:
    def is_long(topics: int, partitions: int) -> bool:
        body = producing(topics, partitions, transactional_id).encode(version)
        return is_slow_to_decode(ApiKey.PRODUCE, version, memoryview(body))

    assert not is_long(1, 1000)
    assert is_long(1, 1001)
    assert is_long(20, 51)
    assert not is_long(20, 50)


def test_truncated_request_is_left_to_the_decoder() -> None:
    assert not is_slow_to_decode(ApiKey.PRODUCE, 9, memoryview(b"\xff"))


async def test_large_request_keeps_its_position_in_the_response_order(scene: ListenerHarness) -> None:
    reader, writer = await scene.connect()
    writer.write(list_groups(1) + framed(producing(1, 2000), 9, 2) + produce(3) + list_groups(4))
    await scene.until(lambda: scene.started == [1, 2])
    await asyncio.sleep(0.01)
    assert scene.started == [1, 2]
    scene.respond(0)
    await scene.until(lambda: scene.started == [1, 2, 3])
    scene.respond(1)
    assert await correlation_ids(reader, 4) == [1, 2, 3, 4]


async def test_malformed_large_request_closes_the_connection(scene: ListenerHarness) -> None:
    reader, writer = await scene.connect()
    frame = bytearray(framed(producing(1, 2000), 9, 2))
    frame[-50:] = b"\xff" * 50
    writer.write(frame)
    assert await is_closed(reader)
    assert not scene.started


async def test_large_produce_request_runs_after_a_disconnect(scene: ListenerHarness) -> None:
    _, writer = await scene.connect()
    writer.write(framed(producing(1, 5000), 9, 2))
    await writer.drain()
    await scene.until(lambda: any(connection._replies for connection in scene.listener._connections) or scene.started)
    writer.transport.abort()
    await scene.until(lambda: scene.started == [2])


async def test_large_request_counts_toward_the_memory_budget_until_its_response() -> None:
    scene = await ListenerHarness().open(queued_max_request_bytes="1000000")
    reader, writer = await scene.connect()
    frame = framed(producing(1, 2000), 9, 1)
    writer.write(frame)
    await scene.until(lambda: scene.started == [1])
    budget = scene.listener.budget
    assert budget is not None
    assert budget.used_bytes == len(frame) - 4
    scene.respond(0)
    assert await correlation_ids(reader, 1) == [1]
    assert budget.used_bytes == 0
    await scene.close()
