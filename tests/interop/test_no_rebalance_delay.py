"""Tests the Python clients on a broker without an initial rebalance delay."""

from contextlib import closing

import pytest
from kafka import KafkaConsumer

from blumfeld.testing import Cluster
from blumfeld.testing.kafka import unique_name
from tests.helpers.waiting import wait_until
from tests.interop.clients.all import GROUP_CLIENTS


@pytest.fixture(scope="module")
def broker():
    with Cluster(config={"group.initial.rebalance.delay.ms": 0}) as cluster:
        yield cluster.kafka


@pytest.mark.parametrize("kind", GROUP_CLIENTS, ids=lambda kind: kind.name)
def test_a_new_group_receives_a_record(broker, kind):
    topic = broker.topic()
    broker.produce(topic, "two coffees")
    with closing(kind(broker.bootstrap_servers).join(unique_name("group"), topic)) as member:
        wait_until(member.received, "the record arrives")
        assert [record.value for record in member.received()] == [b"two coffees"]


def test_kafka_python_gets_its_partitions_in_the_first_generation(broker):
    topic = broker.topic()
    settings = {"bootstrap_servers": broker.bootstrap_servers, "group_id": unique_name("group")}
    with closing(KafkaConsumer(topic, **settings)) as consumer:
        consumer._coordinator.ensure_active_group()  # Unlike poll, this joins exactly once.
        assert consumer.assignment() == {(topic, 0)}
