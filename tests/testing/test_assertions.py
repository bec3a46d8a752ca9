"""What is expected of records and offsets, and what is said where it is not so."""

from __future__ import annotations

import json
import threading
from typing import Any

import pytest
from kafka import KafkaConsumer, TopicPartition

from blumfeld.testing.kafka import Kafka


def test_produced(kafka: Kafka) -> None:
    orders = kafka.topic()
    later = threading.Timer(0.2, kafka.produce, [orders, '{"drink": "tea"}'], {"key": "table 4"})
    later.start()
    found = kafka.assert_produced(orders, lambda value: json.loads(value)["drink"] == "tea", key="table 4")
    later.join()
    assert [record.offset for record in found] == [0]
    kafka.produce(orders, "a cake", "a cake", None)
    assert len(kafka.assert_produced(orders, "a cake", times=2)) == 2
    kafka.assert_produced(orders, None)
    kafka.assert_produced(orders, times=4)
    kafka.assert_produced(orders, "soup", times=0)


@pytest.mark.parametrize(
    ("expected", "words"),
    [
        (
            {"value": "soup"},
            [r"has no record with value b'soup'; the topic contains \(all 2\)", "0:0  key b'table 4'  value b'tea'"],
        ),
        ({"value": "tea", "key": "table 5"}, ["no record with value b'tea' and key b'table 5'"]),
        ({"value": "tea", "times": 1}, [r"has 2 records with value b'tea' \(expected 1\)"]),
        ({"value": "tea", "times": 3}, [r"has 2 records with value b'tea' \(expected 3\)"]),
    ],
    ids=str,
)
def test_what_was_produced_instead(kafka: Kafka, expected: dict[str, Any], words: list[str]) -> None:
    orders = kafka.topic()
    kafka.produce(orders, "tea", "tea", key="table 4")
    for each in words:
        with pytest.raises(AssertionError, match=each):
            kafka.assert_produced(orders, timeout=0, **expected)


def test_committed(kafka: Kafka, kafka_group: str) -> None:
    orders = kafka.topic()
    kafka.produce(orders, "tea", "cake")
    with pytest.raises(AssertionError, match=r"offset 2 .the end offset. of .*-0, but found no commit; .*: none"):
        kafka.assert_committed(kafka_group, orders, timeout=0)
    consumer = KafkaConsumer(
        bootstrap_servers=kafka.bootstrap_servers, group_id=kafka_group, auto_offset_reset="earliest"
    )
    consumer.assign([TopicPartition(orders, 0)])
    next(consumer)
    consumer.commit()
    assert kafka.assert_committed(kafka_group, orders, 1) == 1
    with pytest.raises(AssertionError, match=f"offset 2 .the end offset. of {orders}-0, but found 1; .* {orders}-0: 1"):
        kafka.assert_committed(kafka_group, orders, timeout=0)
    next(consumer)
    consumer.commit()
    assert kafka.assert_committed(kafka_group, orders) == 2
    consumer.close()
    with pytest.raises(AssertionError, match="has no partition 7"):
        kafka.assert_committed(kafka_group, orders, partition=7)


def test_a_topic_that_is_not_there(kafka: Kafka) -> None:
    with pytest.raises(AssertionError, match="no such topic"):
        kafka.assert_produced("nowhere", "tea", timeout=0)
