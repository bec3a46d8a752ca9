"""Idempotent producing to real brokers: ordering, duplicates and outcomes when leaders crash or hang."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer
from blumfeld.client.errors import RequestFailed
from blumfeld.client.producer.idempotence import DeliveryStatus
from blumfeld.client.producer.sender import Sender
from blumfeld.client.producing import IdempotentProducer, Message, Outcome, Producer
from blumfeld.env.environment import Env
from blumfeld.protocol.errors import ErrorCode
from blumfeld.testing import Cluster, unique_name
from tests.cluster_e2e.helpers import wait_for_isr

COUNT = 3000


@pytest.fixture(scope="module")
def brokers() -> Iterator[Cluster]:
    with Cluster(brokers=3, config={"min.insync.replicas": "2"}, timeout_s=60) as cluster:
        yield cluster


@pytest.fixture
async def cluster(brokers: Cluster) -> AsyncIterator[ClusterClient]:
    cluster = ClusterClient(Env.real(), brokers.bootstrap_servers, timeout_s=60)
    yield cluster
    await cluster.close()
    for broker in brokers.brokers.values():
        broker.resume()
        if not broker.is_running:
            await asyncio.to_thread(broker.restart)


def with_short_request_timeout(cluster: ClusterClient) -> ClusterClient:
    """Return a client that detects a paused broker quickly.

    Use it only for producing: a CreateTopics request that is resent after a timeout fails with TOPIC_ALREADY_EXISTS.
    """
    return cluster.patient(cluster.timeout_s, request_timeout_ms=1000)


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


async def test_records_with_the_same_key_stay_in_order(cluster: ClusterClient) -> None:
    topic = unique_name("topic")
    await cluster.create_topic(topic, 3)
    producer = IdempotentProducer(cluster, batch_bytes=1000)
    waits = [await producer.post(topic, Message(str(n).encode(), key=str(n % 7).encode())) for n in range(COUNT)]
    await producer.flush()
    assert {wait.result().status for wait in waits} == {DeliveryStatus.ACKNOWLEDGED}
    records = await read(cluster, topic)
    assert len(records) == COUNT
    for key in {record.key for record in records}:
        numbers = [int(record.value or b"") for record in records if record.key == key]
        assert numbers == sorted(numbers)
    await producer.close()


@pytest.mark.parametrize("how", ["killed", "hangs"])
async def test_leader_failure_causes_no_loss_or_duplicates(brokers: Cluster, cluster: ClusterClient, how: str) -> None:
    topic = unique_name("topic")
    await cluster.create_topic(topic, 1, 3)
    producer = IdempotentProducer(with_short_request_timeout(cluster), batch_bytes=500)
    waits = []
    for number in range(COUNT):
        waits.append(await producer.post(topic, Message(str(number).encode(), partition=0)))
        if number == COUNT // 3:
            leader = brokers.brokers[await leader_of(cluster, topic)]
            if how == "killed":
                leader.kill()
            else:
                leader.pause()
        if number % 10 == 0:
            await asyncio.sleep(0.001)
    await asyncio.wait_for(producer.flush(), 100)
    successor = await leader_of(cluster, topic)
    leader.resume()
    if not leader.is_running:
        await asyncio.to_thread(leader.restart)
    # Until the old leader has rejoined the ISR, it may act as leader and report the ISR from before its failure.
    await asyncio.to_thread(wait_for_isr, brokers, topic, at=successor)
    outcomes = [wait.result() for wait in waits]
    assert {outcome.status for outcome in outcomes} == {DeliveryStatus.ACKNOWLEDGED}
    records = await read(cluster, topic)
    assert len(records) == COUNT
    assert_log_matches_outcomes(records, outcomes)
    await producer.close()


async def test_delivery_timeout_completes_futures_and_the_producer_recovers(
    brokers: Cluster, cluster: ClusterClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic = unique_name("topic")
    await cluster.create_topic(topic, 1, 1)
    client = with_short_request_timeout(cluster)
    producer = IdempotentProducer(client, batch_bytes=100, delivery_timeout_s=4)
    first = await (await producer.post(topic, Message(b"0", partition=0)))
    leader = brokers.brokers[await leader_of(cluster, topic)]
    send = client.broker

    async def pause_and_send(*arguments: Any, **options: Any) -> Any:
        leader.pause()  # An earlier pause could block the leader lookup until the batch expires unsent.
        return await send(*arguments, **options)

    with monkeypatch.context() as patch:
        patch.setattr(client, "broker", pause_and_send)
        waits = [await producer.post(topic, Message(str(number).encode(), partition=0)) for number in range(1, 20)]
        outcomes = [first, *await asyncio.wait_for(asyncio.gather(*waits), 30)]
    assert outcomes[1].status is DeliveryStatus.UNKNOWN
    assert DeliveryStatus.ACKNOWLEDGED not in {outcome.status for outcome in outcomes[1:]}
    with pytest.raises(RequestFailed, match="the delivery timeout expired"):
        outcomes[-1].partition_and_offset()
    leader.resume()
    while (
        last := await (await producer.post(topic, Message(b"20", partition=0)))
    ).status is not DeliveryStatus.ACKNOWLEDGED:
        assert last.status is DeliveryStatus.REJECTED
    assert_log_matches_outcomes(await read(cluster, topic), [*outcomes, last])
    await producer.close()


async def test_rejected_record_does_not_affect_other_records(cluster: ClusterClient) -> None:
    topic = unique_name("topic")
    await cluster.create_topic(topic, 1, configs={"max.message.bytes": "1000"})
    producer = IdempotentProducer(cluster, batch_bytes=100)
    await (await producer.post(topic, Message(b"0", partition=0)))
    waits = [
        await producer.post(topic, Message(b"9" * 2000 if number % 4 == 2 else str(number).encode(), partition=0))
        for number in range(1, 20)
    ]
    outcomes = await asyncio.wait_for(asyncio.gather(*waits), 30)
    rejected = [outcome.error for outcome in outcomes if outcome.status is DeliveryStatus.REJECTED]
    assert [error.code for error in rejected if isinstance(error, RequestFailed)] == [ErrorCode.MESSAGE_TOO_LARGE] * 5
    records = await read(cluster, topic)
    assert [int(record.value or b"") for record in records] == [0, *(n for n in range(1, 20) if n % 4 != 2)]
    await producer.close()


@pytest.mark.parametrize("message", [Message(b"x", timestamp=1 << 80), Message("text")])  # type: ignore[arg-type]
async def test_unencodable_record_is_rejected_immediately(cluster: ClusterClient, message: Message) -> None:
    topic = unique_name("topic")
    await cluster.create_topic(topic, 1, 1)
    message.partition = 0
    with pytest.raises(Exception) as rejected:
        await asyncio.wait_for(Producer(cluster).append(topic, 0, [message], now_ms=1), 30)
    assert not isinstance(rejected.value, TimeoutError)
    producer = IdempotentProducer(cluster)
    waits = [await producer.post(topic, one) for one in (message, Message(b"good", partition=0))]
    await asyncio.wait_for(producer.flush(), 30)
    assert waits[0].result().status is DeliveryStatus.REJECTED
    last = await (await producer.post(topic, Message(b"good", partition=0)))
    assert last.status is DeliveryStatus.ACKNOWLEDGED
    await producer.close()


async def test_buffer_is_bounded_and_close_completes_pending_futures(brokers: Cluster, cluster: ClusterClient) -> None:
    topic = unique_name("topic")
    await cluster.create_topic(topic, 1, 1)
    producer = IdempotentProducer(cluster, batch_bytes=100, buffer_bytes=1000)
    await producer.post(topic, Message(b"0", partition=0))
    leader = brokers.brokers[await leader_of(cluster, topic)]
    leader.pause()
    waits: list[asyncio.Future[Outcome]] = []

    async def produce_forever() -> None:
        while True:
            waits.append(await producer.post(topic, Message(b"x" * 100, partition=0)))

    with pytest.raises(TimeoutError):
        await asyncio.wait_for(produce_forever(), 1)
    assert 3 < len(waits) < 10
    await producer.close()
    assert all(wait.result().status is not DeliveryStatus.ACKNOWLEDGED for wait in waits)
    leader.resume()


async def test_cancelled_append_stops_the_sender(brokers: Cluster, cluster: ClusterClient) -> None:
    topic = unique_name("topic")
    await cluster.create_topic(topic, 1, 1)
    leader = brokers.brokers[await leader_of(cluster, topic)]
    leader.pause()
    delivery = Sender(cluster)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(Producer(cluster, delivery).append(topic, 0, [Message(b"x")], now_ms=1), 0.3)
    await asyncio.sleep(0.05)
    assert not delivery._tasks
    assert not delivery._states
    leader.resume()
