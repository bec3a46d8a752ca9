"""Idempotent producing to a simulated cluster: ordering, duplicates and outcomes when leaders crash or hang."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer
from blumfeld.client.errors import RequestFailed
from blumfeld.client.producer.idempotence import DeliveryStatus
from blumfeld.client.producer.leaders import MAX_AGE_S
from blumfeld.client.producer.sender import Sender
from blumfeld.client.producing import IdempotentProducer, Message, Outcome, Producer
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.metadata import MetadataRequest
from blumfeld.testing.simulation import World, simulated
from tests.helpers.waiting import until

COUNT = 3000
CONFIG = {"min.insync.replicas": "2"}
TOPIC = "orders"


def client_of(world: World) -> ClusterClient:
    """Return a client that detects a paused broker within a second."""
    env = world.universe.host("client").env()
    return ClusterClient(env, world.bootstrap_servers, timeout_s=60, request_timeout_ms=1000)


async def read(cluster: ClusterClient, topic: str) -> list[Consumed]:
    consumer = Consumer(cluster)
    ends = await consumer.offsets(topic, None, LATEST)
    positions = await consumer.offsets(topic, None, EARLIEST)
    return [record async for record in consumer.records(topic, positions, stop_at=ends)]


async def leader_of(cluster: ClusterClient, topic: str) -> int:
    return int((await cluster.topic(topic)).partitions[0].leader_id)


def assert_log_matches_outcomes(records: list[Consumed], outcomes: list[Outcome]) -> None:
    """Assert that acknowledged records are at their reported offsets, in order and without duplicates."""
    values = [int(record.value or b"") for record in records]
    assert values == sorted(set(values))
    topic_partitions = {(record.partition, record.offset): int(record.value or b"") for record in records}
    for number, outcome in enumerate(outcomes):
        if outcome.status is DeliveryStatus.ACKNOWLEDGED:
            assert topic_partitions[outcome.partition_and_offset()] == number
        elif outcome.status is DeliveryStatus.REJECTED:
            assert number not in values


@pytest.mark.slow
@simulated(brokers=1)
async def test_records_with_the_same_key_stay_in_order(world: World) -> None:
    cluster = client_of(world)
    await cluster.create_topic(TOPIC, 3)
    producer = IdempotentProducer(cluster, batch_bytes=1000)
    waits = [await producer.post(TOPIC, Message(str(n).encode(), key=str(n % 7).encode())) for n in range(COUNT)]
    await producer.flush()
    assert {wait.result().status for wait in waits} == {DeliveryStatus.ACKNOWLEDGED}
    records = await read(cluster, TOPIC)
    assert len(records) == COUNT
    for key in {record.key for record in records}:
        numbers = [int(record.value or b"") for record in records if record.key == key]
        assert numbers == sorted(numbers)
    await producer.close()


@pytest.mark.slow
@pytest.mark.parametrize("how", ["killed", "hangs"])
@simulated(config=CONFIG)
async def test_leader_failure_causes_no_loss_or_duplicates(world: World, how: str) -> None:
    cluster = client_of(world)
    await cluster.create_topic(TOPIC, 1, 3)
    producer = IdempotentProducer(cluster, batch_bytes=500)
    waits = []
    for number in range(COUNT):
        waits.append(await producer.post(TOPIC, Message(str(number).encode(), partition=0)))
        if number == COUNT // 3:
            leader = world.brokers[await leader_of(cluster, TOPIC)]
            if how == "killed":
                leader.kill()
            else:
                leader.host.pause()
        if number % 10 == 0:
            await asyncio.sleep(0.001)
    await asyncio.wait_for(producer.flush(), 100)
    successor = await leader_of(cluster, TOPIC)
    world.stop_faults()

    async def has_rejoined() -> bool:
        # Until the old leader has rejoined the ISR, it may act as leader and report the ISR from before its failure.
        response = await cluster.broker(successor, MetadataRequest(topics=[MetadataRequest.Topic(name=TOPIC)]))
        return len(response.topics[0].partitions[0].isr_nodes) == 3

    await until(has_rejoined, interval_s=0.1)
    outcomes = [wait.result() for wait in waits]
    assert {outcome.status for outcome in outcomes} == {DeliveryStatus.ACKNOWLEDGED}
    records = await read(cluster, TOPIC)
    assert len(records) == COUNT
    assert_log_matches_outcomes(records, outcomes)
    await producer.close()


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize(
    ("paused_before", "status"),
    [("any_broker", DeliveryStatus.REJECTED), ("broker", DeliveryStatus.UNKNOWN)],
    ids=["during the leader lookup", "during the Produce request"],
)
@simulated(brokers=1)
async def test_delivery_timeout_completes_futures_and_the_producer_recovers(
    world: World, monkeypatch: pytest.MonkeyPatch, paused_before: str, status: DeliveryStatus
) -> None:
    cluster, leader = client_of(world), world.brokers[1]
    await cluster.create_topic(TOPIC, 1, 1)
    producer = IdempotentProducer(cluster, batch_bytes=100, delivery_timeout_s=4)
    first = await (await producer.post(TOPIC, Message(b"0", partition=0)))
    await asyncio.sleep(2 * MAX_AGE_S)  # the next batch needs a new lookup
    send = getattr(cluster, paused_before)

    async def pause_and_send(*arguments: Any, **options: Any) -> Any:
        leader.host.pause()
        return await send(*arguments, **options)

    started = cluster.env.clock.monotonic()
    with monkeypatch.context() as patch:
        patch.setattr(cluster, paused_before, pause_and_send)
        waits = [await producer.post(TOPIC, Message(str(number).encode(), partition=0)) for number in range(1, 20)]
        outcomes = [first, *await asyncio.gather(*waits)]
    assert cluster.env.clock.monotonic() - started == pytest.approx(4, abs=0.1)
    assert outcomes[1].status is status
    assert DeliveryStatus.ACKNOWLEDGED not in {outcome.status for outcome in outcomes[1:]}
    with pytest.raises(RequestFailed, match="the delivery timeout expired"):
        outcomes[-1].partition_and_offset()
    leader.host.resume()
    while (
        last := await (await producer.post(TOPIC, Message(b"20", partition=0)))
    ).status is not DeliveryStatus.ACKNOWLEDGED:
        assert last.status is DeliveryStatus.REJECTED
    assert_log_matches_outcomes(await read(cluster, TOPIC), [*outcomes, last])
    await producer.close()


@pytest.mark.slow
@simulated(brokers=1)
async def test_rejected_record_does_not_affect_other_records(world: World) -> None:
    cluster = client_of(world)
    await cluster.create_topic(TOPIC, 1, configs={"max.message.bytes": "1000"})
    producer = IdempotentProducer(cluster, batch_bytes=100)
    await (await producer.post(TOPIC, Message(b"0", partition=0)))
    waits = [
        await producer.post(TOPIC, Message(b"9" * 2000 if number % 4 == 2 else str(number).encode(), partition=0))
        for number in range(1, 20)
    ]
    outcomes = await asyncio.wait_for(asyncio.gather(*waits), 30)
    rejected = [outcome.error for outcome in outcomes if outcome.status is DeliveryStatus.REJECTED]
    assert [error.code for error in rejected if isinstance(error, RequestFailed)] == [ErrorCode.MESSAGE_TOO_LARGE] * 5
    records = await read(cluster, TOPIC)
    assert [int(record.value or b"") for record in records] == [0, *(n for n in range(1, 20) if n % 4 != 2)]
    await producer.close()


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("message", [Message(b"x", timestamp=1 << 80), Message("text")])  # type: ignore[arg-type]
@simulated(brokers=1)
async def test_unencodable_record_is_rejected_immediately(world: World, message: Message) -> None:
    cluster = client_of(world)
    await cluster.create_topic(TOPIC, 1, 1)
    message.partition = 0
    with pytest.raises(Exception) as rejected:
        await asyncio.wait_for(Producer(cluster).append(TOPIC, 0, [message], now_ms=1), 30)
    assert not isinstance(rejected.value, TimeoutError)
    producer = IdempotentProducer(cluster)
    waits = [await producer.post(TOPIC, one) for one in (message, Message(b"good", partition=0))]
    await asyncio.wait_for(producer.flush(), 30)
    assert waits[0].result().status is DeliveryStatus.REJECTED
    last = await (await producer.post(TOPIC, Message(b"good", partition=0)))
    assert last.status is DeliveryStatus.ACKNOWLEDGED
    await producer.close()


@simulated(brokers=1)
async def test_buffer_is_bounded_and_close_completes_pending_futures(world: World) -> None:
    cluster = client_of(world)
    await cluster.create_topic(TOPIC, 1, 1)
    producer = IdempotentProducer(cluster, batch_bytes=100, buffer_bytes=1000)
    await producer.post(TOPIC, Message(b"0", partition=0))
    leader = world.brokers[await leader_of(cluster, TOPIC)]
    leader.host.pause()
    waits: list[asyncio.Future[Outcome]] = []

    async def produce_forever() -> None:
        while True:
            waits.append(await producer.post(TOPIC, Message(b"x" * 100, partition=0)))

    with pytest.raises(TimeoutError):
        await asyncio.wait_for(produce_forever(), 1)
    assert 3 < len(waits) < 10
    await producer.close()
    assert all(wait.result().status is not DeliveryStatus.ACKNOWLEDGED for wait in waits)
    leader.host.resume()


@simulated(brokers=1)
async def test_cancelled_append_stops_the_sender(world: World) -> None:
    cluster = client_of(world)
    await cluster.create_topic(TOPIC, 1, 1)
    leader = world.brokers[await leader_of(cluster, TOPIC)]
    leader.host.pause()
    delivery = Sender(cluster)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(Producer(cluster, delivery).append(TOPIC, 0, [Message(b"x")], now_ms=1), 0.3)
    await asyncio.sleep(0.05)
    assert not delivery._tasks._tasks
    assert not delivery._states
    leader.host.resume()


@simulated(brokers=1)
async def test_keys_and_values_may_be_any_buffer(world: World) -> None:
    cluster = client_of(world)
    await cluster.create_topic(TOPIC, 1)
    message = Message(memoryview(b"value"), key=bytearray(b"key"), headers=[("trace", bytearray(b"7"))])
    await Producer(cluster).send(TOPIC, [message], now_ms=1)
    [record] = await read(cluster, TOPIC)
    assert (record.key, record.value, list(record.headers)) == (b"key", b"value", [("trace", b"7")])
    await cluster.close()


@pytest.mark.slow
@pytest.mark.parametrize(("replicas", "cause"), [(2, "NOT_ENOUGH_REPLICAS"), (1, "LEADER_NOT_AVAILABLE")])
@simulated(brokers=3)
async def test_a_delivery_timeout_names_the_error_that_was_retried(world: World, replicas: int, cause: str) -> None:
    cluster = client_of(world)
    await cluster.create_topic(TOPIC, 1, replicas, CONFIG)
    world.brokers[await leader_of(cluster, TOPIC)].host.pause()
    await asyncio.sleep(60)  # the controller fences the broker
    producer = IdempotentProducer(cluster, delivery_timeout_s=15)
    outcome = await (await producer.post(TOPIC, Message(b"0")))
    await producer.close()
    assert cause in str(outcome.error)
