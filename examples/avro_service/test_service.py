"""Tests that share one running service. Each test still starts with empty topics."""

from pathlib import Path

import pytest
from service import ORDER


@pytest.fixture(scope="session")
def service(kafka_session):
    with kafka_session.run("python service.py", reads="orders", cwd=Path(__file__).parent) as running:
        yield running


@pytest.fixture(autouse=True)
def order_schema(service, kafka_registry):
    """Register the schema with which `kafka.produce` encodes orders."""
    kafka_registry.register("orders-value", ORDER)


def invoices(kafka):
    """Wait until the service has processed every order, and return the invoices."""
    kafka.wait_until_consumed("billing", "orders")
    return [record.value for record in kafka.consume("invoices", decode=True)]


def test_an_order_is_billed(kafka):
    kafka.produce("orders", {"id": "A1", "quantity": 2, "unit_cents": 450})
    kafka.wait_until_consumed("billing", "orders")
    kafka.assert_produced("invoices", {"order": "A1", "total_cents": 900}, key="A1", times=1)


def test_orders_are_billed_in_order(kafka):
    kafka.produce("orders", *({"id": f"B{number}", "quantity": number, "unit_cents": 100} for number in range(3)))
    assert invoices(kafka) == [{"order": f"B{number}", "total_cents": 100 * number} for number in range(3)]


def test_an_invalid_order_does_not_block_the_next_one(kafka):
    kafka.produce("orders", b"two coffees, please", {"id": "C1", "quantity": 1, "unit_cents": 300})
    assert invoices(kafka) == [{"order": "C1", "total_cents": 300}]
    kafka.assert_produced("orders.dlq", b"two coffees, please", times=1)


def test_an_order_with_a_newer_schema_is_billed(kafka, kafka_registry):
    note = {"name": "note", "type": "string", "default": ""}
    kafka_registry.register("orders-value", {**ORDER, "fields": [*ORDER["fields"], note]})
    kafka.produce("orders", {"id": "D1", "quantity": 4, "unit_cents": 50, "note": "no sugar"})
    assert invoices(kafka) == [{"order": "D1", "total_cents": 200}]
