"""Ordinary tests that inject no faults. Each one runs against the buggy and the fixed version of a service."""

import json
import shutil
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from pathlib import Path

import pytest

HERE = Path(__file__).parent


@pytest.fixture(params=["buggy", "fixed"])
def version(request):
    return request.param


@pytest.fixture
def load(version):
    """Return a function that imports one version of a service."""
    return lambda name: import_module(f"{version}.{name}")


def consume_all(kafka, service, group, topic, *state):
    """Run a service until it has committed the end of a topic, and raise its exception if it crashes."""
    stop, end = threading.Event(), kafka.offsets(topic)[0]
    with ThreadPoolExecutor() as executor:
        running = executor.submit(service.run, kafka.bootstrap_servers, group, *state, stop)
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


def test_no_signup_is_lost(kafka, load):
    signup = load("signup")
    for topic in signup.TOPICS:
        kafka.topic(topic)
    signup.announce(kafka.bootstrap_servers, "ada")
    for topic in signup.TOPICS:
        assert {record.value for record in kafka.consume(topic)} == {b"ada"}, topic


def test_each_sale_is_invoiced_once(kafka, kafka_group, load):
    kafka.topic("invoices")
    kafka.produce("sales", "S1")
    consume_all(kafka, load("billing"), kafka_group, "sales")
    kafka.consume("invoices", read_committed=True, count=1)  # waits for the transaction's commit marker
    assert [record.value for record in kafka.consume("invoices", read_committed=True)] == [b"invoice for S1"]


def test_the_last_parcel_status_wins(kafka, version):
    node = shutil.which("node")
    find_kafkajs = [node, "-e", "require.resolve('kafkajs')"]
    if not node or subprocess.run(find_kafkajs, cwd=HERE, check=False).returncode:  # noqa: S603
        pytest.skip("needs Node.js and `npm install`")
    kafka.topic("parcels")
    command = [node, HERE / version / "tracking.js", kafka.bootstrap_servers, "P1", "shipped", "delivered"]
    subprocess.run(command, check=True, timeout=60)  # noqa: S603
    assert kafka.consume("parcels")[-1].value == b"delivered"
