"""Batches that are validated in a thread keep their order and their errors, also after the client disconnects."""

from __future__ import annotations

import socket
import time
from collections.abc import Iterator

import pytest

from blumfeld.protocol.batch import RecordBatch
from blumfeld.protocol.compression import Codec, compress
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.records import Record, build_batch, replace_payload
from blumfeld.testing import Cluster
from tests.helpers.raw import Raw, framed

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster() as started:
        yield started


def keyed(key: bytes, size: int) -> bytes:
    return build_batch([Record(0, int(time.time() * 1000), key, bytes(size))], codec=Codec.ZSTD)


def truncated(size: int) -> bytes:
    data = build_batch([Record(0, int(time.time() * 1000), None, bytes(size))])
    return replace_payload(RecordBatch(data), Codec.ZSTD, compress(Codec.ZSTD, data[61:-1]))


def request(topic: str, *batches: bytes, acks: int = -1) -> ProduceRequest:
    data = [ProduceRequest.Topic.Partition(index=index, records=records) for index, records in enumerate(batches)]
    return ProduceRequest(
        acks=acks, timeout_ms=30_000, topic_data=[ProduceRequest.Topic(name=topic, partition_data=data)]
    )


def errors(cluster: Cluster, *batches: bytes) -> list[int]:
    topic = cluster.kafka.topic(partitions=len(batches))
    with Raw(cluster.bootstrap_servers, 60) as connection:
        response = connection.ask(request(topic, *batches), 9)
    return [partition.error_code for partition in response.responses[0].partition_responses]


def test_each_partition_gets_its_own_result(cluster: Cluster) -> None:
    batches = [truncated(10), keyed(b"a", 10), keyed(b"b", 4 << 20), truncated(4 << 20), keyed(b"c", 65 << 20)]
    expected = [ErrorCode.INVALID_RECORD, 0, 0, ErrorCode.INVALID_RECORD, ErrorCode.CORRUPT_MESSAGE]
    assert errors(cluster, *batches, *[keyed(b"d", 100_000)] * 40) == expected + [0] * 40


@pytest.mark.parametrize("resets", [False, True], ids=["close", "reset"])
def test_a_producer_without_acks_may_disconnect_immediately(cluster: Cluster, resets: bool) -> None:
    topic = cluster.kafka.topic(partitions=2)
    slow = keyed(b"slow", 60 << 20)
    keys = [b"%d" % number for number in range(6)]
    requests = [request(topic, keyed(key, 1), *[slow] * (n % 2 == 0), acks=0) for n, key in enumerate(keys)]
    with socket.create_connection((cluster.broker.host, cluster.broker.port)) as connection:
        # Closing a socket with an unread response resets the connection.
        first = [request(topic)] if resets else []
        connection.sendall(b"".join(framed(each, 9, 1) for each in [*first, *requests]))
        if resets:
            connection.recv(1)
    cluster.kafka.wait_until(lambda: len(cluster.kafka.consume(topic, partition=0)) == len(keys), timeout=60)
    assert [record.key for record in cluster.kafka.consume(topic, partition=0)] == keys


def test_a_property_switches_validation_off() -> None:
    with Cluster(config={"blumfeld.validate.records": "false"}) as cluster:
        assert errors(cluster, truncated(10), truncated(4 << 20)) == [0, 0]
