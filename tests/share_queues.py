"""Helpers for tests of share groups' dead letter queues."""

from __future__ import annotations

from typing import Any

from blumfeld.testing import Cluster, unique_name
from tests.interop.clients.shares import ConfluentMember, Member, set_group_config, take

ENABLED = {"errors.deadletterqueue.group.enable": "true"}
REJECTED = "Offset rejected by client."
OVER_LIMIT = "Offset delivery count exceeded the threshold."


def queue_group(cluster: Cluster, queue: str, *, copy: bool = True) -> str:
    """Configure a share group that has the queue and allows two deliveries, and return its ID."""
    group = unique_name("group")
    set_group_config(
        cluster.bootstrap_servers,
        group,
        share_auto_offset_reset="earliest",
        share_delivery_count_limit=2,
        errors_deadletterqueue_topic_name=queue,
        errors_deadletterqueue_copy_record_enable=str(copy).lower(),
    )
    return group


def share_member(cluster: Cluster, group: str, topic: str) -> Member:
    return ConfluentMember(cluster.bootstrap_servers, group, [topic], {"share_acknowledgement_mode": "explicit"})


def handle(member: Member, **kinds: str) -> None:
    """Receive the records with the given values, and acknowledge each one with its type."""
    remaining = dict(kinds)
    while remaining:
        for record in take(member, 1):
            member.acknowledge(remaining.pop(record.value), record.value)
        assert member.commit() == {}


def origin(record: Any) -> tuple[str, ...]:
    """Check the names of a queued record's headers, and return their values."""
    names = ("topic", "partition", "offset", "group", "delivery.count", "message")
    assert [name for name, _ in record.headers] == [f"__dlq.errors.{name}" for name in names]
    return tuple(value.decode() for _, value in record.headers)
