"""Tests that the commands can read the largest compressed batches that a broker accepts."""

from __future__ import annotations

import pytest
from confluent_kafka import Producer

from blumfeld.testing import Cluster
from tests.cli.shell import Shell

MAX_MESSAGE_BYTES = 150_000_000


@pytest.mark.slow
def test_a_batch_stays_readable_after_max_message_bytes_is_lowered() -> None:
    with Cluster() as cluster:
        topic = cluster.kafka.topic("reports", config={"max.message.bytes": MAX_MESSAGE_BYTES})
        errors = []
        settings = {"message.max.bytes": MAX_MESSAGE_BYTES, "compression.type": "zstd", "retries": 0}
        with Producer({**cluster.clients.confluent, **settings}) as producer:
            producer.produce(topic, b"x" * 140_000_000, b"yearly", on_delivery=lambda error, _: errors.append(error))
            producer.flush(60)
        assert errors == [None]
        shell = Shell(cluster)
        shell("topics", "alter", topic, "--config", "max.message.bytes=1000000")
        for position in (("--from-start", "-n", "1"), ("--tail", "1")):
            assert shell("consume", topic, *position, "--format", "{key}") == "yearly\n"
