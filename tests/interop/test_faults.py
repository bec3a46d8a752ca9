"""Tests Java clients under injected faults: fetch sessions, both group protocols and transactions."""

from __future__ import annotations

import pytest

from blumfeld.testing import Cluster
from blumfeld.testing.kafka import Kafka
from tests.interop.java_members import JavaMembers, shared
from tests.interop.java_transactions import JavaTransactions

pytestmark = pytest.mark.java


def test_consumer_keeps_reading_other_partitions_when_one_fails(kafka_broker: Cluster, kafka: Kafka) -> None:
    orders = kafka.topic(partitions=2)
    members = JavaMembers(kafka.bootstrap_servers, orders)
    kafka_broker.requests()
    try:
        with (
            kafka_broker.fault("JoinGroup", error="COORDINATOR_LOAD_IN_PROGRESS", times=1) as loading,
            kafka_broker.fault("ConsumerGroupHeartbeat", error="COORDINATOR_NOT_AVAILABLE", times=1) as unavailable,
            kafka_broker.fault("OffsetFetch", error="UNSTABLE_OFFSET_COMMIT", topic=orders, times=1) as unstable,
        ):
            members.join("classic", "classic", orders)
            members.wait(shared(orders, 2), "the member has both partitions")
            kafka.produce(orders, "first", partition=1)
            kafka.wait_until(lambda: members.received == 1)
            assert (loading.times, unstable.times) == (1, 1)
            members.leave("classic")
            members.join("consumer", "consumer", orders)
            members.wait(shared(orders, 2), "the member has both partitions")
            assert unavailable.times == 1
        with kafka_broker.fault("fetch", error="UNKNOWN_TOPIC_OR_PARTITION", topic=orders, partition=0) as unread:
            kafka.produce(orders, "held", partition=0)
            kafka.produce(orders, "second", partition=1)
            kafka.wait_until(lambda: members.received == 2 and unread.times > 1)
        kafka.wait_until(lambda: members.received == 3)
        assert members.failures == []
    finally:
        members.close()
    fetches = kafka_broker.requests(api="fetch", client_id="consumer")
    assert {error for fetch in fetches for error in fetch.errors} == {"UNKNOWN_TOPIC_OR_PARTITION"}
    assert any(
        {topic: sorted(numbers) for topic, numbers in fetch.topics.items()} == {orders: [0, 1]} for fetch in fetches
    )


@pytest.mark.full
@pytest.mark.parametrize("lost", ["request", "reply"])
def test_transaction_commits_once_despite_lost_request_or_response(
    kafka_broker: Cluster, kafka: Kafka, lost: str
) -> None:
    orders = kafka.topic()
    java = JavaTransactions()
    faults = [kafka_broker.fault(api, close=lost, times=1) for api in ("InitProducerId", "Produce", "EndTxn")]
    try:
        producer = java.ask("open", kafka.bootstrap_servers, orders, 30_000)["answer"]
        for value in "two coffees", "a tea":
            java.ask("begin", producer)
            java.ask("send", producer, orders, 0, value)
            java.ask("commit", producer)
        java.ask("close", producer)
    finally:
        java.close()
    assert [fault.times for fault in faults] == [1, 1, 1]
    assert [record.value for record in kafka.consume(orders, read_committed=True)] == [b"two coffees", b"a tea"]
