"""Ordinary tests that inject no faults. Each one runs against the buggy and the fixed version of a service."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module

import pytest


@pytest.fixture(params=["buggy", "fixed"])
def load(request):
    """Return a function that imports one version of a service."""
    return lambda name: import_module(f"{request.param}.{name}")


def consume_all(kafka, service, group, topic, state):
    """Run a service until it has committed the end of a topic, and raise its exception if it crashes."""
    stop, end = threading.Event(), kafka.offsets(topic)[0]
    with ThreadPoolExecutor() as executor:
        running = executor.submit(service.run, kafka.bootstrap_servers, group, state, stop)
        try:
            kafka.wait_until(lambda: running.done() or kafka.committed(group) == {(topic, 0): end}, timeout=60)
        finally:
            stop.set()
        running.result()


def test_each_order_is_placed_once(kafka, load):
    kafka.topic("orders")
    load("checkout").place_orders(kafka.bootstrap_servers, ["A1", "A2"])
    assert [record.value for record in kafka.consume("orders")] == [b"A1", b"A2"]


def test_payments_add_up(kafka, kafka_group, load):
    kafka.produce("payments", json.dumps({"id": "P1", "cents": 450}))
    entries = []
    consume_all(kafka, load("ledger"), kafka_group, "payments", entries)
    assert sum(entry["cents"] for entry in entries) == 450


def test_the_latest_stock_level_is_stored(kafka, kafka_group, load):
    kafka.produce("stock", "12", "11", key="coffee")
    levels = {}
    consume_all(kafka, load("stock"), kafka_group, "stock", levels)
    assert levels == {"coffee": 11}
