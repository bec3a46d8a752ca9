"""Tests that the topics in KAFKA_CREATE_TOPICS exist when the broker is ready."""

from __future__ import annotations

from pathlib import Path

import pytest

from blumfeld.testing import Cluster, Kafka
from tests.launch.brokers import running

pytestmark = pytest.mark.slow


TOPICS = "orders:3:1,users:1:1:compact,plain"


def test_initial_topics_exist_at_first_start_and_after_restart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KAFKA_CREATE_TOPICS", TOPICS)
    for _ in range(2):
        with Cluster(data=tmp_path) as cluster:
            assert cluster.kafka.topics() == ["orders", "plain", "users"]
            assert len(cluster.kafka.leaders("orders")) == 3
            cluster.kafka.produce("orders", b"kept")


def test_every_broker_knows_the_initial_topics_when_ready() -> None:
    with Cluster(brokers=3, config={"blumfeld.create.topics": "orders:3:3"}) as cluster:
        for broker in cluster.brokers.values():
            with Kafka(f"{broker.host}:{broker.port}") as kafka:
                assert kafka.topics() == ["orders"], f"broker {broker.id} was ready before it knew the topic"
        kafka = cluster.kafka
        kafka.wait_until(lambda: kafka.isr("orders") == [1, 2, 3], "every broker is in sync")
        assert kafka.topics() == ["orders"]


def test_invalid_entries_are_logged_and_valid_topics_are_created(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KAFKA_CREATE_TOPICS", "bad/name\norders:2:1\norders:9:1\nmany:1:3\nshred:1:1:sometimes\nlast")
    monkeypatch.setenv("KAFKA_CREATE_TOPICS_SEPARATOR", "$'\n'")
    with running(tmp_path) as broker:
        assert broker.kafka.topics() == ["last", "many", "orders"]
        assert len(broker.kafka.leaders("orders")) == 2
        for warned in "bad/name", "lists orders twice", "many with only 1 replica", "sometimes":
            assert warned in broker.output
