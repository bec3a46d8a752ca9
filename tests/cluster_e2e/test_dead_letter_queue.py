"""Tests that a rejected record reaches a dead letter queue on another broker, also after its leader crashes."""

from __future__ import annotations

from contextlib import closing

import pytest

from blumfeld.testing import Cluster
from tests.helpers.share_queues import REJECTED, handle, origin, queue_group, share_member
from tests.helpers.waiting import wait_until


@pytest.mark.slow
def test_next_leader_finishes_the_write_to_an_auto_created_queue() -> None:
    config = {
        "errors.deadletterqueue.auto.create.topics.enable": True,
        "default.replication.factor": 3,
        "min.insync.replicas": 2,
        "num.partitions": 1,
    }
    with Cluster(brokers=3, config=config, timeout_s=60) as cluster:
        kafka = cluster.kafka
        topic, group = kafka.topic("jobs", partitions=1), queue_group(kafka, "dlq.jobs")
        kafka.produce(topic, "first")
        with closing(share_member(kafka, group, topic)) as member:
            handle(member, first="REJECT")
            wait_until(lambda: "dlq.jobs" in kafka.topics(), "the queue is created")
            kafka.consume("dlq.jobs", count=1)

            leader = kafka.leaders(topic)[0]
            queue_leader = next(broker for broker in kafka.isr("dlq.jobs") if broker != leader)
            kafka.move_leader("dlq.jobs", to=queue_leader)
            # Below min.insync.replicas, the new leader could no longer learn its high watermark.
            assert kafka.offsets("dlq.jobs") == {0: 1}
            kafka.produce(topic, "second")
            with cluster.hold_isr("dlq.jobs", 0, [queue_leader]):  # below min.insync.replicas, so writes fail
                handle(member, second="REJECT")
                cluster.brokers[leader].kill()
                assert kafka.offsets("dlq.jobs") == {0: 1}

            def is_queued() -> bool:
                assert member.poll(100) == []
                return kafka.offsets("dlq.jobs") == {0: 2}

            wait_until(is_queued, "the next leader writes the record", timeout_s=60, details=lambda: cluster.logs)
        assert [(letter.value, origin(letter)) for letter in kafka.consume("dlq.jobs", count=2)] == [
            (b"first", (topic, "0", "0", group, "1", REJECTED)),
            (b"second", (topic, "0", "1", group, "1", REJECTED)),
        ]
