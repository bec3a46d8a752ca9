"""Consumers fetch from the follower in their rack (KIP-392) and fall back when it fails."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator

import pytest
from confluent_kafka import Consumer

from blumfeld.testing import Cluster
from blumfeld.testing.cluster import BrokerHandle
from tests.cluster_e2e.conftest import TIMEOUT_S
from tests.cluster_e2e.helpers import leader, put_leader_on, wait_for_isr
from tests.helpers.waiting import wait_until

CONFIG = {
    "replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector",
    "min.insync.replicas": "2",
}


class RackAwareCluster(Cluster):
    """A cluster in which broker N is in rack rN."""

    def _handle(self, node_id: int) -> BrokerHandle:
        handle = super()._handle(node_id)
        usual = handle._environment
        assert usual is not None
        handle._environment = lambda: {**usual(), "KAFKA_BROKER_RACK": f"r{node_id}"}
        return handle


@pytest.fixture(scope="module")
def _cluster() -> Iterator[Cluster]:
    with RackAwareCluster(brokers=3, config=CONFIG, timeout_s=TIMEOUT_S, requests=True) as cluster:
        yield cluster


def consumer(cluster: Cluster, topic: str, name: str, rack: str) -> Consumer:
    reader = Consumer(
        {
            "bootstrap.servers": cluster.bootstrap_servers,
            "client.id": name,
            "client.rack": rack,
            "group.id": name,
            "auto.offset.reset": "earliest",
            "isolation.level": "read_committed",
            "topic.metadata.refresh.interval.ms": 2_000,
            "log_level": 0,
        }
    )
    reader.subscribe([topic])
    return reader


def read(reader: Consumer, count: int) -> list[str]:
    found: list[str] = []
    ends = time.monotonic() + TIMEOUT_S
    while len(found) < count and time.monotonic() < ends:
        message = reader.poll(0.2)
        if message is not None and message.error() is None:
            found.append(message.value().decode())
    return found


def last_read_from(cluster: Cluster, name: str) -> int:
    """Return the broker that received the client's latest fetch."""
    return cluster.requests(client_id=name, api="fetch")[-1].broker


def fetching_from(cluster: Cluster, name: str, broker: int) -> Callable[[], bool]:
    return lambda: last_read_from(cluster, name) == broker


@pytest.mark.slow
def test_consumer_fetches_from_its_rack_and_survives_that_brokers_death(cluster: Cluster) -> None:
    topic = put_leader_on(cluster, 1)
    wait_for_isr(cluster, topic)
    values = [str(number) for number in range(40)]
    reader = consumer(cluster, topic, "near", "r3")
    try:
        cluster.kafka.produce(topic, *values[:10])
        assert read(reader, 10) == values[:10]
        wait_until(fetching_from(cluster, "near", 3), "the consumer fetches from the broker in its rack")
        cluster.kafka.produce(topic, *values[10:20])
        assert read(reader, 10) == values[10:20]
        assert last_read_from(cluster, "near") == 3
        cluster.brokers[3].kill()
        cluster.kafka.produce(topic, *values[20:30])
        assert read(reader, 10) == values[20:30], "the consumer must fall back to another broker"
        cluster.brokers[3].restart()
        wait_for_isr(cluster, topic)
        with cluster.move_leader(topic, to=2):
            wait_until(lambda: leader(cluster, topic) == 2, "the leader has moved")
            cluster.kafka.produce(topic, *values[30:])
            assert read(reader, 10) == values[30:]
            wait_until(fetching_from(cluster, "near", 3), "the consumer fetches from its rack again")
    finally:
        reader.close()


@pytest.mark.java
def test_java_consumer_fetches_from_its_rack(cluster: Cluster) -> None:
    from tests.interop.java_tools import JavaTools

    topic = put_leader_on(cluster, 2)
    wait_for_isr(cluster, topic)
    cluster.kafka.produce(topic, *map(str, range(100)))
    tools = JavaTools()
    try:
        read = tools.run(
            "org.apache.kafka.tools.consumer.ConsoleConsumer",
            "--bootstrap-server", cluster.bootstrap_servers, "--topic", topic, "--from-beginning",
            "--max-messages", "100", "--timeout-ms", "60000",
            "--command-property", "client.rack=r1", "--command-property", "client.id=java",
        )  # fmt: skip
    finally:
        tools.close()
    assert read.split() == list(map(str, range(100)))
    assert last_read_from(cluster, "java") == 1


def test_consumer_without_a_rack_fetches_from_the_leader(cluster: Cluster) -> None:
    from kafka import KafkaConsumer

    topic = put_leader_on(cluster, 2)
    wait_for_isr(cluster, topic)
    cluster.kafka.produce(topic, "a", "b")
    reader = KafkaConsumer(
        topic, bootstrap_servers=cluster.bootstrap_servers, client_id="far", auto_offset_reset="earliest"
    )
    try:
        assert [next(reader).value for _ in range(2)] == [b"a", b"b"]
    finally:
        reader.close()
    assert {request.broker for request in cluster.requests(client_id="far", api="fetch")} == {2}
