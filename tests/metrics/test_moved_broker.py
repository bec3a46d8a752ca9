"""Tests that consumer lag stays complete when a broker restarts on another port."""

from __future__ import annotations

import pytest
from confluent_kafka import Consumer, TopicPartition

from blumfeld.node.ports import free_port
from blumfeld.testing.kafka import Kafka
from tests.launch.trio import HOST, NODES, READY_S, Trio
from tests.metrics.scraping import Scrape


@pytest.mark.slow
def test_lag_covers_the_partitions_of_a_broker_that_changed_its_port(tmp_path):
    properties = {"blumfeld.metrics.port": "0", "default.replication.factor": "1", "min.insync.replicas": "1"}
    with Trio(tmp_path, ("PLAINTEXT", "CONTROLLER"), properties) as trio:
        trio.format()
        trio.start()
        trio.wait_ready()

        def partitions_with_lag():
            urls = [trio.processes[node].wait_ready(READY_S).metrics[str(node)] for node in NODES]
            return {s.labels["partition"] for url in urls for s in Scrape(url).find("kafka_consumergroup_lag")}

        with Kafka(trio.addresses("PLAINTEXT"), timeout_s=60) as kafka:
            topic = kafka.topic("t", partitions=3)
            consumer = Consumer({"bootstrap.servers": kafka.bootstrap_servers, "group.id": "g"})
            consumer.commit(offsets=[TopicPartition(topic, index, 0) for index in range(3)], asynchronous=False)
            consumer.close()
            kafka.wait_until(lambda: len(partitions_with_lag()) == 3, "all partitions have a lag")
            for node in (3, 2):  # at least one of them is not the node that reports the lag
                assert trio.processes[node].stop() == 0
                trio.ports[node, "PLAINTEXT"] = free_port(HOST, set(trio.ports.values()))
                trio.start(node)
                kafka.wait_until(lambda: len(partitions_with_lag()) == 3, "all partitions have a lag again")
