"""Tests that interrupt the processor in the middle of a transaction."""

import json
import time
from contextlib import closing

import pytest
from confluent_kafka import KafkaException
from processor import GROUP, Processor

INVOICE = json.dumps({"order": "A1", "total_cents": 900})


@pytest.fixture(autouse=True)
def one_order(kafka):
    kafka.topic("invoices")
    kafka.produce("orders", json.dumps({"id": "A1", "quantity": 2, "unit_cents": 450}))


def write_invoice(processor):
    """Poll until the processor has written an invoice without committing it, and return the order."""
    deadline = time.monotonic() + 60
    while (order := processor.write_invoice()) is None:
        assert time.monotonic() < deadline, "the processor received no order"
    return order


def assert_invoiced_once(kafka):
    kafka.assert_committed(GROUP, "orders", 1, timeout=30)
    kafka.assert_produced("invoices", INVOICE, times=1, read_committed=True, timeout=30)


def test_a_crash_before_the_commit_causes_no_duplicate(kafka):
    with closing(Processor(kafka.bootstrap_servers)) as crashed:
        write_invoice(crashed)
    with closing(Processor(kafka.bootstrap_servers)) as restarted:
        restarted.commit(write_invoice(restarted))
    kafka.assert_produced("invoices", INVOICE, times=2)  # the log also holds the aborted copy
    assert_invoiced_once(kafka)


def test_a_replaced_processor_cannot_commit(kafka):
    with closing(Processor(kafka.bootstrap_servers)) as old:
        order = write_invoice(old)
        with closing(Processor(kafka.bootstrap_servers)) as new:
            new.commit(write_invoice(new))
            with pytest.raises(KafkaException, match="FENCED"):
                old.commit(order)
    assert_invoiced_once(kafka)


@pytest.mark.kafka(brokers=3)
def test_a_transaction_survives_the_loss_of_the_partition_leader(kafka):
    with closing(Processor(kafka.bootstrap_servers)) as processor:
        order = write_invoice(processor)
        kafka.cluster.brokers[kafka.leaders("invoices")[0]].kill()
        processor.commit(order)
    assert_invoiced_once(kafka)
