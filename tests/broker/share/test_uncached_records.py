"""Tests that share groups deliver records that never count as cached, as old records do without `RWF_NOWAIT`."""

from __future__ import annotations

import asyncio
from contextlib import closing
from pathlib import Path

import pytest

from blumfeld.config.kafka_config import load
from blumfeld.node.plan import Plan
from blumfeld.node.server import Node
from blumfeld.testing import Kafka
from tests.helpers.share_queues import ENABLED, handle, queue_group, share_member
from tests.interop.clients.shares import set_group_config


def consume_and_reject(address: str, isolation_level: str) -> list[bytes]:
    with closing(Kafka(address)) as kafka:
        topic, queue = kafka.topic("jobs", partitions=1), kafka.topic("dlq.jobs", config=ENABLED)
        group = queue_group(kafka, queue)
        set_group_config(address, group, share_isolation_level=isolation_level)
        kafka.produce(topic, "good", "bad")
        with closing(share_member(kafka, group, topic)) as member:
            handle(member, good="ACCEPT", bad="RELEASE")
            handle(member, bad="REJECT")
        return [letter.value for letter in kafka.consume(queue, count=1)]


@pytest.mark.slow
@pytest.mark.parametrize("isolation_level", ["read_uncommitted", "read_committed"])
async def test_uncached_records_are_delivered_and_copied_to_the_dead_letter_queue(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, isolation_level: str
) -> None:
    monkeypatch.setattr("blumfeld.env.real_file.RealFile.read_cached", lambda *_: None)
    plan = Plan.create(brokers=1, data=str(tmp_path), profile="test")
    node = Node(plan, 1, load(profile="test", planned=plan.properties(1)), lambda reason: None)
    await node.start()
    try:
        address = f"{plan.nodes[0].host}:{plan.nodes[0].port}"
        assert await asyncio.to_thread(consume_and_reject, address, isolation_level) == [b"bad"]
    finally:
        await node.stop()
