"""Calls recorded for every client, made through the common client interface."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from functools import partial

from tests.helpers.waiting import wait_until
from tests.interop.clients.interface import Client, ProducerRecord

Step = tuple[str, Callable[[], object]]

TOPIC, GROUP = "golden", "golden-group"
RECORDS = (
    ProducerRecord(b"value", key=b"key", headers=(("header", b"x"),), partition=0),
    ProducerRecord(None, key=b"k", partition=1),
)
HEARTBEATS_S = 4


def common_steps(client: Client) -> Iterator[Step]:
    yield "create topic", lambda: client.create_topic(TOPIC, 2, {"retention.ms": "86400000"})
    for acks in ("0", "1", "all"):
        yield f"produce, acks {acks}", partial(client.produce, TOPIC, RECORDS, acks=acks)
    yield "produce compressed", lambda: client.produce(TOPIC, [ProducerRecord(b"x" * 200, partition=0)], codec="gzip")
    yield "produce idempotently", lambda: client.produce(TOPIC, [ProducerRecord(b"once", partition=0)], idempotent=True)
    yield "consume", lambda: client.consume(TOPIC, [0, 1], 4)
    yield "consume the end", lambda: client.produce_after_seek_to_end(TOPIC, b"next")
    yield "offset at a time", lambda: client.offset_at(TOPIC, 0, 1_000_000_000_000)
    yield "join, commit, leave", lambda: join_commit_and_leave(client)
    yield "committed", lambda: client.committed(GROUP, TOPIC)
    yield "list topics", client.list_topics
    yield "describe topic", lambda: client.partition_count(TOPIC)
    yield "topic configuration", lambda: client.topic_config(TOPIC)
    yield "brokers", client.broker_ids
    yield "groups", client.groups


def last_steps(client: Client) -> Iterator[Step]:
    yield "delete topic", lambda: client.delete_topic(TOPIC)


def join_commit_and_leave(client: Client) -> None:
    member = client.join(GROUP, TOPIC)
    try:
        wait_until(lambda: len(member.received()) >= 2, "the member receives")
        member.commit(wait=True)
        member.commit(wait=False)
        time.sleep(HEARTBEATS_S)
        assert client.group_members(GROUP) == 1
    finally:
        member.close()
