"""Tests the assertions on records and offsets, and their failure messages."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from kafka import KafkaConsumer, TopicPartition

from blumfeld.testing import Kafka, unique_name


def test_assert_produced_waits_for_matching_records(kafka: Kafka) -> None:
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
def test_assert_produced_failure_shows_the_actual_records(
    kafka: Kafka, expected: dict[str, Any], words: list[str]
) -> None:
    orders = kafka.topic()
    kafka.produce(orders, "tea", "tea", key="table 4")
    for each in words:
        with pytest.raises(AssertionError, match=each):
            kafka.assert_produced(orders, timeout=0, **expected)


def test_assert_committed_compares_the_committed_offset(kafka: Kafka, kafka_group: str) -> None:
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


def test_assert_produced_reports_an_unknown_topic(kafka: Kafka) -> None:
    with pytest.raises(AssertionError, match="no such topic"):
        kafka.assert_produced("nowhere", "tea", timeout=0)


@contextmanager
def later(action: Callable[[], object]) -> Iterator[None]:
    """Run an action in another thread shortly after the block has started."""
    timer = threading.Timer(0.2, action)
    timer.start()
    try:
        yield
    finally:
        timer.join()


def commit(kafka: Kafka, group: str, topic: str, offsets: dict[int, int]) -> None:
    with kafka.transaction() as transaction:
        transaction.commit_offsets(group, {(topic, partition): offset for partition, offset in offsets.items()})


def test_times_zero_watches_for_an_explicit_timeout(kafka: Kafka, kafka_topic: str) -> None:
    kafka.assert_produced(kafka_topic, times=0, timeout=0.05)
    with later(lambda: kafka.produce(kafka_topic, "tea")), pytest.raises(AssertionError, match=r"\(expected 0\)"):
        kafka.assert_produced(kafka_topic, times=0, timeout=60)


@pytest.mark.slow
def test_not_produced(kafka: Kafka) -> None:
    orders = kafka.topic(partitions=2)
    with kafka.transaction() as transaction:
        transaction.produce(orders, "soup")
        transaction.abort()
    kafka.assert_not_produced(orders, "tea", timeout=0.05)
    kafka.assert_not_produced(orders, read_committed=True, timeout=0)
    with pytest.raises(AssertionError, match="has one record with value b'soup'"):
        kafka.assert_not_produced(orders, "soup")
    with later(lambda: kafka.produce(orders, "tea", partition=1)), pytest.raises(AssertionError, match=r"1:\d  key"):
        kafka.assert_not_produced(orders, "tea", timeout=60)
    with pytest.raises(AssertionError, match=f"no such topic; did you mean {orders}"):
        kafka.assert_not_produced(f"{orders}s", timeout=0)


def test_quiet_period_catches_a_late_duplicate(kafka: Kafka, kafka_topic: str) -> None:
    kafka.produce(kafka_topic, "tea")
    assert len(kafka.assert_produced(kafka_topic, "tea", times=1, quiet=0.05)) == 1
    with later(lambda: kafka.produce(kafka_topic, "tea")), pytest.raises(AssertionError, match="has 2 records"):
        kafka.assert_produced(kafka_topic, "tea", times=1, quiet=60)
    with pytest.raises(ValueError, match="add times=1"):
        kafka.assert_produced(kafka_topic, "tea", quiet=1)


def test_aborted_records_do_not_satisfy_read_committed(kafka: Kafka, kafka_topic: str) -> None:
    with kafka.transaction() as transaction:
        transaction.produce(kafka_topic, "tea")
        transaction.abort()
    kafka.assert_produced(kafka_topic, "tea")
    with pytest.raises(AssertionError, match="the topic has no committed records"):
        kafka.assert_produced(kafka_topic, "tea", read_committed=True, timeout=0)


def test_headers(kafka: Kafka, kafka_topic: str) -> None:
    kafka.produce(kafka_topic, "tea", headers=[("waiter", "Ada"), ("waiter", "Bo"), ("note", None)])
    for headers in ({"waiter": "Bo"}, [("waiter", b"Ada"), ("note", None)], {"note": ...}, {"waiter": bytes.istitle}):
        kafka.assert_produced(kafka_topic, headers=headers)
    for headers in ({"waiter": "Cy"}, {"table": None}, {"table": ...}, {"waiter": "Ada", "note": ""}):
        with pytest.raises(AssertionError, match=r"(?s)no record with header .*headers waiter=b'Ada', waiter=b'Bo'"):
            kafka.assert_produced(kafka_topic, headers=headers, timeout=0)


def test_json_values(kafka: Kafka, kafka_topic: str) -> None:
    kafka.produce(kafka_topic, {"table": 4, "paid": True}, [1, "é"], "not JSON", None)
    assert [json.loads(r.value) for r in kafka.consume(kafka_topic)[:2]] == [{"table": 4, "paid": True}, [1, "é"]]
    kafka.assert_produced(kafka_topic, {"paid": True, "table": 4}, times=1)
    for wrong in ({"table": 4}, {"table": 4, "paid": 1}, ["é", 1]):
        with pytest.raises(AssertionError, match="no record with JSON value"):
            kafka.assert_produced(kafka_topic, wrong, timeout=0)
    with pytest.raises(TypeError, match=r"value: cannot encode .* as JSON"):
        kafka.produce(kafka_topic, {"tables": {4}})


def test_consume_waits_for_a_count(kafka: Kafka) -> None:
    orders = unique_name("orders")
    with later(lambda: kafka.produce(orders, "a", "b", "c")):
        assert [record.value for record in kafka.consume(orders, count=2, timeout=60)] == [b"a", b"b"]
    with pytest.raises(TimeoutError, match=r"has 4 record\(s\); the topic has 3"):
        kafka.consume(orders, count=4, timeout=0.05)
    assert len(kafka.consume(orders, timeout=0.05)) == 3


def test_consumed_covers_all_partitions(kafka: Kafka, kafka_group: str) -> None:
    orders = kafka.topic(partitions=2)
    with pytest.raises(AssertionError, match="the topic is empty"):
        kafka.assert_consumed(kafka_group, orders)
    for partition in (0, 1):
        kafka.produce(orders, "tea", partition=partition)
    commit(kafka, kafka_group, orders, {0: 1})
    with pytest.raises(AssertionError, match=r"offsets \{0: 1, 1: 1\}, but the group has committed \{0: 1\}"):
        kafka.assert_consumed(kafka_group, orders, timeout=0)
    commit(kafka, kafka_group, orders, {1: 1})
    kafka.assert_consumed(kafka_group, orders)


@pytest.mark.usefixtures("kafka_broker")  # skips the test on an external cluster
def test_markers_and_aborted_records_need_no_commit(kafka: Kafka, kafka_topic: str, kafka_group: str) -> None:
    def assert_not_consumed() -> None:
        with pytest.raises(TimeoutError):
            kafka.wait_until_consumed(kafka_group, kafka_topic, timeout=0)
        for assertion in (kafka.assert_consumed, kafka.assert_committed):
            with pytest.raises(AssertionError):
                assertion(kafka_group, kafka_topic, timeout=0)

    with kafka.transaction() as transaction:
        transaction.produce(kafka_topic, "tea", "cake")
    with kafka.transaction() as transaction:
        transaction.produce(kafka_topic, *["soup"] * 30)
        transaction.abort()
    commit(kafka, kafka_group, kafka_topic, {0: 1})
    assert_not_consumed()
    commit(kafka, kafka_group, kafka_topic, {0: 2})
    kafka.wait_until_consumed(kafka_group, kafka_topic)
    kafka.assert_consumed(kafka_group, kafka_topic)
    assert kafka.assert_committed(kafka_group, kafka_topic) == 2
    kafka.cluster.control().call("wait/consumed", group=kafka_group, topic=kafka_topic)
    with kafka.transaction() as transaction:
        transaction.produce(kafka_topic, "not committed yet")
        assert_not_consumed()


def test_an_open_transaction_does_not_hide_a_duplicate(kafka: Kafka, kafka_topic: str) -> None:
    kafka.produce(kafka_topic, "tea")
    with kafka.transaction() as blocking:
        blocking.produce(kafka_topic, "tea", "soup")
        with kafka.transaction() as aborted:
            aborted.produce(kafka_topic, "tea", "soup")
            aborted.abort()
        kafka.assert_produced(kafka_topic, "tea", times=1, read_committed=True)
        kafka.assert_not_produced(kafka_topic, "soup", read_committed=True, timeout=0)
        with kafka.transaction() as committed:
            committed.produce(kafka_topic, "tea")
        kafka.produce(kafka_topic, "cake")
        with pytest.raises(AssertionError, match=r"unexpected committed records with value b'tea'.*\(all 1\)"):
            kafka.assert_produced(kafka_topic, "tea", times=1, read_committed=True)
        with pytest.raises(AssertionError, match="An earlier open transaction"):
            kafka.assert_not_produced(kafka_topic, "cake", read_committed=True, timeout=0)
        with pytest.raises(AssertionError, match="no record with value b'cake'"):
            kafka.assert_produced(kafka_topic, "cake", read_committed=True, timeout=0)


def test_consumed_fails_if_there_are_only_aborted_records(kafka: Kafka, kafka_topic: str) -> None:
    with kafka.transaction() as transaction:
        transaction.produce(kafka_topic, "tea")
        transaction.abort()
    with pytest.raises(AssertionError, match="only aborted records"):
        kafka.assert_consumed("misspelled", kafka_topic)


def test_an_async_predicate_is_rejected(kafka: Kafka, kafka_topic: str) -> None:
    async def is_soup(value: bytes | None) -> bool:
        return value == b"soup"

    kafka.produce(kafka_topic, "tea")
    with pytest.raises(TypeError, match="value: expected a regular function"):
        kafka.assert_produced(kafka_topic, is_soup)
