"""Tests that a processor of the robustness run does not rewind to the outdated offsets of a replaced coordinator."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing

import pytest
from confluent_kafka import Consumer, KafkaException, TopicPartition

from blumfeld.testing import Cluster
from tests.cluster_e2e.helpers import coordinator
from tests.helpers.waiting import wait_until
from tests.robustness.transformers.source import Source

GROUP = "processor"
CONFIG = {"offsets.topic.num.partitions": "1", "offsets.commit.timeout.ms": "1000"}


def commit(consumer: Consumer, offset: int) -> bool:
    try:
        consumer.commit(offsets=[TopicPartition("input", 0, offset)], asynchronous=False)
    except KafkaException:
        return False
    return True


def commit_through(server: str, offset: int) -> bool:
    """Commit with a new consumer, once `server` no longer lists the isolated broker."""
    with closing(Consumer({"bootstrap.servers": server, "group.id": GROUP})) as consumer:
        return len(consumer.list_topics(timeout=60).brokers) == 2 and commit(consumer, offset)


@pytest.mark.slow
def test_rewind_ignores_a_replaced_coordinator() -> None:
    with Cluster(3, config=CONFIG) as cluster:
        cluster.kafka.topic("input")
        cluster.kafka.topic("output")
        source = Source(cluster.bootstrap_servers, GROUP, "input", 1, marker_topic="output")
        with closing(source.consumer), ThreadPoolExecutor(1) as executor:
            wait_until(lambda: commit(source.consumer, 1), "offset 1 is committed")
            replaced = coordinator(cluster, GROUP)
            other = cluster.brokers[replaced % 3 + 1]
            with cluster.isolate(replaced):
                wait_until(lambda: commit_through(f"{other.host}:{other.port}", 2), "offset 2 is committed")
                rewound = executor.submit(source.rewind)
                wait([rewound], timeout=1)  # Time for the replaced coordinator to respond with offset 1.
            rewound.result()
            assert [partition.offset for partition in source.consumer.assignment()] == [2]
