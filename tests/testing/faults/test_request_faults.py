"""Tests injected request faults with third-party clients, and the broker's request log."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from kafka import KafkaConsumer, KafkaProducer
from kafka.errors import KafkaError

from blumfeld.control.client import ControlRefused
from blumfeld.testing import Cluster, RequestFailed
from blumfeld.testing.kafka import Kafka
from tests.helpers.waiting import wait_until
from tests.testing import by_http

ORDERS = [b"two coffees", b"a tea"]
LINGER_MS = 60_000
"""Long enough that only a flush sends the orders, so they share one batch even if the test is preempted."""


@pytest.fixture(autouse=True)
def _nothing_stays(kafka_broker: Cluster) -> Iterator[None]:
    assert kafka_broker.faults() == []
    yield
    assert kafka_broker.faults() == []


def produce_by_kafka_python(servers: str, topic: str) -> None:
    producer = KafkaProducer(bootstrap_servers=servers, client_id="waiter", retry_backoff_ms=10, linger_ms=LINGER_MS)
    try:
        futures = [producer.send(topic, value, partition=0) for value in ORDERS]
        producer.flush(20)
        for sent in futures:
            sent.get(20)
    finally:
        producer.close()


def produce_by_librdkafka(servers: str, topic: str) -> None:
    told: list[Any] = []
    config = {"bootstrap.servers": servers, "client.id": "waiter", "retry.backoff.ms": 10, "linger.ms": LINGER_MS}
    producer = Producer(config)
    for value in ORDERS:
        producer.produce(topic, value, partition=0, on_delivery=lambda error, _: told.append(error))
    assert producer.flush(20) == 0
    assert told == [None, None]


@pytest.mark.parametrize(
    ("produce", "fault"), [(produce_by_kafka_python, Cluster.fault), (produce_by_librdkafka, by_http.fault)]
)
def test_not_leader_twice_then_success(kafka_broker: Cluster, kafka: Kafka, produce: Any, fault: Any) -> None:
    kafka_broker.requests()
    orders = kafka.topic(partitions=2)
    with fault(kafka_broker, "produce", error="NOT_LEADER_OR_FOLLOWER", topic=orders, partition=0, times=2):
        produce(kafka.bootstrap_servers, orders)
        assert [each["done"] for each in kafka_broker.faults()] == [2]
    assert [record.value for record in kafka.consume(orders)] == ORDERS
    errors = [request.errors for request in kafka_broker.requests(api="Produce", topic=orders, client_id="waiter")]
    assert errors == [["NOT_LEADER_OR_FOLLOWER"], ["NOT_LEADER_OR_FOLLOWER"], []]


def test_librdkafka_with_one_request_in_flight_writes_once_despite_leader_moves(
    kafka_broker: Cluster, kafka: Kafka
) -> None:
    """With several requests in flight, partition 1 gets a sequence error and librdkafka duplicates partition 0."""
    orders = kafka.topic(partitions=2)
    moved = {"api": "produce", "error": "NOT_LEADER_OR_FOLLOWER", "topic": orders}
    config = {"enable.idempotence": True, "max.in.flight": 1, "batch.num.messages": 1, "retry.backoff.ms": 10}
    producer = Producer({"bootstrap.servers": kafka.bootstrap_servers, **config})
    for partition in range(2):
        producer.produce(orders, b"two coffees", partition=partition)
    assert producer.flush(20) == 0
    with (
        kafka_broker.fault(**moved, partition=0, applied=True, times=1),
        kafka_broker.fault(**moved, partition=0) as not_yet,
        kafka_broker.fault(**moved, partition=1, delay=0.1, times=1),
    ):
        producer.produce(orders, b"a tea", partition=0)
        kafka.wait_until(lambda: not_yet.times > 0)
        for value in b"a tea", b"a cake":
            producer.produce(orders, value, partition=1)
        kafka.wait_until(lambda: len(kafka.consume(orders, partition=1)) == 3)
    assert producer.flush(20) == 0
    found = [[record.value for record in kafka.consume(orders, partition=partition)] for partition in range(2)]
    assert found == [[b"two coffees", b"a tea"], [b"two coffees", b"a tea", b"a cake"]]


@pytest.mark.parametrize(("is_idempotent", "times"), [(True, 1), (False, 2)])
def test_error_after_an_applied_write_duplicates_only_without_idempotence(
    kafka_broker: Cluster, kafka: Kafka, is_idempotent: bool, times: int
) -> None:
    orders = kafka.topic()
    config = {"bootstrap.servers": kafka.bootstrap_servers, "enable.idempotence": is_idempotent, "retry.backoff.ms": 10}
    with kafka_broker.fault("produce", error="REQUEST_TIMED_OUT", applied=True, topic=orders, times=1):
        producer = Producer(config)
        producer.produce(orders, "two coffees")
        assert producer.flush(20) == 0
    kafka.assert_produced(orders, "two coffees", times=times)


@pytest.mark.parametrize(
    ("lost", "fault"),
    [
        ({"drop": "reply"}, by_http.fault),
        ({"close": "reply"}, Cluster.fault),
        ({"close": "request"}, Cluster.fault),
    ],
    ids=["reply dropped, by HTTP", "closed before the reply", "closed before the request"],
)
def test_transaction_commits_once_if_end_txn_or_its_response_is_lost(
    kafka_broker: Cluster, kafka: Kafka, lost: dict[str, Any], fault: Any
) -> None:
    orders = kafka.topic()
    config = {"bootstrap.servers": kafka.bootstrap_servers, "transactional.id": orders, "socket.timeout.ms": 1000}
    producer = Producer(config)
    producer.init_transactions(20)
    with fault(kafka_broker, "EndTxn", times=1, **lost):
        for value in ORDERS:
            producer.begin_transaction()
            producer.produce(orders, value)
            producer.commit_transaction(20)
        assert [each["done"] for each in kafka_broker.faults()] == [1]
    assert [record.value for record in kafka.consume(orders, read_committed=True)] == ORDERS


def test_record_after_an_aborted_write_is_not_treated_as_a_duplicate(kafka_broker: Cluster, kafka: Kafka) -> None:
    """The librdkafka producer does not know that the record was written, so it reuses the sequence number."""
    orders = kafka.topic()
    slow = {"retry.backoff.ms": 1_000, "linger.ms": 0}
    producer = Producer({"bootstrap.servers": kafka.bootstrap_servers, "transactional.id": orders, **slow})
    producer.init_transactions(20)
    with kafka_broker.fault("Produce", error="NOT_LEADER_OR_FOLLOWER", applied=True, topic=orders, times=1) as fault:
        producer.begin_transaction()
        producer.produce(orders, b"given up")
        kafka.wait_until(lambda: fault.times == 1)
        producer.abort_transaction(20)
    for order in ORDERS:
        is_committed = False
        while not is_committed:
            producer.begin_transaction()
            producer.produce(orders, order)
            try:
                producer.commit_transaction(20)
                is_committed = True
            except KafkaException:
                producer.abort_transaction(20)  # the broker rejected the reused sequence number
    assert [record.value for record in kafka.consume(orders, read_committed=True)] == ORDERS


def test_client_with_dropped_requests_times_out_while_others_are_served(kafka_broker: Cluster, kafka: Kafka) -> None:
    orders = kafka.topic()
    lost = Producer({"bootstrap.servers": kafka.bootstrap_servers, "client.id": "lost"})
    assert orders in lost.list_topics(timeout=20).topics
    with kafka_broker.fault(client_id="lost", drop="request"):
        with pytest.raises(KafkaException, match=r"_TRANSPORT|_TIMED_OUT"):
            lost.list_topics(timeout=0.5)
        with pytest.raises(KafkaError):
            KafkaProducer(
                bootstrap_servers=kafka.bootstrap_servers,
                client_id="lost",
                bootstrap_timeout_ms=400,
            ).send(orders, b"never")
        produce_by_librdkafka(kafka.bootstrap_servers, orders)
    assert orders in lost.list_topics(timeout=20).topics  # the network has healed
    lost.close()


def test_fetch_error_on_one_partition_does_not_block_others(kafka_broker: Cluster, kafka: Kafka) -> None:
    orders = kafka.topic(partitions=2)
    consumer = Consumer(
        {"bootstrap.servers": kafka.bootstrap_servers, "group.id": orders, "auto.offset.reset": "earliest"}
    )
    consumer.subscribe([orders])
    seen: list[bytes | None] = []

    def consume(count: int) -> None:
        def has_enough() -> bool:
            record = consumer.poll(0.1)
            if record is not None and not record.error():
                seen.append(record.value())
            return len(seen) >= count

        wait_until(has_enough, f"{count} records are consumed", details=lambda: seen)

    kafka.produce(orders, "first", partition=1)
    consume(1)
    fault = kafka_broker.fault("fetch", error="KAFKA_STORAGE_ERROR", topic=orders, partition=0)
    kafka.produce(orders, "held", partition=0)
    kafka.produce(orders, "second", partition=1)
    consume(2)
    kafka.wait_until(lambda: fault.times > 1, "the fetch was rejected")
    assert seen == [b"first", b"second"]
    fault.undo()
    consume(3)
    consumer.close()
    assert seen == [b"first", b"second", b"held"]


def test_metadata_error_and_produce_delay_each_fire_once(kafka_broker: Cluster, kafka: Kafka) -> None:
    orders = kafka.topic()
    kafka_broker.requests()
    with (
        kafka_broker.fault("metadata", error="LEADER_NOT_AVAILABLE", topic=orders, times=1) as leaderless,
        kafka_broker.fault("produce", delay=0.2, nth=1) as slow,
    ):
        produce_by_kafka_python(kafka.bootstrap_servers, orders)
        produce_by_kafka_python(kafka.bootstrap_servers, orders)
        assert [fault.times for fault in (leaderless, slow)] == [1, 1]
    took = [request.took_ms for request in kafka_broker.requests(api="produce", topic=orders)]
    assert took[0] is not None
    assert round(took[0]) >= 200


def test_throttle_reaches_the_client_and_seeded_faults_are_repeatable(kafka_broker: Cluster, kafka: Kafka) -> None:
    orders = kafka.topic()
    told: list[Any] = []
    producer = Producer({"bootstrap.servers": kafka.bootstrap_servers, "linger.ms": 0, "throttle_cb": told.append})
    with kafka_broker.fault("produce", throttle=0.1, times=1):
        producer.produce(orders, "two coffees")
        kafka.wait_until(lambda: producer.poll(0.05) and told, "the client was throttled")
    assert told[0].throttle_time == pytest.approx(0.1)

    def late() -> int:
        with kafka_broker.fault("produce", delay=0.001, probability=0.5, seed=7) as fault:
            for _ in range(30):
                producer.produce(orders, "a tea")
                assert producer.flush(20) == 0
        return fault.times

    assert 0 < late() == late() < 30


def test_kafka_python_consumer_survives_coordinator_and_leader_errors(kafka_broker: Cluster, kafka: Kafka) -> None:
    orders = kafka.topic()
    kafka.produce(orders, *ORDERS)
    with (
        kafka_broker.fault("FindCoordinator", error="COORDINATOR_NOT_AVAILABLE", times=1),
        kafka_broker.fault("JoinGroup", error="COORDINATOR_LOAD_IN_PROGRESS", times=1),
        kafka_broker.fault("OffsetFetch", error="NOT_COORDINATOR", times=1),
        kafka_broker.fault("ListOffsets", error="NOT_LEADER_OR_FOLLOWER", times=1, topic=orders),
        kafka_broker.fault("Fetch", error="NotLeaderOrFollowerException", times=1, topic=orders),
        kafka_broker.fault("OffsetCommit", error="REBALANCE_IN_PROGRESS", times=1, topic=orders),
    ):
        consumer = KafkaConsumer(
            orders, bootstrap_servers=kafka.bootstrap_servers, group_id=orders, auto_offset_reset="earliest"
        )
        assert [next(consumer).value for _ in ORDERS] == ORDERS
        with pytest.raises(KafkaError):
            consumer.commit()
        consumer.close(autocommit=False)
        assert [fault["done"] for fault in kafka_broker.faults()] == [1] * 6


def test_fault_endpoints_return_the_fault_as_json(kafka_broker: Cluster) -> None:
    added = by_http.post(kafka_broker, "faults/add", api="produce", error="NOT_LEADER_OR_FOLLOWER", times=2)
    assert added == {"id": added["id"], "api": "PRODUCE", "error": "NOT_LEADER_OR_FOLLOWER", "times": 2, "done": 0}
    assert by_http.post(kafka_broker, "faults") == [added]
    assert by_http.post(kafka_broker, "faults/remove", id=added["id"]) == [added]


@pytest.mark.parametrize(
    ("asked", "words"),
    [
        ({"api": "produse", "error": 6}, "error must be of type string"),
        ({"api": "produse", "error": "6"}, "unknown API 'produse': did you mean PRODUCE"),
        ({"error": "NOT_LEADER"}, "did you mean NOT_LEADER_OR_FOLLOWER"),
        ({"api": "produce"}, "a fault needs an effect"),
        ({"error": "6", "drop": "reply"}, "error and drop cannot be combined"),
        ({"delay": 1, "applied": True}, "`applied` argument requires `error`"),
        ({"drop": "answer"}, "drop must be request"),
        ({"delay": -1}, "delay must be between"),
        ({"delay": 1, "partition": 1}, "`partition` argument requires `topic`"),
        ({"delay": 1, "nth": 2, "times": 2}, "cannot be combined with `after` or `times`"),
        ({"delay": 1, "times": 0}, "at least 1"),
        ({"delay": 1, "probability": 2}, "between 0 and 1"),
        ({"delay": 1, "tpoic": "orders"}, "unknown argument 'tpoic'; expected topic"),
    ],
    ids=str,
)
def test_invalid_fault_is_rejected_with_a_hint(kafka_broker: Cluster, asked: dict[str, Any], words: str) -> None:
    with pytest.raises((ControlRefused, ValueError), match=words):
        kafka_broker.fault(**asked)


def test_group_filter_spares_other_groups(kafka: Kafka, kafka_topic: str, kafka_group: str) -> None:
    def commit(group: str) -> None:
        consumer = Consumer({"bootstrap.servers": kafka.bootstrap_servers, "group.id": group})
        try:
            consumer.commit(offsets=[TopicPartition(kafka_topic, 0, 0)], asynchronous=False)
        finally:
            consumer.close()

    with kafka.cluster.fault("offset_commit", error="GROUP_AUTHORIZATION_FAILED", group=kafka_group) as fault:
        commit(f"{kafka_group}-other")
        assert fault.times == 0
        with pytest.raises(KafkaException, match="GROUP_AUTHORIZATION_FAILED"):
            commit(kafka_group)


@pytest.mark.parametrize("compression", ["producer", "gzip"])
def test_an_injected_size_error_is_raised_if_the_batch_fits(kafka: Kafka, compression: str) -> None:
    topic = kafka.topic(config={"compression.type": compression})
    fault = kafka.cluster.fault("produce", error="MESSAGE_TOO_LARGE", times=1, client_id="blumfeld-testing")
    with fault, pytest.raises(RequestFailed, match="MESSAGE_TOO_LARGE"):
        kafka.produce(topic, *ORDERS)
    assert kafka.consume(topic) == []
