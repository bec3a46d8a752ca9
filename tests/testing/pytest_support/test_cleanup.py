"""Tests that the cleanup after a test does not depend on how and when its fixtures are requested."""

from __future__ import annotations

import pytest

from tests.testing.pytest_runs import run

SUITE = """
from itertools import permutations

import pytest
import pytest_asyncio
from confluent_kafka import Consumer

from blumfeld.testing import Kafka

def send(servers, topic="signups"):
    with Kafka(servers) as client:
        client.produce(topic, "hello")

def serve(servers):
    send(servers)
    yield
    with Kafka(servers) as client:
        client.assert_produced("signups", times=1)
        client.produce("farewells", "bye")

def check(kafka):
    kafka.assert_produced("signups", times=1)
    assert "farewells" not in kafka.topics()

@pytest.fixture
def service(kafka_clients):
    yield from serve(kafka_clients.confluent["bootstrap.servers"])

@pytest.fixture
async def anyio_service(kafka_bootstrap_servers):
    for _ in serve(kafka_bootstrap_servers):
        yield

@pytest_asyncio.fixture
async def asyncio_service(kafka_bootstrap_servers):
    for _ in serve(kafka_bootstrap_servers):
        yield

@pytest.fixture
def anyio_backend():
    return "asyncio"

twice = pytest.mark.parametrize("run", [1, 2])
MARKS = [(), pytest.mark.kafka(keep_data=True)]

@pytest.fixture(scope="session")
def menu(request):
    broker = request.getfixturevalue("kafka_broker")
    broker.kafka.produce("menu", "tea")

@twice
def test_broker_that_starts_during_the_test(request, run):
    request.getfixturevalue("menu")
    send(request.getfixturevalue("kafka_bootstrap_servers"))
    kafka = request.getfixturevalue("kafka")
    check(kafka)
    kafka.assert_produced("menu", times=1)

@pytest.mark.parametrize("order", [
    pytest.param(order, marks=mark) for mark in MARKS for order in permutations(["service", "kafka", "kafka_topic"])
])
def test_every_order(request, order):
    check({name: request.getfixturevalue(name) for name in order}["kafka"])

@pytest.fixture
def skipping(service):
    pytest.skip("before kafka is set up")

def test_unfinished_setup(skipping, kafka):
    raise AssertionError

@twice
def test_service_first(service, kafka, run):
    check(kafka)

@pytest.mark.kafka(keep_data=True)
def test_marked_test_writes_to_the_shared_broker(kafka, kafka_broker):
    kafka_broker.kafka.produce("signups", "hello")
    check(kafka_broker.kafka)

class TestAutouse:
    @pytest.fixture(autouse=True)
    def signed_up(self, kafka_broker):
        kafka_broker.kafka.produce("signups", "hello")

    @twice
    def test_autouse(self, kafka, run):
        check(kafka)

@twice
@pytest.mark.asyncio
async def test_asyncio(asyncio_service, kafka, run):
    check(kafka)

@twice
@pytest.mark.anyio
async def test_anyio(anyio_service, kafka, run):
    check(kafka)

@pytest.fixture(scope="module")
def prices(kafka_broker):
    kafka_broker.kafka.produce("prices", "3")
    kafka_broker.start_registry().register("price", '"int"')

@pytest.fixture
def late(request, service, kafka_broker, run):
    kafka_broker.start_registry().register(f"run-{run}", '"string"')
    request.getfixturevalue("prices")

@pytest.mark.parametrize("run", [1, 2, 3])
def test_wider_scope_in_the_middle(late, kafka, kafka_registry, run):
    check(kafka)
    kafka.assert_produced("prices", times=1)
    assert kafka_registry.subjects() == ["price", f"run-{run}"]

@twice
def test_without_kafka_nothing_is_deleted(kafka_broker, kafka_clients, run):
    kafka_broker.kafka.produce("kept", "x")
    kafka_broker.kafka.assert_produced("kept", times=run)

@pytest.fixture(scope="class")
def committing(kafka_bootstrap_servers):
    settings = {"group.id": "shop", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": kafka_bootstrap_servers, **settings})
    yield consumer
    try:
        consumer.commit(asynchronous=False)
    finally:
        consumer.close()

class TestCommitAtTeardown:
    def test_read(self, kafka, committing):
        committing.subscribe(["kept", kafka.topic()])
        assert committing.poll(30).value() == b"x"

    def test_without_kafka(self):
        pass

@pytest.mark.kafka(keep_data=True)
def test_outage_with_kept_data(service, kafka):
    kafka.cluster.stop()
    kafka.cluster.start()
    check(kafka)
    kafka.cluster.kill()

@twice
def test_kill(kafka, run):
    kafka.produce("menu", "cake")
    kafka.produce("orders", "tea")
    kafka.cluster.kill()
"""


@pytest.mark.slow
def test_topics_and_schemas_belong_to_the_scope_that_created_them(tmp_path):
    options = ("-q", "-n1", "-W", "error::UserWarning", "-o", "asyncio_default_fixture_loop_scope=function")
    output = run(tmp_path, *options, test_suite=SUITE)
    assert "33 passed, 1 skipped" in output
    (warning,) = [line for line in output.partition("Kafka warnings")[2].splitlines() if "::" in line]
    assert (
        "test_kill[1]: the broker restarted empty, so assertions no longer see the records of menu, prices." in warning
    )


LATE_SUITE = """
import asyncio
import os
from unittest import mock

import pytest

from blumfeld.control.client import Control
from blumfeld.testing import Kafka, SchemaRegistry

addresses = {}

def write(name):
    with Kafka(addresses["servers"]) as client:
        client.produce(name, "hello")
    SchemaRegistry(addresses["registry"]).register(name, '"int"')

def test_start(kafka, kafka_registry):
    addresses.update(servers=kafka.bootstrap_servers, registry=kafka_registry.url)

@pytest.fixture(scope="class")
def calls():
    with mock.patch.object(asyncio, "run_coroutine_threadsafe") as first, mock.patch.object(Control, "call") as second:
        yield first, second

class TestWithoutKafka:
    @pytest.mark.parametrize("run", [1, 2])
    def test_no_calls(self, calls, request, tmp_path, capsys, run):
        assert [mocked.call_count for mocked in calls] == [0, 0]

def test_with_the_address_only(kafka_bootstrap_servers):
    write("of-a-client")

def test_without_fixtures():
    write("of-a-test")

@pytest.fixture(scope="module")
def wide():
    write("of-a-module")

@pytest.fixture
def early(request):
    write("early")
    request.getfixturevalue("wide")

def test_late_request(early, request):
    write("in-the-body")
    assert "early" in request.getfixturevalue("kafka").topics()

def test_what_is_left(kafka, kafka_registry):
    expected = ["of-a-module"] if "SERVERS" in os.environ else ["of-a-client", "of-a-module", "of-a-test"]
    assert kafka.topics() == kafka_registry.subjects() == expected
"""
DOCTESTS = """
def first():
    '''
    >>> _ = getfixture("kafka").produce("orders", "tea")
    '''

def second():
    '''
    >>> "orders" in getfixture("kafka").topics()
    False
    '''
"""


@pytest.mark.slow
@pytest.mark.parametrize("options", [(), ("-o", "blumfeld_env=SERVERS")], ids=["fixtures", "blumfeld_env"])
def test_a_test_causes_no_calls_until_it_requests_a_fixture(tmp_path, options):
    assert "9 passed" in run(tmp_path, "--doctest-modules", *options, test_a=LATE_SUITE, test_b=DOCTESTS)


ENSURING_SUITE = """
from contextlib import closing

import pytest
from confluent_kafka import Consumer

@pytest.fixture(scope="module")
def consumer(kafka_bootstrap_servers):
    settings = {"bootstrap.servers": kafka_bootstrap_servers, "group.id": "shop", "heartbeat.interval.ms": 100}
    with closing(Consumer(settings)) as consumer:
        yield consumer

@pytest.fixture
def ensured(kafka_broker):
    kafka_broker.kafka.produce("orders", "tea")
    kafka_broker.kafka.produce("unread", "tea")

def test_first(consumer, ensured, kafka):
    kafka.produce("own", "tea")
    consumer.subscribe(["orders", "own"])
    kafka.wait_until(lambda: consumer.poll(0.05) is None and consumer.assignment())

def test_second(consumer, kafka):
    assert kafka.topics() == ["orders", "unread"]
"""


@pytest.mark.slow
def test_fixture_topics_are_kept_on_request_and_a_failure_names_the_option(tmp_path):
    output = run(tmp_path, test_suite=ENSURING_SUITE, code=1)
    assert "1 failed, 1 passed" in output
    assert "the cleanup deleted orders while a consumer" in output
    assert "`kafka_keep_fixture_topics = true`" in output
    assert "2 passed" in run(tmp_path, "-o", "kafka_keep_fixture_topics=true")
    assert "expected true or false" in run(tmp_path, "-o", "kafka_keep_fixture_topics=maybe", code=4)


@pytest.mark.slow
def test_an_isolated_block_in_a_test_deletes_only_its_own_topics(kafka_cluster):
    cluster = kafka_cluster()
    with cluster.isolated():
        cluster.kafka.topic("outer")
        with cluster.isolated():
            cluster.kafka.topic("inner")
        assert cluster.kafka.topics() == ["outer"]
    assert cluster.kafka.topics() == []


IMPORTING_SUITE = """
import os

import pytest

from blumfeld.testing import Kafka

with Kafka(os.environ["SERVERS"]) as client:
    client.produce("menu", "tea")
    client.topic("orders")

@pytest.mark.parametrize("run", [1, 2])
def test_order(kafka, run):
    kafka.produce("orders", "tea")
    assert kafka.consume("orders") and kafka.consume("menu")
"""


@pytest.mark.slow
def test_the_summary_names_a_topic_of_the_import_that_has_old_records(tmp_path):
    output = run(tmp_path, "-o", "blumfeld_env=SERVERS", test_suite=IMPORTING_SUITE)
    assert output.count("held records of an earlier test") == output.count("read the topic orders") == 1
    assert "held records" not in run(tmp_path, "-o", "blumfeld_env=SERVERS", "-o", "kafka_isolation=reset")
