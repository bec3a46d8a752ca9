"""Tests the controllable broker clock with third-party clients."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import timedelta
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaException, Producer
from kafka import KafkaConsumer, KafkaProducer, TopicPartition

from blumfeld.control.client import ControlRefused
from blumfeld.testing import Cluster
from blumfeld.testing.kafka import Kafka
from tests.cli.shell import blumfeld
from tests.testing import by_http


@contextmanager
def repeated(call: Callable[[], object]) -> Iterator[None]:
    """Call a function repeatedly in a background thread during the block."""
    stopping = threading.Event()

    def repeat() -> None:
        while not stopping.is_set():
            call()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        stopping.set()
        thread.join()


@pytest.mark.slow
def test_advancing_the_clock_expires_only_members_without_heartbeats(
    kafka_broker: Cluster, kafka: Kafka, kafka_group: str
) -> None:
    orders = kafka.topic()
    silent = KafkaConsumer(
        orders, bootstrap_servers=kafka.bootstrap_servers, group_id=kafka_group, heartbeat_interval_ms=14_000
    )
    living = Consumer({"bootstrap.servers": kafka.bootstrap_servers, "group.id": "living"})
    living.subscribe([orders])
    with repeated(lambda: living.poll(0.1)):
        kafka.wait_until(lambda: silent.poll(50) or silent.assignment(), "the silent consumer has an assignment")
        kafka.wait_for_assignment("living")
        with kafka_broker.clock.freeze():
            began = kafka_broker.clock.now
            kafka_broker.clock.advance(seconds=40)
            kafka_broker.clock.advance(timedelta(seconds=6))
            assert kafka_broker.clock.now - began == timedelta(seconds=46)
            kafka.wait_until(lambda: kafka.members(kafka_group) == [], "the session has expired")
            assert len(kafka.members("living")) == 1
    living.close()
    silent.close()


@pytest.mark.slow
def test_unreachable_member_expires_and_rejoins(kafka_broker: Cluster, kafka: Kafka, kafka_group: str) -> None:
    """Use only the HTTP control port, with the consumer group protocol."""
    orders = kafka.topic()
    kafka.produce(orders, "two coffees")
    consumer = Consumer(
        {
            "bootstrap.servers": kafka.bootstrap_servers,
            "client.id": "lost",
            "group.id": kafka_group,
            "group.protocol": "consumer",
            "auto.offset.reset": "earliest",
            "auto.commit.interval.ms": 100,
        }
    )
    consumer.subscribe([orders])
    with repeated(lambda: consumer.poll(0.1)):
        by_http.post(kafka_broker, "wait/assigned", group=kafka_group)
        by_http.post(kafka_broker, "wait/consumed", group=kafka_group, topic=orders)
        with by_http.fault(kafka_broker, client_id="lost", drop="request"):
            by_http.post(kafka_broker, "clock/advance", seconds=46)
            kafka.wait_until(lambda: kafka.members(kafka_group) == [], "the session has expired")
            by_http.post(kafka_broker, "clock/resume")
        by_http.post(kafka_broker, "wait/assigned", group=kafka_group)
    consumer.close()


@pytest.mark.parametrize(
    ("verb", "asked", "words"),
    [
        (
            "assigned",
            {"group": "nobody's", "timeout": 0.05},
            "waiting until group nobody's has 1 .*; the group does not exist",
        ),
        ("assigned", {"group": "nobody's", "timeout": -1}, "timeout must be between"),
        ("consumed", {"group": "nobody's", "topic": "nowhere"}, "UNKNOWN_TOPIC_OR_PARTITION"),
    ],
)
def test_wait_endpoints_report_timeouts_and_invalid_arguments(
    kafka_broker: Cluster, verb: str, asked: dict[str, Any], words: str
) -> None:
    with pytest.raises(ControlRefused, match=words):
        kafka_broker.control().ask(f"wait/{verb}", **asked)


def by_python(cluster: Cluster, verb: str, **what: Any) -> None:
    getattr(cluster.clock, verb.removeprefix("clock/"))(**what)


@pytest.mark.parametrize("ask", [by_python, by_http.post])
def test_log_append_time_follows_the_test_clock(kafka_broker: Cluster, kafka: Kafka, ask: Any) -> None:
    orders = kafka.topic(config={"message.timestamp.type": "LogAppendTime"})
    producer = KafkaProducer(bootstrap_servers=kafka.bootstrap_servers)

    def time_ms() -> int:
        return producer.send(orders, b"two coffees").get(20).timestamp

    ask(kafka_broker, "clock/freeze")
    frozen_ms = by_http.post(kafka_broker, "clock")["time_ms"]
    assert [time_ms(), time_ms()] == [frozen_ms, frozen_ms]
    ask(kafka_broker, "clock/advance", seconds=3600)
    assert time_ms() == frozen_ms + 3_600_000
    ask(kafka_broker, "clock/resume")
    assert frozen_ms < time_ms() < frozen_ms + 3_600_000
    producer.close()


def test_advancing_the_clock_times_out_a_transaction(kafka_broker: Cluster, kafka: Kafka) -> None:
    orders = kafka.topic()
    producer = Producer({"bootstrap.servers": kafka.bootstrap_servers, "transactional.id": orders})
    producer.init_transactions(20)
    producer.begin_transaction()
    producer.produce(orders, b"two coffees")
    producer.flush(20)
    kafka_broker.clock.advance(minutes=1, seconds=1)
    kafka.wait_until(lambda: not [t for t in kafka.transactions() if t.is_open], "the transaction has ended")
    with pytest.raises(KafkaException):
        producer.commit_transaction(20)
    assert kafka.consume(orders, read_committed=True) == []


def test_advancing_the_clock_triggers_retention(kafka_broker: Cluster, kafka: Kafka) -> None:
    orders = kafka.topic(config={"retention.ms": timedelta(days=7)})
    kafka.produce(orders, "a coffee", "a tea")
    with kafka_broker.clock.advance(days=6):
        assert [record.value for record in kafka.consume(orders)] == [b"a coffee", b"a tea"]
        kafka_broker.clock.advance(days=2)
        kafka.wait_until(lambda: kafka.consume(orders) == [], "retention")
    kafka.produce(orders, "a cake")
    assert [(record.offset, record.value) for record in kafka.consume(orders)] == [(2, b"a cake")]


def test_advancing_the_clock_completes_a_delayed_fetch(kafka_broker: Cluster, kafka: Kafka) -> None:
    partition = TopicPartition(kafka.topic(), 0)
    kafka_broker.requests()
    consumer = KafkaConsumer(bootstrap_servers=kafka.bootstrap_servers, fetch_max_wait_ms=25_000, client_id="patient")
    consumer.assign([partition])
    consumer.seek(partition, 0)
    with repeated(lambda: consumer.poll(100)):

        def answered() -> bool:
            kafka_broker.clock.advance(30)
            return bool(kafka_broker.requests(client_id="patient", api="Fetch"))

        kafka.wait_until(answered, "the fetch has completed")
    consumer.close()


def test_clock_command_freezes_advances_and_resumes(kafka_broker: Cluster) -> None:
    def run(*arguments: str) -> str:
        done = blumfeld("clock", *arguments, "--control", kafka_broker.control().url or "")
        assert done.returncode == 0, done.stderr
        return done.stdout

    shown = json.loads(run("freeze", "--json"))
    assert json.loads(run("advance", "60", "--json"))[0]["time_ms"] == shown[0]["time_ms"] + 60_000
    assert "frozen" in run("show")
    assert "+0.000 s" in run("resume")
    with pytest.raises(ControlRefused, match="must be between 0 and"):
        kafka_broker.clock.advance(-1)


@pytest.mark.usefixtures("kafka_broker")  # skips the test on an external cluster
def test_new_records_get_the_time_of_the_test_clock(kafka: Kafka) -> None:
    orders = kafka.topic(config={"retention.ms": timedelta(hours=1)})
    kafka.cluster.clock.freeze()
    by_http.post(kafka.cluster, "clock/advance", seconds=30 * 86_400)
    kafka.produce(orders, "tea")
    with kafka.transaction() as transaction:
        transaction.produce(orders, "cake")
    (seeded,) = kafka.seed({"topics": {f"{orders}-seeded": {"records": ["soup"]}}})
    now_ms = round(kafka.cluster.clock.now.timestamp() * 1000)
    kafka.cluster.clock.advance(1)
    assert [record.timestamp for record in (*kafka.consume(orders), *kafka.consume(seeded))] == [now_ms] * 3


@pytest.mark.slow
@pytest.mark.usefixtures("kafka_broker")  # skips the test on an external cluster
@pytest.mark.parametrize("advance_s", [3600, pytest.param(43, marks=pytest.mark.full)])
def test_live_member_with_a_long_heartbeat_interval_keeps_its_session(
    kafka: Kafka, kafka_topic: str, kafka_group: str, advance_s: int
) -> None:
    settings = {"group.id": kafka_group, "client.id": "slow", "heartbeat.interval.ms": 10_000}
    consumer = Consumer({"bootstrap.servers": kafka.bootstrap_servers, **settings})
    consumer.subscribe([kafka_topic])
    with repeated(lambda: consumer.poll(0.1)):
        kafka.wait_for_assignment(kafka_group)
        members = kafka.members(kafka_group)
        kafka.wait_until(lambda: kafka.cluster.requests(client_id="slow", api="heartbeat"), timeout=60)
        kafka.cluster.clear_requests()
        kafka.cluster.clock.advance(advance_s)
        kafka.wait_until(lambda: kafka.cluster.requests(client_id="slow", api="heartbeat"), timeout=60)
        assert kafka.members(kafka_group) == members
    consumer.close()
