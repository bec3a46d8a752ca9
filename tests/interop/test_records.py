"""Tests acks, keys, headers, codecs, sizes, ordering and offsets with each third-party client."""

from __future__ import annotations

import time
from typing import Any

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer
from confluent_kafka import TopicPartition as ConfluentPartition
from kafka import KafkaAdminClient, TopicPartition

from blumfeld.testing import Cluster
from tests.interop.clients.interface import TIMEOUT_S, Client, ProducerRecord, RecordTooLargeError

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")


@pytest.fixture
def topic(durable_broker: Cluster) -> str:
    return durable_broker.kafka.topic(partitions=3)


@pytest.mark.parametrize("acks", ["0", "1", "all"])
def test_every_acks_setting_delivers_in_order(client: Client, durable_broker: Cluster, topic: str, acks: str) -> None:
    values = [f"{acks}-{n}".encode() for n in range(50)]
    placed = client.produce(topic, [ProducerRecord(value, partition=1) for value in values], acks=acks)
    if acks != "0":
        assert placed == [(1, n) for n in range(50)]
    got = client.consume(topic, [1], 50)
    assert [record.value for record in got] == values
    assert [record.offset for record in got] == list(range(50))


@pytest.mark.readme
def test_records_with_the_same_key_stay_ordered_in_one_partition(client: Client, topic: str) -> None:
    records = [ProducerRecord(str(n).encode(), key=f"key-{n % 7}".encode()) for n in range(140)]
    placed = client.produce(topic, records)
    by_key: dict[bytes | None, set[int]] = {}
    for record, (partition, _) in zip(records, placed, strict=True):
        by_key.setdefault(record.key, set()).add(partition)
    assert all(len(partitions) == 1 for partitions in by_key.values())
    got = client.consume(topic, [0, 1, 2], 140)
    for key in by_key:
        assert [g.value for g in got if g.key == key] == [r.value for r in records if r.key == key]


def test_null_and_empty_keys_and_values_round_trip(client: Client, topic: str) -> None:
    client.produce(
        topic, [ProducerRecord(b"plain"), ProducerRecord(None, key=b"tombstone"), ProducerRecord(b"", key=b"")]
    )
    got = {record.key: record.value for record in client.consume(topic, [0, 1, 2], 3)}
    assert got == {None: b"plain", b"tombstone": None, b"": b""}


def test_headers_round_trip_in_order(client: Client, topic: str) -> None:
    headers = (("trace", b"x"), ("again", b"1"), ("again", b"2"), ("empty", b""), ("ünïcode", "ß".encode()))
    client.produce(topic, [ProducerRecord(b"v", headers=headers, partition=0)])
    assert client.consume(topic, [0], 1)[0].headers == headers


@pytest.mark.parametrize("codec", CODECS)
def test_every_codec_round_trips(client: Client, topic: str, codec: str) -> None:
    values = [bytes([n % 251]) * (n * 37) for n in range(60)]
    client.produce(topic, [ProducerRecord(value, partition=2) for value in values], codec=codec)
    assert [record.value for record in client.consume(topic, [2], 60)] == values


def test_builtin_client_reads_every_codec_of_each_client(durable_broker: Cluster, client: Client, topic: str) -> None:
    for codec in CODECS:
        client.produce(topic, [ProducerRecord(codec.encode() * 100, partition=0)], codec=codec)
    read = durable_broker.kafka.consume(topic, partition=0)
    assert [record.value for record in read] == [codec.encode() * 100 for codec in CODECS]


def test_max_message_bytes_is_enforced_to_the_byte(client: Client, durable_broker: Cluster) -> None:
    limit = 40_000
    topic = durable_broker.kafka.topic(config={"max.message.bytes": str(limit)})
    smallest, largest = 1, limit
    # The limit applies to the whole batch, so subtract the overhead of a single-record batch.
    overhead = _batch_overhead(limit)
    fitting = limit - overhead
    client.produce(topic, [ProducerRecord(b"x" * fitting, partition=0)], max_request_bytes=2 * limit)
    with pytest.raises(RecordTooLargeError):
        client.produce(topic, [ProducerRecord(b"x" * (fitting + 1), partition=0)], max_request_bytes=2 * limit)
    assert smallest < fitting < largest
    assert [len(r.value or b"") for r in client.consume(topic, [0], 1)] == [fitting]


def _batch_overhead(limit: int) -> int:
    """Return the overhead in bytes of a batch with one keyless record whose size is near `limit`."""
    from blumfeld.protocol.records import Record, build_batch

    length = limit - 100
    return len(build_batch([Record(0, 0, None, b"x" * length, ())])) - length


def test_consume_from_an_offset_and_from_the_log_end(client: Client, topic: str) -> None:
    client.produce(topic, [ProducerRecord(str(n).encode(), partition=0) for n in range(20)])
    got = client.consume(topic, [0], 8, start=12)
    assert [record.offset for record in got] == list(range(12, 20))
    followed = client.produce_after_seek_to_end(topic, b"new")
    assert [(record.offset, record.value) for record in followed] == [(20, b"new")]


def test_offset_lookup_by_timestamp(client: Client, topic: str) -> None:
    start = int(time.time() * 1000) - 100_000
    for n in range(10):
        client.produce(topic, [ProducerRecord(str(n).encode(), partition=0, timestamp_ms=start + n * 1000)])
    assert client.offset_at(topic, 0, start) == 0
    assert client.offset_at(topic, 0, start + 3000) == 3
    assert client.offset_at(topic, 0, start + 3001) == 4
    got = client.consume(topic, [0], 6, start=client.offset_at(topic, 0, start + 3001) or 0)
    assert [record.value for record in got] == [b"4", b"5", b"6", b"7", b"8", b"9"]
    assert [record.timestamp_ms for record in got] == [start + n * 1000 for n in range(4, 10)]


def test_idempotent_producer_writes_each_record_once(client: Client, durable_broker: Cluster, topic: str) -> None:
    values = [str(n).encode() for n in range(300)]
    client.produce(topic, [ProducerRecord(value, partition=0) for value in values], idempotent=True)
    assert [record.value for record in client.consume(topic, [0], 300)] == values
    [producer] = _producers(durable_broker, topic)
    assert producer.last_sequence == 299


def _producers(cluster: Cluster, topic: str) -> list[Any]:
    """Return the active producers of partition 0."""
    admin = KafkaAdminClient(bootstrap_servers=cluster.bootstrap_servers)
    try:
        [described] = admin.describe_producers([TopicPartition(topic, 0)]).values()
    finally:
        admin.close()
    return list(described.active_producers)


def test_topic_is_auto_created_on_first_produce(client: Client, durable_broker: Cluster) -> None:
    from blumfeld.testing.kafka import unique_name

    name = unique_name("automatic")
    client.produce(name, [ProducerRecord(b"first")])
    assert name in client.list_topics()
    assert [r.value for r in client.consume(name, [0], 1)] == [b"first"]


@pytest.mark.slow
def test_backlog_fetch_does_not_wait_for_unreachable_min_bytes(
    client: Client, durable_broker: Cluster, topic: str
) -> None:
    """When `fetch.min.bytes` equals the partition limit, whole batches always add up to slightly less."""
    client.produce(topic, [ProducerRecord(b"x" * 10_000, partition=0)] * 800)
    waits_long = {"fetch.min.bytes": 1 << 20, "fetch.wait.max.ms": 50_000, "group.id": "backlog"}
    consumer = Consumer({"bootstrap.servers": durable_broker.bootstrap_servers, **waits_long})
    consumer.assign([ConfluentPartition(topic, 0, OFFSET_BEGINNING)])
    count, deadline = 0, time.monotonic() + TIMEOUT_S
    while count < 600:  # the remaining records are below `fetch.min.bytes`, so that fetch does wait
        count += len(consumer.consume(600 - count, timeout=1))
        assert time.monotonic() < deadline, f"received only {count} records"
    consumer.close()
