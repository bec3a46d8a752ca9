"""Injected faults in replicated and secured clusters affect clients but not inter-broker traffic."""

from __future__ import annotations

from typing import Any

import pytest
from confluent_kafka import Consumer, Producer

from blumfeld.testing import Cluster
from blumfeld.testing.faults.request_faults import take_unfired

ACLS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": True,
}


def produce(config: dict[str, Any], topic: str, *values: str) -> None:
    observed: list[Any] = []
    producer = Producer({**config, "retry.backoff.ms": 10})
    for value in values:
        producer.produce(topic, value, on_delivery=lambda error, _: observed.append(error))
        assert producer.flush(30) == 0
    assert observed == [None] * len(values)


def consume(config: dict[str, Any], topic: str, count: int) -> list[bytes | None]:
    consumer = Consumer({**config, "group.id": topic, "auto.offset.reset": "earliest", "fetch.error.backoff.ms": 10})
    consumer.subscribe([topic])
    records = consumer.consume(count, 30)
    consumer.close()
    return [record.value() for record in records]


def test_faults_do_not_affect_replication(cluster: Cluster) -> None:
    orders = cluster.kafka.topic("faulted")
    leader = cluster.kafka.leaders(orders)[0]
    config = {"bootstrap.servers": cluster.bootstrap_servers, "client.id": "waiter"}
    cluster.requests()
    with cluster.fault("fetch", error="KAFKA_STORAGE_ERROR") as unread:  # acks=all waits for followers' fetches
        with cluster.fault("produce", error="NOT_ENOUGH_REPLICAS", broker=leader, nth=2) as rejected:
            produce(config, orders, "two coffees", "a tea")
        assert (rejected.times, unread.times) == (1, 0)
        assert {fault["broker"] for fault in cluster.faults()} == {1, 2, 3}
        assert cluster.kafka.isr(orders) == [1, 2, 3]
    assert take_unfired() == [unread]
    produced = cluster.requests(api="produce", client_id="waiter")
    assert [(request.broker, request.errors) for request in produced] == [
        (leader, []),
        (leader, ["NOT_ENOUGH_REPLICAS"]),
        (leader, []),
    ]


def test_restart_clears_a_brokers_faults_and_request_log(cluster: Cluster) -> None:
    orders = cluster.kafka.topic("restarted")
    cluster.requests()
    with cluster.fault("produce", delay=0.01) as slow:
        cluster.brokers[3].kill()
        assert {fault["broker"] for fault in cluster.faults()} == {1, 2}
        cluster.start()
        assert {fault["broker"] for fault in cluster.faults()} == {1, 2}
        produce({"bootstrap.servers": cluster.bootstrap_servers}, orders, "a cake")
    assert slow.times <= 1
    assert cluster.faults() == []
    assert len(cluster.requests(api="produce", topic=orders)) == 1


@pytest.mark.kafka(sasl="SCRAM-SHA-512", user="alice:secret", config=ACLS)
def test_faults_work_with_sasl_and_acls(request: pytest.FixtureRequest) -> None:
    cluster: Cluster = request.getfixturevalue("_kafka_of_mark")
    config = cluster.clients.confluent
    orders = cluster.kafka.topic("guarded", partitions=2)
    with (
        cluster.fault("produce", error="NOT_LEADER_OR_FOLLOWER", times=1) as unproduced,
        cluster.fault("fetch", error="NOT_LEADER_OR_FOLLOWER", topic=orders, times=2) as unfetched,
        cluster.fault("metadata", error="LEADER_NOT_AVAILABLE", topic=orders, times=1) as leaderless,
        cluster.fault("JoinGroup", error="NOT_COORDINATOR", times=1) as unjoined,
    ):
        produce(config, orders, "two coffees")
        assert consume(config, orders, 1) == [b"two coffees"]
        assert [fault.times for fault in (unproduced, unfetched, leaderless, unjoined)] == [1, 2, 1, 1]
