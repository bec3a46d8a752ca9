"""Tests the test kit's transactions."""

from __future__ import annotations

import pytest

from blumfeld.testing import Kafka, RequestFailed


def committed(kafka: Kafka, topic: str) -> list[bytes | None]:
    return [record.value for record in kafka.consume(topic, read_committed=True)]


def test_transaction_commits_when_the_block_ends(kafka: Kafka, kafka_group: str) -> None:
    topic = kafka.topic()
    with kafka.transaction() as transaction:
        assert transaction.produce(topic, "one", "two", key="k") == [(0, 0), (0, 1)]
        transaction.commit_offsets(kafka_group, {(topic, 0): 1})
        assert committed(kafka, topic) == []
        assert kafka.committed(kafka_group) == {}
        (seen,) = (t for t in kafka.transactions() if t.transactional_id == transaction.transactional_id)
        assert seen.is_open
        assert (topic, 0) in seen.partitions
    assert committed(kafka, topic) == [b"one", b"two"]
    assert kafka.committed(kafka_group) == {(topic, 0): 1}


def test_an_exception_aborts(kafka: Kafka) -> None:
    topic = kafka.topic()

    def fail() -> None:
        with kafka.transaction() as transaction:
            transaction.produce(topic, "never")
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        fail()
    kafka.produce(topic, "seen")
    assert committed(kafka, topic) == [b"seen"]
    assert len(kafka.consume(topic)) == 2


def test_one_block_may_have_several_transactions(kafka: Kafka) -> None:
    topic = kafka.topic()
    with kafka.transaction() as transaction:
        for number in range(4):
            transaction.produce(topic, str(number))
            if number % 2:
                transaction.abort()
            else:
                transaction.commit()
    assert committed(kafka, topic) == [b"0", b"2"]


def test_same_transactional_id_fences_the_earlier_producer(kafka: Kafka) -> None:
    topic = kafka.topic()
    with pytest.raises(RequestFailed, match=r"EPOCH|FENCED"), kafka.transaction("the-one") as old:  # noqa: PT012
        old.produce(topic, "old")
        with kafka.transaction("the-one") as new:
            new.produce(topic, "new")
        old.produce(topic, "too late")
    assert committed(kafka, topic) == [b"new"]


def test_topics_created_in_a_transaction_are_tracked_for_cleanup(kafka: Kafka, kafka_group: str) -> None:
    with kafka.transaction() as transaction:
        transaction.produce(f"made-by-{kafka_group}", "x")
    assert kafka.made_topics() == [f"made-by-{kafka_group}"]
