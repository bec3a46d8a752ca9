"""Tests the consumer group protocol (KIP-848) with coordinator failover and transactions."""

from __future__ import annotations

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from blumfeld.testing import Cluster
from blumfeld.testing.kafka import unique_name
from tests.helpers.waiting import wait_until
from tests.interop.assignments import PARTITIONS, owned_once
from tests.interop.clients.confluent import ConfluentConsumerProtocol
from tests.interop.clients.interface import TIMEOUT_S, ProducerRecord
from tests.interop.coordinators import coordinator_of


@pytest.mark.slow
def test_members_keep_consuming_after_coordinator_is_killed() -> None:
    with Cluster(3, timeout_s=TIMEOUT_S) as cluster:
        topic, group = cluster.kafka.topic(partitions=PARTITIONS), unique_name("group")
        client = ConfluentConsumerProtocol(cluster.bootstrap_servers)
        members = [client.join(group, topic) for _ in range(2)]
        wait_until(
            lambda: owned_once(members, topic) and all(m.assignment() for m in members), "both members have partitions"
        )
        client.produce(topic, [ProducerRecord(b"%d" % n, partition=n % PARTITIONS) for n in range(30)])
        wait_until(lambda: sum(len(m.received()) for m in members) == 30, "30 records are consumed")
        for member in members:
            member.commit(wait=True)
        had = [member.assignment() for member in members]
        cluster.brokers[coordinator_of(cluster.kafka, group, 0)].kill()
        client.produce(topic, [ProducerRecord(b"%d" % n, partition=n % PARTITIONS) for n in range(30, 60)])
        wait_until(lambda: sum(len(m.received()) for m in members) == 60, "60 records are consumed")
        members.append(client.join(group, topic))
        wait_until(
            lambda: owned_once(members, topic) and all(m.assignment() for m in members),
            "each of three members has one partition",
        )
        assert {int(r.value or b"-1") for m in members for r in m.received()} == set(range(60))
        assert all(had), "a member had no partitions before the failover"
        for member in members:
            member.close()


def test_transactional_offsets_are_visible_only_after_commit(durable_broker: Cluster) -> None:
    topic, group = durable_broker.kafka.topic(), unique_name("group")
    servers = {"bootstrap.servers": durable_broker.bootstrap_servers}
    durable_broker.kafka.produce(topic, "a", "b", "c")
    how = {"group.protocol": "consumer", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer({**servers, "group.id": group, **how})
    consumer.subscribe([topic])
    read = 0
    while read < 3:
        message = consumer.poll(0.1)
        read += message is not None and message.error() is None
    producer = Producer({**servers, "transactional.id": unique_name("id")})
    producer.init_transactions(TIMEOUT_S)
    position = [TopicPartition(topic, 0, 3)]
    producer.begin_transaction()
    producer.send_offsets_to_transaction(position, consumer.consumer_group_metadata(), TIMEOUT_S)
    producer.abort_transaction(TIMEOUT_S)
    assert durable_broker.kafka.committed(group) == {}
    producer.begin_transaction()
    producer.send_offsets_to_transaction(position, consumer.consumer_group_metadata(), TIMEOUT_S)
    producer.commit_transaction(TIMEOUT_S)
    assert durable_broker.kafka.committed(group) == {(topic, 0): 3}
    consumer.close()
