"""Helpers for tests of share groups' dead letter queues."""

from __future__ import annotations

from contextlib import closing
from typing import Any

import pytest

from blumfeld.testing import Kafka, unique_name
from tests.interop.clients.shares import ConfluentMember, Member, set_group_config, take

ENABLED = {"errors.deadletterqueue.group.enable": "true"}
REJECTED = "Offset rejected by client."
OVER_LIMIT = "Offset delivery count exceeded the threshold."


def queue_group(kafka: Kafka, queue: str, *, copy: bool = True) -> str:
    """Configure a share group that has the queue and allows two deliveries, and return its ID."""
    group = unique_name("group")
    set_group_config(
        kafka.bootstrap_servers,
        group,
        share_auto_offset_reset="earliest",
        share_delivery_count_limit=2,
        errors_deadletterqueue_topic_name=queue,
        errors_deadletterqueue_copy_record_enable=str(copy).lower(),
    )
    return group


def share_member(kafka: Kafka, group: str, topic: str) -> Member:
    return ConfluentMember(kafka.bootstrap_servers, group, [topic], {"share_acknowledgement_mode": "explicit"})


def handle(member: Member, **kinds: str) -> None:
    """Receive the records with the given values, and acknowledge each one with its type."""
    remaining = dict(kinds)
    while remaining:
        for record in take(member, 1):
            member.acknowledge(remaining.pop(record.value), record.value)
        assert member.commit() == {}


def reject_one(kafka: Kafka, request: pytest.FixtureRequest) -> tuple[str, str, str]:
    """Put offset 1 of a new topic into a new queue, without copying it. Return the topic, the group and the queue."""
    topic, queue = kafka.topic(), kafka.topic(unique_name("dlq."), config=ENABLED)
    group = queue_group(kafka, queue, copy=False)
    # The queue is deleted after the test, and `doctor` would then report the group to later tests of a shared broker.
    request.addfinalizer(lambda: set_group_config(kafka.bootstrap_servers, group, errors_deadletterqueue_topic_name=""))
    kafka.produce(topic, "fine", "poison")
    with closing(share_member(kafka, group, topic)) as member:
        handle(member, fine="ACCEPT", poison="REJECT")
    kafka.consume(queue, count=1)
    return topic, group, queue


def origin(record: Any) -> tuple[str, ...]:
    """Check the names of a queued record's headers, and return their values."""
    names = ("topic", "partition", "offset", "group", "delivery.count", "message")
    assert [name for name, _ in record.headers] == [f"__dlq.errors.{name}" for name in names]
    return tuple(value.decode() for _, value in record.headers)
