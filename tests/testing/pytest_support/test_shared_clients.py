"""Tests that clients and schema IDs which outlive a test keep working in both isolation modes."""

import pytest

from tests.testing.pytest_runs import run

CLIENTS = """
    import asyncio
    import threading
    from contextlib import contextmanager

    import aiokafka
    import confluent_kafka
    import kafka as kafka_python

    @contextmanager
    def librdkafka(servers, group, topics, **settings):
        consumer = confluent_kafka.Consumer(
            {"bootstrap.servers": servers, "group.id": group, "auto.offset.reset": "earliest",
             "auto.commit.interval.ms": 100, **(settings or {"heartbeat.interval.ms": 500})}
        )
        consumer.subscribe(topics)
        yield lambda: [(m.topic(), m.offset(), m.value()) for m in consumer.consume(10, 0.05) if not m.error()]
        consumer.close()

    def cooperative(*arguments):
        settings = {"partition.assignment.strategy": "cooperative-sticky", "heartbeat.interval.ms": 500}
        settings["topic.metadata.refresh.interval.ms"] = 1000  # needed for topics that reappear at different times
        return librdkafka(*arguments, **settings)

    def consumer_protocol(*arguments):
        return librdkafka(*arguments, **{"group.protocol": "consumer"})

    def python_settings(servers, group):
        return {"bootstrap_servers": servers, "group_id": group, "auto_offset_reset": "earliest",
                "auto_commit_interval_ms": 100, "heartbeat_interval_ms": 500}

    def flatten(batches):
        return [(r.topic, r.offset, r.value) for batch in batches.values() for r in batch]

    @contextmanager
    def python(servers, group, topics):
        consumer = kafka_python.KafkaConsumer(*topics, **python_settings(servers, group))
        yield lambda: flatten(consumer.poll(50))
        consumer.close(autocommit=False)  # it would retry the commit for deleted topics

    @contextmanager
    def aio(servers, group, topics):
        async def start():
            consumer = aiokafka.AIOKafkaConsumer(*topics, **python_settings(servers, group))
            await consumer.start()
            return consumer

        with asyncio.Runner() as runner:  # the loop runs only during a poll, as in a suite of async tests
            consumer = runner.run(start())
            yield lambda: flatten(runner.run(consumer.getmany(timeout_ms=50)))
            runner.run(consumer.stop())

    @contextmanager
    def in_thread(client, *arguments):
        received, stopping = [], threading.Event()

        def serve():
            with client(*arguments) as poll:
                while not stopping.is_set():
                    received.extend(poll())

        thread = threading.Thread(target=serve)
        thread.start()
        yield lambda: [received.pop(0) for _ in range(len(received))]
        stopping.set()
        thread.join()
"""

CONSUMER_SUITE = """
    import time
    from contextlib import ExitStack

    import pytest
    from clients import aio, consumer_protocol, cooperative, in_thread, librdkafka, python

    CLIENTS = [librdkafka, cooperative, consumer_protocol, python, aio]
    GROUPS = [client.__name__ + suffix for client in CLIENTS for suffix in ("", "-thread")]
    TOPICS = {group: [f"{group}-mail", f"{group}-post"] for group in GROUPS}
    TOPICS |= {group: [f"{group}-mail"] for group in ("librdkafka", "librdkafka-thread")}
    # With two topics, this consumer has a known problem (docs/reference/testing-rules.md): a heartbeat between their
    # deletions revokes one of them, and the next poll then resumes the other at its old position.
    TOPICS["consumer_protocol"] = ["consumer_protocol-mail"]
    polls = {}

    @pytest.fixture(scope="module")
    def stack():
        with ExitStack() as stack:
            yield stack

    # Equal, larger and smaller counts put a stale position at, before and after the end of the new log.
    @pytest.mark.parametrize(("number", "count"), enumerate([2, 2, 5, 1]))
    def test_mail(kafka, stack, number, count):
        values = [f"{number}-{offset}".encode() for offset in range(count)]
        received = {group: [] for group in GROUPS}

        def poll():
            for group in GROUPS:
                received[group] += polls[group]()
            return received

        for index in (0, 1):
            for group in GROUPS:
                for topic in TOPICS[group][index : index + 1]:
                    kafka.produce(topic, *values)
            if polls:  # the consumers rejoin while their second topic is still missing
                kafka.wait_until(lambda: all(poll().values()), "every consumer has a record", timeout=20)
        if not polls:
            for client in CLIENTS:
                name, servers = client.__name__, kafka.bootstrap_servers
                polls[name] = stack.enter_context(client(servers, name, TOPICS[name]))
                name += "-thread"
                polls[name] = stack.enter_context(in_thread(client, servers, name, TOPICS[name]))

        expected = {g: [(topic, *entry) for topic in TOPICS[g] for entry in enumerate(values)] for g in GROUPS}

        def uncommitted():
            return [g for g in GROUPS if kafka.committed(g) != {(topic, 0): count for topic in TOPICS[g]}]

        deadline = time.monotonic() + 20
        while any(len(found) < len(expected[g]) for g, found in poll().items()) or uncommitted():
            if time.monotonic() > deadline:
                break
        assert {g: sorted(found) for g, found in received.items() if sorted(found) != expected[g]} == {}
        assert uncommitted() == []
"""

PRODUCER_SUITE = """
    import asyncio

    import aiokafka
    import confluent_kafka
    import pytest
    from kafka import KafkaProducer

    @pytest.fixture(scope="module")
    def send(kafka_bootstrap_servers):
        servers = kafka_bootstrap_servers
        first = confluent_kafka.Producer({"bootstrap.servers": servers, "enable.idempotence": True})
        second = KafkaProducer(bootstrap_servers=servers, enable_idempotence=True)

        async def start():
            producer = aiokafka.AIOKafkaProducer(bootstrap_servers=servers, enable_idempotence=True)
            await producer.start()
            return producer

        def send(value):
            first.produce("librdkafka", value)
            assert first.flush(20) == 0
            second.send("python", value).get(20)
            runner.run(third.send_and_wait("aio", value))

        with asyncio.Runner() as runner:
            third = runner.run(start())
            yield send
            runner.run(third.stop())
        second.close()

    @pytest.mark.parametrize("number", range(3))
    def test_send(kafka, send, number):
        values = [f"{number}-{offset}".encode() for offset in range(2)]
        for value in values:
            send(value)
        for topic in ("librdkafka", "python", "aio"):
            assert [(record.offset, record.value) for record in kafka.consume(topic)] == list(enumerate(values))
"""

SCHEMA_SUITE = """
    import pytest
    from confluent_kafka.schema_registry import SchemaRegistryClient
    from confluent_kafka.schema_registry.avro import AvroDeserializer
    from confluent_kafka.serialization import SerializationContext

    from blumfeld.testing import SchemaRegistry

    written, deleted = [], []

    def record(name, field, kind):
        return {"type": "record", "name": name, "fields": [{"name": field, "type": kind}]}

    @pytest.mark.parametrize(("kind", "amount"), [("string", "ten"), ("long", 10), ("boolean", True), ("double", 0.5)])
    def test_order(kafka, kafka_registry, kind, amount):
        assert kafka_registry.subjects() == []
        kafka_registry.register("price", record("Price", "amount", kind))
        references = [{"name": "Price", "subject": "price", "version": 1}]
        kafka_registry.register("orders-value", record("Order", "price", "Price"), references=references)
        order = {"price": {"amount": amount}}
        written.append((kafka_registry.encode("orders-value", order), order))
        kafka_registry.register("draft", record("Draft", "text", kind))
        deleted.append(kafka_registry.encode("draft", {"text": amount}))
        kafka_registry.delete_subject("draft")

        uncached = SchemaRegistry(kafka_registry.url)
        with SchemaRegistryClient(kafka_registry.confluent) as client:
            for data, expected in written:
                assert uncached.decode(data) == expected
                assert AvroDeserializer(client)(data, SerializationContext("orders", "value")) == expected
        for data in deleted:
            with pytest.raises(ValueError, match="does not start with a schema ID"):
                uncached.decode(data)
        kafka.produce("orders", written[0][0])
        kafka.assert_produced("orders", written[0][1])
        if kind == "long":
            kafka.cluster.restart()
"""

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("isolation", ["topics", pytest.param("reset", marks=pytest.mark.full)])
def test_shared_consumers_receive_exactly_the_records_of_each_test(tmp_path, isolation):
    output = run(tmp_path, "-x", "-o", f"kafka_isolation={isolation}", clients=CLIENTS, test_suite=CONSUMER_SUITE)
    assert "4 passed" in output


@pytest.mark.parametrize("isolation", ["topics", "reset"])
def test_shared_idempotent_producers_write_each_record_once(tmp_path, isolation):
    assert "3 passed" in run(tmp_path, "-o", f"kafka_isolation={isolation}", test_suite=PRODUCER_SUITE)


@pytest.mark.parametrize("isolation", ["topics", "reset"])
def test_schema_ids_of_earlier_tests_resolve_with_their_own_references(tmp_path, isolation):
    assert "4 passed" in run(tmp_path, "-o", f"kafka_isolation={isolation}", test_suite=SCHEMA_SUITE)
