"""Tests the partitioners against results of kafka-clients 4.4.0, confluent-kafka 2.16.2 and sarama 1.43.3."""

from __future__ import annotations

import pytest

from blumfeld.client.producer.partitioner import PARTITIONERS

COUNTS = (3, 12, 50)


@pytest.mark.parametrize(
    ("key", "java", "librdkafka", "sarama"),
    [
        (b"", (0, 9, 31), (None, None, None), (0, 3, 35)),  # librdkafka chooses at random
        (b"a", (1, 4, 24), (0, 3, 7), (0, 0, 26)),
        (b"table-4", (1, 7, 11), (0, 6, 44), (2, 2, 26)),
        (b"customer-1", (0, 9, 11), (0, 9, 9), (1, 7, 23)),
        ("größe".encode(), (2, 8, 34), (2, 5, 3), (2, 2, 32)),
        (b"\xff\x00\x80", (1, 10, 8), (2, 11, 27), (1, 10, 2)),
        (b"0123456789abcdef", (0, 0, 2), (0, 3, 11), (1, 7, 1)),
    ],
)
def test_partitioners_agree_with_their_clients(key, java, librdkafka, sarama):
    found = {each.clients: tuple(each.partition_for(key, count) for count in COUNTS) for each in PARTITIONERS.values()}
    assert found == {"Java": java, "librdkafka": librdkafka, "sarama": sarama}
