"""Tests that correctly written clients survive chaos mode, and that its rebalances and leader moves are real."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Any

import pytest

from blumfeld.control.client import Control
from blumfeld.testing import Cluster, unique_name
from tests.helpers.waiting import until, wait_until

pytestmark = pytest.mark.slow


TIMEOUT_S = 90.0
LOST_RESPONSE, LEADER_MOVE, REBALANCE = 0, 1, 0
"""Seeds with which the first produce request or the first commit has that effect."""
VALUES = [b"%d" % number for number in range(12)]


def seeds(*quick: int) -> Any:
    marked = [seed if seed in quick else pytest.param(seed, marks=pytest.mark.full) for seed in range(5)]
    return pytest.mark.parametrize("seed", marked)


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster() as started:
        yield started


@contextmanager
def chaos(cluster: Cluster, seed: int, **settings: Any) -> Iterator[list[str]]:
    """Run chaos mode. The list has the names of the injected faults after the block."""
    port, faults = Control(cluster.control_url), []
    port.call("chaos/start", seed=seed, **settings)
    try:
        yield faults
    finally:
        faults += [fault["fault"] for fault in port.call("chaos/stop")["faults"]]


def produce_confluent(settings: dict[str, Any], topic: str) -> None:
    from confluent_kafka import Producer

    producer = Producer({"enable.idempotence": True, "batch.num.messages": 1, **settings})
    for value in VALUES:
        producer.produce(topic, value)
    assert producer.flush(TIMEOUT_S) == 0


def produce_kafka_python(settings: dict[str, Any], topic: str) -> None:
    from kafka import KafkaProducer

    producer = KafkaProducer(bootstrap_servers=settings["bootstrap.servers"], enable_idempotence=True, batch_size=1)
    for sent in [producer.send(topic, value) for value in VALUES]:
        sent.get(TIMEOUT_S)
    producer.close()


def produce_aiokafka(settings: dict[str, Any], topic: str) -> None:
    from aiokafka import AIOKafkaProducer

    async def produce() -> None:
        async with AIOKafkaProducer(bootstrap_servers=settings["bootstrap.servers"], enable_idempotence=True) as client:
            for value in VALUES:
                await client.send_and_wait(topic, value)

    asyncio.run(produce())


@seeds(LEADER_MOVE)
@pytest.mark.parametrize("produce", [produce_confluent, produce_kafka_python, produce_aiokafka])
def test_idempotent_producers_write_each_record_once_and_in_order(cluster: Cluster, produce: Any, seed: int) -> None:
    topic = cluster.kafka.topic()
    with chaos(cluster, seed) as faults:
        produce(cluster.clients.confluent, topic)
    assert [record.value for record in cluster.kafka.consume(topic)] == VALUES
    assert faults


@seeds(0)
def test_librdkafka_pipelines_to_several_partitions_without_duplicates(cluster: Cluster, seed: int) -> None:
    from confluent_kafka import Producer

    topic = cluster.kafka.topic(partitions=3)
    with chaos(cluster, seed) as faults:
        producer = Producer({**cluster.clients.confluent, "enable.idempotence": True, "batch.num.messages": 2})
        for number in range(300):
            producer.produce(topic, str(number), partition=number % 3)
        assert producer.flush(TIMEOUT_S) == 0
    assert set(faults) <= {"lost response", "timeout after write"}
    assert sorted(int(record.value or b"") for record in cluster.kafka.consume(topic)) == list(range(300))


def test_the_test_client_and_writes_without_acks_are_exempt(cluster: Cluster) -> None:
    topic = cluster.kafka.topic()
    with chaos(cluster, LOST_RESPONSE) as faults:
        cluster.kafka.produce(topic, "first")
        produce_confluent({**cluster.clients.confluent, "enable.idempotence": False, "acks": 0}, topic)
        cluster.kafka.assert_produced(topic, times=1 + len(VALUES), timeout=TIMEOUT_S)
    assert faults == []


@seeds(1, 3)
async def test_a_producer_with_acks_1_gets_no_replication_errors(cluster: Cluster, seed: int) -> None:
    from aiokafka import AIOKafkaProducer

    topic = cluster.kafka.topic()
    with chaos(cluster, seed) as faults:
        async with AIOKafkaProducer(**cluster.clients.aiokafka) as producer:
            await producer.send_and_wait(topic, b"only")
    assert faults == [["lost response"], ["leader move"], []][seed % 3]
    assert len(cluster.kafka.consume(topic)) == 1 + faults.count("lost response")


@pytest.mark.parametrize("settings", [{"faults": ["retries"]}, {"exempt": ["topic:*"]}, {"exempt": ["client:rd*"]}])
def test_unselected_writes_without_idempotence_are_spared(cluster: Cluster, settings: dict[str, Any]) -> None:
    topic = cluster.kafka.topic()
    with chaos(cluster, LOST_RESPONSE, **settings) as faults:
        produce_confluent({**cluster.clients.confluent, "enable.idempotence": False, "client.id": "rdkafka"}, topic)
    assert faults == []


@pytest.mark.full
@pytest.mark.parametrize("seed", range(3))
async def test_default_clients_hide_the_retries_group(cluster: Cluster, seed: int) -> None:
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
    from confluent_kafka import Consumer, Producer
    from kafka import KafkaConsumer, KafkaProducer

    topics = [cluster.kafka.topic() for _ in range(3)]
    seen: list[list[bytes]] = [[], [], []]
    manual = {"auto_offset_reset": "earliest", "enable_auto_commit": False}
    with chaos(cluster, seed, faults=["retries"]) as faults:
        producer = Producer(cluster.clients.confluent)
        for value in VALUES:
            producer.produce(topics[0], value)
            assert producer.flush(TIMEOUT_S) == 0
        settings = {name.replace("_", "."): value for name, value in manual.items()}
        with closing(Consumer({**cluster.clients.confluent, **settings, "group.id": topics[0]})) as consumer:
            consumer.subscribe([topics[0]])
            for _ in VALUES:
                message = consumer.poll(TIMEOUT_S)
                seen[0].append(message.value())
                assert consumer.commit(message, asynchronous=False)[0].error is None

        with closing(KafkaProducer(**cluster.clients.kafka_python)) as producer:
            for value in VALUES:
                producer.send(topics[1], value).get(TIMEOUT_S)
        with closing(
            KafkaConsumer(topics[1], group_id=topics[1], **cluster.clients.kafka_python, **manual)
        ) as consumer:
            for _ in VALUES:
                seen[1].append(next(consumer).value)
                consumer.commit()

        async with AIOKafkaProducer(**cluster.clients.aiokafka) as producer:
            for value in VALUES:
                await producer.send_and_wait(topics[2], value)
        async with AIOKafkaConsumer(topics[2], group_id=topics[2], **cluster.clients.aiokafka, **manual) as consumer:
            for _ in VALUES:
                seen[2].append((await consumer.getone()).value)
                await consumer.commit()
    assert seen == [VALUES] * 3
    assert faults.count("coordinator loading") >= 3


def test_a_rebalance_skips_the_commit_of_the_starting_position(cluster: Cluster) -> None:
    from confluent_kafka import Consumer, KafkaException, TopicPartition

    topic, group = cluster.kafka.topic(), unique_name("group")
    cluster.kafka.produce(topic, "before")
    with chaos(cluster, REBALANCE) as faults:
        consumer = Consumer({**cluster.clients.confluent, "group.id": group, "enable.auto.commit": False})
        try:
            consumer.subscribe([topic])
            wait_until(lambda: consumer.poll(0.05) or consumer.assignment(), "the partition is assigned")
            end = consumer.get_watermark_offsets(TopicPartition(topic, 0), TIMEOUT_S)[1]
            consumer.commit(offsets=[TopicPartition(topic, 0, end)], asynchronous=False)
            cluster.kafka.produce(topic, "after")
            with pytest.raises(KafkaException, match="UNKNOWN_MEMBER_ID"):
                consumer.commit(offsets=[TopicPartition(topic, 0, end + 1)], asynchronous=False)
        finally:
            consumer.close()
    assert faults == ["rebalance"]


def test_a_fault_of_the_test_takes_precedence(cluster: Cluster) -> None:
    topic = cluster.kafka.topic()
    with chaos(cluster, LOST_RESPONSE) as faults, cluster.fault("produce", delay=0.001):
        produce_confluent(cluster.clients.confluent, topic)
    assert faults == []


def test_the_leader_really_moves_in_a_secured_cluster() -> None:
    with Cluster(brokers=3, user="alice:secret") as three:
        topic = three.kafka.topic()
        first_leader = three.kafka.leaders(topic)[0]
        three.control(first_leader).call("chaos/start", seed=LEADER_MOVE)
        produce_confluent(three.clients.confluent, topic)
        three.kafka.wait_until(lambda: three.kafka.leaders(topic)[0] != first_leader)
        assert [record.value for record in three.kafka.consume(topic)] == VALUES


@seeds(REBALANCE)
@pytest.mark.parametrize(
    "settings", [{}, {"group.protocol": "consumer"}, {"group.instance.id": "one"}], ids=["classic", "848", "static"]
)
def test_a_confluent_consumer_rejoins_after_a_rebalance(cluster: Cluster, settings: dict[str, str], seed: int) -> None:
    from confluent_kafka import Consumer, KafkaException

    topic, group, seen = cluster.kafka.topic(), unique_name("group"), []
    cluster.kafka.produce(topic, "only")
    manual = {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    with chaos(cluster, seed) as faults:
        consumer = Consumer({**cluster.clients.confluent, **manual, **settings})
        consumer.subscribe([topic])

        def poll_and_commit() -> object:
            if (message := consumer.poll(0.05)) is not None and not message.error():
                seen.append(message.value())
                with suppress(KafkaException):
                    consumer.commit(message, asynchronous=False)
            return cluster.kafka.committed(group)

        wait_until(poll_and_commit, "an offset is committed", timeout_s=TIMEOUT_S)
        consumer.close()
    assert len(seen) == 1 + faults.count("rebalance")
    assert "rebalance" in faults or seed != REBALANCE


@seeds(REBALANCE)
async def test_an_aiokafka_consumer_rejoins_after_a_rebalance(cluster: Cluster, seed: int) -> None:
    from aiokafka import AIOKafkaConsumer
    from aiokafka.errors import CommitFailedError

    topic, group, seen = cluster.kafka.topic(), unique_name("group"), []
    cluster.kafka.produce(topic, "only")
    manual = {"group_id": group, "auto_offset_reset": "earliest", "enable_auto_commit": False}
    with chaos(cluster, seed) as faults:
        async with AIOKafkaConsumer(topic, **cluster.clients.aiokafka, **manual) as consumer:

            async def poll_and_commit() -> object:
                if records := await consumer.getmany(timeout_ms=50):
                    seen.extend(records)
                    with suppress(CommitFailedError):
                        await consumer.commit()
                return cluster.kafka.committed(group)

            await until(poll_and_commit, "an offset is committed", timeout_s=TIMEOUT_S)
    assert len(seen) == 1 + faults.count("rebalance")


@seeds(REBALANCE)
def test_a_kafka_python_consumer_rejoins_after_a_rebalance(cluster: Cluster, seed: int) -> None:
    from kafka import KafkaConsumer
    from kafka.errors import CommitFailedError

    topic, group = cluster.kafka.topic(), unique_name("group")
    cluster.kafka.produce(topic, "only")
    manual = {"group_id": group, "auto_offset_reset": "earliest", "enable_auto_commit": False}
    with chaos(cluster, seed) as faults:
        consumer = KafkaConsumer(topic, **cluster.clients.kafka_python, **manual)

        def poll_and_commit() -> object:
            if consumer.poll(timeout_ms=50):
                with suppress(CommitFailedError):
                    consumer.commit()
            return cluster.kafka.committed(group)

        wait_until(poll_and_commit, "an offset is committed", timeout_s=TIMEOUT_S)
        consumer.close()
    assert "rebalance" in faults or seed != REBALANCE


@seeds(REBALANCE)
def test_an_exactly_once_processor_writes_each_result_once(cluster: Cluster, seed: int) -> None:
    from confluent_kafka import Consumer, KafkaException, Producer

    source, results, group = cluster.kafka.topic(), cluster.kafka.topic(), unique_name("group")
    cluster.kafka.produce(source, "a", "b")
    manual = {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    with chaos(cluster, seed) as faults:
        producer = Producer({**cluster.clients.confluent, "transactional.id": group})
        producer.init_transactions(TIMEOUT_S)
        consumer = Consumer({**cluster.clients.confluent, **manual})
        consumer.subscribe([source])

        def process_next() -> None:
            nonlocal consumer
            if (message := consumer.poll(0.05)) is None or message.error():
                return
            producer.begin_transaction()
            producer.produce(results, message.value())
            try:
                positions = consumer.position(consumer.assignment())
                producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata(), TIMEOUT_S)
                producer.commit_transaction(TIMEOUT_S)
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
                producer.abort_transaction(TIMEOUT_S)
                consumer.close()  # start again from the committed offset
                consumer = Consumer({**cluster.clients.confluent, **manual})
                consumer.subscribe([source])

        wait_until(
            lambda: cluster.kafka.committed(group) == {(source, 0): 2} or process_next(),
            "the offsets are committed",
            timeout_s=TIMEOUT_S,
        )
        consumer.close()
    cluster.kafka.assert_produced(results, "b", read_committed=True, timeout=TIMEOUT_S)
    assert [record.value for record in cluster.kafka.consume(results, read_committed=True)] == [b"a", b"b"]
    assert "rebalance" in faults or seed != REBALANCE
