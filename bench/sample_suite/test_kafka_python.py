"""Thirty small tests with kafka-python's default settings."""

import time
from contextlib import closing
from operator import itemgetter
from uuid import uuid4

import pytest
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer


@pytest.fixture(scope="module")
def admin(servers):
    with closing(KafkaAdminClient(bootstrap_servers=servers)) as admin:
        yield admin


@pytest.fixture
def topic(admin, partitions):
    name = f"orders-{uuid4()}"
    admin.create_topics({name: {"num_partitions": partitions, "replication_factor": 1}})
    return name


def send(servers, topic, orders, headers=None):
    with closing(KafkaProducer(bootstrap_servers=servers)) as producer:
        for sent in [producer.send(topic, value, key, headers) for key, value in orders]:
            sent.get(30)


def subscribe(servers, topic):
    return closing(KafkaConsumer(topic, bootstrap_servers=servers, group_id=str(uuid4()), auto_offset_reset="earliest"))


def receive(consumer, count):
    records, deadline = [], time.monotonic() + 30
    while len(records) < count:
        assert time.monotonic() < deadline
        for batch in consumer.poll(1000).values():
            records += batch
    return records


def test_each_key_keeps_its_order(servers, topic, orders):
    send(servers, topic, orders)
    with subscribe(servers, topic) as consumer:
        received = [(record.key, record.value) for record in receive(consumer, len(orders))]
    assert sorted(received, key=itemgetter(0)) == sorted(orders, key=itemgetter(0))


def test_headers_arrive(servers, topic, orders):
    headers = [("trace-id", uuid4().bytes)]
    send(servers, topic, orders, headers)
    with subscribe(servers, topic) as consumer:
        assert all(record.headers == headers for record in receive(consumer, len(orders)))


def test_offsets_are_committed(servers, topic, orders):
    send(servers, topic, orders)
    with subscribe(servers, topic) as consumer:
        receive(consumer, len(orders))
        consumer.commit()
        assert sum(consumer.committed(partition) for partition in consumer.assignment()) == len(orders)
