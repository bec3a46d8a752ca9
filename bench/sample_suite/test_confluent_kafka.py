"""Thirty small tests with confluent-kafka's default settings."""

import time
from contextlib import closing
from operator import itemgetter
from uuid import uuid4

import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic


@pytest.fixture(scope="module")
def admin(servers):
    return AdminClient({"bootstrap.servers": servers})


@pytest.fixture
def topic(admin, partitions):
    name = f"orders-{uuid4()}"
    admin.create_topics([NewTopic(name, partitions, 1)])[name].result()
    return name


def send(servers, topic, orders, headers=None):
    producer = Producer({"bootstrap.servers": servers})
    for key, value in orders:
        producer.produce(topic, value, key, headers=headers)
    assert producer.flush(30) == 0


def subscribe(servers, topic):
    consumer = Consumer({"bootstrap.servers": servers, "group.id": str(uuid4()), "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    return closing(consumer)


def receive(consumer, count):
    messages, deadline = [], time.monotonic() + 30
    while len(messages) < count:
        assert time.monotonic() < deadline
        if (message := consumer.poll(1)) is not None:
            assert not message.error()
            messages.append(message)
    return messages


def test_each_key_keeps_its_order(servers, topic, orders):
    send(servers, topic, orders)
    with subscribe(servers, topic) as consumer:
        received = [(message.key(), message.value()) for message in receive(consumer, len(orders))]
    assert sorted(received, key=itemgetter(0)) == sorted(orders, key=itemgetter(0))


def test_headers_arrive(servers, topic, orders):
    headers = [("trace-id", uuid4().bytes)]
    send(servers, topic, orders, headers)
    with subscribe(servers, topic) as consumer:
        assert all(message.headers() == headers for message in receive(consumer, len(orders)))


def test_offsets_are_committed(servers, topic, orders):
    send(servers, topic, orders)
    with subscribe(servers, topic) as consumer:
        receive(consumer, len(orders))
        consumer.commit(asynchronous=False)
        assert sum(max(0, partition.offset) for partition in consumer.committed(consumer.assignment())) == len(orders)
