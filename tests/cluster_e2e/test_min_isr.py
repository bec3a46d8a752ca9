"""Producing with min.insync.replicas while one or two of three brokers are down."""

from __future__ import annotations

import time

import pytest
from confluent_kafka.admin import AdminClient, NewTopic

from blumfeld.client.errors import RequestFailed
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_topic_partitions import DescribeTopicPartitionsRequest
from blumfeld.testing import Cluster, Kafka
from tests.cluster_e2e.helpers import active_controller, leader, put_leader_on, wait_for_isr
from tests.helpers.raw import Raw
from tests.helpers.waiting import wait_until


def test_acks_all_succeeds_with_one_broker_down(cluster: Cluster) -> None:
    topic = put_leader_on(cluster, 1)
    cluster.brokers[3].kill()
    cluster.kafka.produce(topic, b"two in sync")
    wait_for_isr(cluster, topic, [1, 2])
    cluster.brokers[3].restart()
    wait_for_isr(cluster, topic)


@pytest.mark.slow
def test_acks_all_is_rejected_below_the_topics_min_isr(cluster: Cluster) -> None:
    topic = put_leader_on(cluster, 1, config={"min.insync.replicas": "3"})
    cluster.kafka.produce(topic, b"three in sync")
    cluster.brokers[3].kill()
    wait_for_isr(cluster, topic, [1, 2], at=1)  # before that, the error would be NOT_ENOUGH_REPLICAS_AFTER_APPEND
    with Kafka(cluster.bootstrap_servers, timeout_s=3.0) as kafka:
        with pytest.raises(RequestFailed) as rejected:
            kafka.produce(topic, b"never")
        assert rejected.value.code == ErrorCode.NOT_ENOUGH_REPLICAS
    cluster.kafka.produce(topic, b"one is enough", acks=1)
    # Below min.insync.replicas the high watermark does not advance, so consumers cannot read the acks=1 record.
    assert [r.value for r in cluster.kafka.consume(topic)] == [b"three in sync"]
    cluster.brokers[3].restart()
    wait_for_isr(cluster, topic)
    wait_until(lambda: len(cluster.kafka.consume(topic)) == 2, "the acks=1 record is committed")
    assert [r.value for r in cluster.kafka.consume(topic)] == [b"three in sync", b"one is enough"]


@pytest.mark.slow
def test_two_brokers_down_acknowledges_nothing_and_loses_nothing(cluster: Cluster) -> None:
    topic = put_leader_on(cluster, 1)
    cluster.kafka.produce(topic, b"before")
    cluster.brokers[2].kill()
    wait_for_isr(cluster, topic, [1, 3])
    cluster.brokers[3].kill()
    with Kafka(cluster.bootstrap_servers, timeout_s=1.0) as kafka:
        started = time.monotonic()
        with pytest.raises(Exception):  # noqa: B017  the error depends on timing
            kafka.produce(topic, b"not acknowledged")
        assert time.monotonic() - started < 30
    cluster.brokers[3].restart()
    cluster.kafka.produce(topic, b"after")
    cluster.brokers[2].restart()
    wait_for_isr(cluster, topic)
    values = [record.value for record in cluster.kafka.consume(topic)]
    assert values[0] == b"before"
    assert values[-1] == b"after"
    assert active_controller(cluster) in cluster.brokers


def test_eligible_leader_replica_leads_after_the_last_isr_member_dies(cluster: Cluster) -> None:
    """See KIP-966."""
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap_servers})
    admin.create_topics([NewTopic("of-two", 1, replica_assignment=[[1, 2]])])["of-two"].result(60)
    wait_for_isr(cluster, "of-two", [1, 2])
    cluster.kafka.produce("of-two", b"on both")
    cluster.brokers[2].stop()
    wait_for_isr(cluster, "of-two", [1], at=1)
    with Raw(f"{cluster.brokers[1].host}:{cluster.brokers[1].port}") as raw:
        requested = DescribeTopicPartitionsRequest.Topic(name="of-two")
        described = raw.ask(DescribeTopicPartitionsRequest(topics=[requested], cursor=None), 0)
    assert described.topics[0].partitions[0].eligible_leader_replicas == [2]
    cluster.brokers[1].kill()
    cluster.brokers[2].restart()
    wait_until(lambda: leader(cluster, "of-two") == 2, "the eligible leader replica leads")
    cluster.brokers[1].restart()
    wait_for_isr(cluster, "of-two", [1, 2])
    assert [record.value for record in cluster.kafka.consume("of-two")] == [b"on both"]
