"""Tests of the payment service against a real broker."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest
from confluent_kafka import KafkaException
from service import GROUP, MAX_ATTEMPTS, ProviderUnavailableError, run

ORDER = json.dumps({"id": "A1", "cents": 450})
RECEIPT = json.dumps({"order": "A1", "cents": 450})


@pytest.fixture
def charge():
    """A mock of the payment provider."""
    return Mock()


@pytest.fixture
def service(kafka, charge):
    """Run the service in a thread, and yield its future."""
    for topic in ("orders", "receipts", "orders.dlq"):
        kafka.topic(topic)
    stop = threading.Event()
    with ThreadPoolExecutor() as executor:
        yield executor.submit(run, kafka.bootstrap_servers, charge, stop, backoff_s=0.01)
        stop.set()


def test_a_temporary_failure_is_retried(kafka, service, charge):
    charge.side_effect = [ProviderUnavailableError("timeout"), None]
    kafka.produce("orders", ORDER)
    kafka.wait_until_consumed(GROUP, "orders")
    kafka.assert_produced("receipts", RECEIPT, times=1)
    assert kafka.consume("orders.dlq") == []


def test_an_order_becomes_a_dead_letter_after_the_last_attempt(kafka, service, charge):
    charge.side_effect = ProviderUnavailableError("timeout")
    kafka.produce("orders", ORDER)
    kafka.wait_until_consumed(GROUP, "orders")
    (dead_letter,) = kafka.assert_produced("orders.dlq", ORDER, times=1)
    assert dict(dead_letter.headers) == {
        "dlq.topic": b"orders",
        "dlq.partition": b"0",
        "dlq.offset": b"0",
        "dlq.error": b"timeout",
    }
    assert charge.call_count == MAX_ATTEMPTS


def test_invalid_orders_do_not_block_later_ones(kafka, service, charge):
    kafka.produce("orders", "not JSON", '{"id": "A0"}', None, ORDER)
    kafka.wait_until_consumed(GROUP, "orders")
    assert [record.value for record in kafka.consume("orders.dlq")] == [b"not JSON", b'{"id": "A0"}', None]
    charge.assert_called_once_with("A1", 450)


def test_the_offset_is_not_committed_if_the_dead_letter_is_rejected(kafka, service):
    with kafka.cluster.fault("produce", topic="orders.dlq", error="MESSAGE_TOO_LARGE"):
        kafka.produce("orders", "not JSON")
        with pytest.raises(KafkaException, match="MSG_SIZE_TOO_LARGE"):
            service.result(timeout=60)
    assert kafka.committed(GROUP) == {}
