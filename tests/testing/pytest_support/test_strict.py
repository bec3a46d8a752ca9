"""`strict` under pytest, with a real service that logs its exceptions and goes on."""

import re

import pytest

from tests.testing.pytest_runs import run

pytestmark = pytest.mark.slow

SERVICE = """
import json, logging, os
from confluent_kafka import Consumer, Producer

servers = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
consumer, producer = Consumer({**servers, "group.id": "billing"}), Producer(servers)
consumer.subscribe(["orders"])
logging.error("no configuration file")
while True:
    if (order := consumer.poll(1)) is None or order.error():
        continue
    try:
        json.loads(order.value())["cups"]
    except Exception:
        logging.exception("cannot bill")
    producer.produce("invoices", order.value())
    producer.flush()
"""
SUITE = """
import asyncio
import pytest
from blumfeld.testing import Cluster

@pytest.fixture(scope="session")
def billing(kafka_session):
    with kafka_session.run("python billing.py", reads="orders", strict=True) as service:
        yield service

def order(kafka, value):
    kafka.produce("orders", value)
    kafka.assert_produced("invoices", value)

def test_bug(kafka, billing):
    order(kafka, {})

def test_valid(kafka, billing):
    order(kafka, {"cups": 1})

def test_expected(kafka, billing):
    billing.expect_error("JSONDecodeError")
    asyncio.run(kafka.aio.produce("orders", "not JSON"))

def test_bug_beside_another_cluster(kafka, billing):
    with Cluster():
        pass
    order(kafka, {})

def test_fault(kafka, billing):
    kafka.cluster.clock.advance(1)
    order(kafka, {})

def test_after_the_fault(kafka, billing):
    order(kafka, {})

def test_bug_after_the_recovery(kafka, billing):
    order(kafka, {})
"""


def test_an_exception_fails_only_its_own_test(tmp_path):
    output = run(tmp_path, "-rf", "-o", "kafka_isolation=records", code=1, billing=SERVICE, test_billing=SUITE)
    failed = re.findall(r"^FAILED \S*::(\w+)", output, re.MULTILINE)
    assert failed == ["test_bug", "test_bug_beside_another_cluster", "test_bug_after_the_recovery"], output
    assert "KeyError: 'cups'\nIf that is intended" in output
    assert "test_fault: `python billing.py` printed an error after a fault" in output


def test_the_first_record_ends_a_start(tmp_path):
    suite = """
import pytest

@pytest.mark.parametrize("order", [{"cups": 1}, {}], ids=["valid", "bug"])
def test_waiting(kafka, order):
    kafka.produce("orders", order)
    kafka.run("python billing.py", reads="orders", strict=True)
    kafka.assert_produced("invoices", order)
"""
    service = SERVICE.replace('"group.id": "billing"', '"group.id": str(os.getpid()), "auto.offset.reset": "earliest"')
    output = run(tmp_path, "-rf", code=1, billing=service, test_billing=suite)
    assert re.findall(r"^FAILED \S*::(\S+)", output, re.MULTILINE) == ["test_waiting[bug]"], output
    assert re.findall(r"printed (\d+) doubtful", output) == ["2"], output


def test_under_chaos_an_exception_gives_a_note(tmp_path):
    suite = SUITE.partition("def test_valid")[0].replace('invoices", value', 'invoices", value, timeout=30')
    output = run(tmp_path, "--kafka-chaos", billing=SERVICE, test_billing=suite)
    assert output.count("strict fails nothing") == 1
