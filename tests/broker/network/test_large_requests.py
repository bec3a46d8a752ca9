"""Tests for decoding large requests in a thread; Produce requests qualify only with many partitions."""

from __future__ import annotations

import asyncio
import socket
import struct
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

from blumfeld.broker.network import connection as connection_module
from blumfeld.broker.network.large_requests import is_slow_to_decode
from blumfeld.broker.request_types import Peer, PendingResponse
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.produce import ProduceRequest
from tests.broker.listener_harness import ListenerHarness, correlation_ids, framed, is_closed, list_groups, produce
from tests.helpers.waiting import until

pytestmark = pytest.mark.usefixtures("virtual_time")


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
    await until(lambda: scene.started == [1, 2])
    await asyncio.sleep(0.01)
    assert scene.started == [1, 2]
    scene.respond(0)
    await until(lambda: scene.started == [1, 2, 3])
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
    await until(lambda: any(connection._replies for connection in scene.listener._connections) or scene.started)
    writer.transport.abort()
    await until(lambda: scene.started == [2])


@pytest.mark.parametrize("is_reset", [False, True], ids=["half-close", "reset"])
async def test_writes_behind_a_large_produce_request_with_acks_0_run_after_a_disconnect(
    scene: ListenerHarness, monkeypatch: pytest.MonkeyPatch, is_reset: bool
) -> None:
    later: list[Callable[[], None]] = []
    may_decode = asyncio.Event()

    async def decode_on_demand(work: Callable[[], Any]) -> Any:
        await may_decode.wait()
        return work()

    monkeypatch.setattr(scene.listener.dispatcher._decoding, "do", decode_on_demand)
    monkeypatch.setattr(connection_module.Connection, "_later", lambda _, call: later.append(call))
    monkeypatch.setattr(connection_module, "APPEND_GRACE_S", 3600.0)
    request = producing(1, 2000)
    request.acks = 0
    _, writer = await scene.connect()
    writer.write(framed(request, 9, 1) + produce(2))
    await until(lambda: scene.listener.connections == 1)
    connection = next(iter(scene.listener._connections))
    await until(lambda: bool(connection._replies and connection._arrived) and not connection._is_queued)
    if is_reset:
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        writer.close()
        await until(lambda: scene.listener.connections == 0)
    else:
        writer.write_eof()
        await until(lambda: len(later) == 1)
        later[0]()  # The grace period of a half-closed connection ends.
    is_kept = bool(connection._arrived) and (is_reset or not connection.closing)
    may_decode.set()
    await until(lambda: scene.started == [1])
    scene.waiting[0].set_result(None)
    assert is_kept
    await until(lambda: scene.started == [1, 2])
    scene.respond(1)


@pytest.mark.parametrize("version", [3, 9, 13])
@pytest.mark.parametrize("transactional_id", [None, "id" * 100], ids=["plain", "transactional"])
@pytest.mark.parametrize("acks", [-1, 0, 1])
async def test_large_produce_request_survives_a_half_close_only_with_acks_0(
    scene: ListenerHarness, version: int, transactional_id: str | None, acks: int
) -> None:
    request = producing(1, 1001, transactional_id)
    request.acks = acks
    peer = Peer(1, "PLAINTEXT", "127.0.0.1", "127.0.0.1", scene.listener.port)
    pending = scene.listener.dispatcher.start(peer, bytearray(framed(request, version, 1)[4:]))
    assert isinstance(pending, PendingResponse)
    survives = pending.survives_half_close
    await until(lambda: scene.started == [1])
    scene.respond(0)
    await until(lambda: pending.is_done)
    assert survives == (acks == 0)


async def test_large_request_counts_toward_the_memory_budget_until_its_response() -> None:
    scene = await ListenerHarness().open(queued_max_request_bytes="1000000")
    reader, writer = await scene.connect()
    frame = framed(producing(1, 2000), 9, 1)
    writer.write(frame)
    await until(lambda: scene.started == [1])
    budget = scene.listener.budget
    assert budget is not None
    assert budget.used_bytes == len(frame) - 4
    scene.respond(0)
    assert await correlation_ids(reader, 1) == [1]
    assert budget.used_bytes == 0
    await scene.close()
