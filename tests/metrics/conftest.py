"""A shared three-broker cluster with metrics ports and one group of each type."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, closing
from typing import Any

import pytest
from confluent_kafka import Consumer
from confluent_kafka import TopicPartition as Place
from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.structs import OffsetAndMetadata

from blumfeld.protocol.messages.metadata import MetadataRequest
from blumfeld.protocol.messages.offset_commit import OffsetCommitRequest
from blumfeld.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest
from blumfeld.testing import Cluster
from tests.coordinator.group.streams.members import subtopology, topology
from tests.helpers.raw import Raw
from tests.helpers.waiting import wait_until
from tests.interop.clients.shares import ConfluentMember, set_group_config

TOPIC = "orders"
PARTITIONS = 3
RECORDS = 30
READ = 12
"""The number of records that each non-share group has committed, spread evenly over the partitions."""


@pytest.fixture(scope="package")
def cluster() -> Iterator[Cluster]:
    """Yield a cluster with the one-member groups classic, consumer, share and streams, named after their types."""
    session = {
        f"group.streams.{which}session.timeout.ms": 600_000 for which in ("", "max.")
    }  # The streams member sends only one heartbeat.
    config = {"blumfeld.metrics.port": 0, "min.insync.replicas": 2, **session}
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster(brokers=3, config=config, timeout_s=60))
        cluster.kafka.topic(TOPIC, partitions=PARTITIONS)
        for address in cluster.bootstrap_servers.split(","):
            _wait_for_topic(address)
        with closing(KafkaProducer(bootstrap_servers=cluster.bootstrap_servers, acks="all")) as producer:
            for number in range(RECORDS):
                producer.send(TOPIC, b"record %d" % number, partition=number % PARTITIONS)
            producer.flush()
        for join in (_classic, _consumer, _share):
            stack.enter_context(closing(join(cluster)))
        _streams(cluster)
        yield cluster


def _wait_for_topic(address: str) -> None:
    """Wait until a broker has the topic's metadata, so that it rejects no Produce request."""
    request = MetadataRequest(topics=[MetadataRequest.Topic(name=TOPIC)], allow_auto_topic_creation=False)
    with Raw(address) as raw:
        wait_until(lambda: not raw.ask(request, 12).topics[0].error_code, f"{address} has the metadata of {TOPIC}")


def _classic(cluster: Cluster) -> KafkaConsumer:
    """Join a classic group with kafka-python and commit offsets."""
    consumer = KafkaConsumer(
        TOPIC,
        bootstrap_servers=cluster.bootstrap_servers,
        group_id="classic",
        auto_offset_reset="earliest",
        enable_auto_commit=False,
    )
    seen = 0
    while seen < RECORDS:
        seen += sum(map(len, consumer.poll(200).values()))
    position = OffsetAndMetadata(READ // PARTITIONS, "", -1)
    consumer.commit({TopicPartition(TOPIC, index): position for index in range(PARTITIONS)})
    return consumer


def _consumer(cluster: Cluster) -> Any:
    """Join a KIP-848 consumer group with librdkafka and commit offsets."""
    consumer = Consumer(
        {
            "bootstrap.servers": cluster.bootstrap_servers,
            "group.id": "consumer",
            "group.protocol": "consumer",
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "log_level": 0,
        }
    )
    consumer.subscribe([TOPIC])
    seen = 0
    while seen < RECORDS:
        seen += len(consumer.consume(RECORDS, 0.2))
    consumer.commit(
        offsets=[Place(TOPIC, index, READ // PARTITIONS) for index in range(PARTITIONS)], asynchronous=False
    )
    return consumer


def _share(cluster: Cluster) -> ConfluentMember:
    """Join a share group with librdkafka and accept all but the last record of each partition."""
    configs = {"share_auto_offset_reset": "earliest", "share_delivery_count_limit": 10}
    for address in cluster.bootstrap_servers.split(","):  # Each partition leader reads its own copy of the configs.
        set_group_config(address, "share", **configs)
    explicit: dict[str, object] = {"share_acknowledgement_mode": "explicit"}
    member = ConfluentMember(cluster.bootstrap_servers, "share", [TOPIC], explicit)
    accepted = 0
    while accepted < RECORDS - PARTITIONS:
        for record in member.poll():
            is_last = record.offset == RECORDS // PARTITIONS - 1
            member.acknowledge("RELEASE" if is_last else "ACCEPT", record.value)
            accepted += not is_last
        assert member.commit() == {}
    return member


def _streams(cluster: Cluster) -> None:
    """Join a streams group and commit offsets with raw requests, because no Python client supports the protocol."""
    joining = StreamsGroupHeartbeatRequest(
        group_id="streams",
        member_id="ada",
        member_epoch=0,
        endpoint_information_epoch=0,
        rebalance_timeout_ms=60_000,
        topology=topology(subtopology("0", TOPIC)),
        process_id="p",
    )
    broker = cluster.brokers[cluster.kafka._run(cluster.kafka._cluster.coordinator("streams"))]
    position = OffsetCommitRequest.Topic.Partition
    read = [position(partition_index=index, committed_offset=READ // PARTITIONS) for index in range(PARTITIONS)]
    with Raw(f"{broker.host}:{broker.port}") as raw:
        joined = raw.ask(joining, 0)
        assert not joined.error_code, joined.error_message
        commit = OffsetCommitRequest(
            group_id="streams",
            member_id="ada",
            generation_id_or_member_epoch=joined.member_epoch,
            topics=[OffsetCommitRequest.Topic(name=TOPIC, partitions=read)],
        )
        (response,) = raw.ask(commit, 9).topics
        assert [partition.error_code for partition in response.partitions] == [0] * PARTITIONS
