"""Tests of the notes about transactions, removed subjects, enum groups and released errors.

Each suite is a table: a test gets a note exactly if its name contains `noted`.
"""

import re

import pytest

from tests.testing.pytest_runs import run

pytestmark = pytest.mark.slow


def run_table(directory, suite, *options):
    """Run a suite, assert that the right tests have a note, and return the notes by test."""
    output = run(directory, "-v", "-p", "no:asyncio", "-W", "error::UserWarning", *options, test_it=suite)
    results, _, summary = output.partition("Kafka notes")
    notes = dict(re.findall(r"::(test_\S+): (.*)", summary))
    assert notes.keys() == set(re.findall(r"::(test_noted\S+)", results)), output
    return notes


TRANSACTIONS = """
import asyncio, pytest
from confluent_kafka import Producer
from blumfeld.testing import Kafka, unique_name

def write(kafka, topic, value="tea", partition=0):
    producer = Producer({"bootstrap.servers": kafka.bootstrap_servers, "transactional.id": unique_name()})
    producer.list_topics(topic, timeout=60)
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce(topic, value, partition=partition)
    producer.flush()
    return producer

@pytest.fixture
def topic(kafka):
    return kafka.topic(partitions=2)

def test_own_transactions(kafka, topic):
    with Kafka(kafka.bootstrap_servers) as other, other.transaction() as transaction:
        for value in "tea", "coffee":
            transaction.produce(topic, value)
            kafka.assert_produced(topic, value)
            transaction.abort()
            kafka.assert_produced(topic, value)

def test_noted_aborted(kafka, topic):
    write(kafka, topic).abort_transaction()
    write(kafka, topic, "coffee").commit_transaction()
    kafka.assert_produced(topic, "tea", times=1)

def test_noted_aborted_before_a_commit_of_the_same_producer(kafka, topic):
    producer = write(kafka, topic)
    producer.abort_transaction()
    producer.begin_transaction()
    producer.produce(topic, "coffee", partition=0)
    producer.commit_transaction()
    kafka.assert_produced(topic, "coffee", read_committed=True)
    kafka.assert_produced(topic, "tea")

def test_noted_open(kafka, topic):
    producers = [write(kafka, topic, partition=each) for each in (0, 1)]
    asyncio.run(kafka.aio.assert_produced(topic, times=2, decode=True))

def test_noted_aborted_later(kafka, topic):
    producer = write(kafka, topic)
    kafka.assert_produced(topic)
    producer.abort_transaction()

def test_committed_later_and_next_transaction_open(kafka, topic):
    producer = write(kafka, topic)
    kafka.assert_produced(topic)
    producer.commit_transaction()
    producer.begin_transaction()
    producer.produce(topic, "tea", partition=0)
    producer.flush()

def test_one_match_committed_behind_an_open_transaction(kafka, topic):
    producer = write(kafka, topic)
    write(kafka, topic).commit_transaction()
    kafka.assert_produced(topic, times=2)

def test_one_match_without_a_transaction(kafka, topic):
    producer = write(kafka, topic)
    kafka.produce(topic, "tea", partition=0)
    kafka.assert_produced(topic, times=2)

def test_explicit(kafka, topic):
    write(kafka, topic).abort_transaction()
    kafka.assert_produced(topic, read_committed=False)

def test_noted_without_extra_requests(kafka, topic):
    def requests(**options):
        kafka.cluster.clear_requests()
        kafka.assert_produced(topic, **options)
        return [each.api for each in kafka.cluster.requests(client_id="blumfeld-testing") if each.api != "API_VERSIONS"]

    producer = write(kafka, topic)
    assert requests() == requests(read_committed=False) != []

@pytest.mark.parametrize("event", ["delete", "pause", "kill"])
def test_unknown_outcome(kafka, topic, event):
    producer = write(kafka, topic)
    kafka.assert_produced(topic)
    kafka.delete_topic(topic) if event == "delete" else getattr(kafka.cluster.broker, event)()
"""


@pytest.mark.parametrize("mode", ["records", "reset"])
def test_matches_that_are_not_committed(tmp_path, mode):
    notes = run_table(tmp_path, TRANSACTIONS, "-o", f"kafka_isolation={mode}")
    assert "transaction was aborted," in notes["test_noted_aborted"]
    assert "transaction was aborted," in notes["test_noted_aborted_later"]
    assert "transaction was still open" in notes["test_noted_open"]


SUBJECTS = """
import pytest
from blumfeld.schemas.registry_client import RegistryClient

pytestmark = pytest.mark.usefixtures("kafka_registry")
TEXT = '"string"'

def register_as_a_serializer(kafka, topic):
    RegistryClient(kafka.registry.url).register(f"{topic}-value", TEXT, "AVRO", ())

@pytest.fixture(scope="session")
def shared(kafka_broker):
    kafka_broker.start_registry().register("shared-value", TEXT)

def test_first(kafka):
    kafka.registry.register("own-value", TEXT)
    kafka.produce("own", "tea")
    kafka.seed({"schemas": {"seeded-value": {"schema": TEXT}}})
    register_as_a_serializer(kafka, "orders")
    register_as_a_serializer(kafka, "deleted")
    kafka.produce("deleted", "tea")
    kafka.registry.delete_subject("deleted-value")
    kafka.produce("deleted", "tea")

@pytest.mark.parametrize("topic", ["own", "seeded", "deleted", "never"])
def test_no_subject_to_rely_on(kafka, topic):
    kafka.produce(topic, "tea")

def test_advice(kafka):
    kafka.produce("orders", b"tea", None)
    kafka.registry.register("orders-value", TEXT)
    kafka.produce("orders", "tea")

def test_noted_after_the_cleanup(kafka):
    kafka.produce("orders", "tea")
    register_as_a_serializer(kafka, "own")

def test_noted_once_a_serializer_has_taken_over(kafka):
    kafka.produce("own", "tea")

def test_noted_after_an_empty_restart(kafka, shared):
    kafka.cluster.restart()
    kafka.produce("shared", "tea")
"""


@pytest.mark.parametrize("mode", ["topics", "reset"])
def test_removed_subjects(tmp_path, mode):
    notes = run_table(tmp_path, SUBJECTS, "-o", f"kafka_isolation={mode}")
    assert "removed the subject orders-value" in notes["test_noted_after_the_cleanup"]


GROUPS = """
from enum import Enum
import pytest

@pytest.fixture
def group(kafka, kafka_group):
    kafka.produce("payments", "done", "bad")
    return Enum(kafka_group, {"BILLING": kafka_group}, type=str).BILLING

def commit(kafka, group, offset):
    with kafka.transaction() as transaction:
        transaction.commit_offsets(group, {("payments", 0): offset})

def test_noted_past_the_copy(kafka, group):
    commit(kafka, group, 1)
    commit(kafka, str(group), 2)
    kafka.assert_committed(group, "payments", 1)

def test_noted_without_a_copy(kafka, group):
    commit(kafka, str(group), 2)
    assert kafka.committed(group) == {}

def test_consumer_uses_the_value(kafka, kafka_session, group):
    commit(kafka_session, group, 1)
    commit(kafka, group.value, 2)
    kafka.assert_committed(group, "payments", 2)
"""


def test_commits_under_the_alias_of_an_enum_member(tmp_path):
    assert ".BILLING" in run_table(tmp_path, GROUPS)["test_noted_past_the_copy"]


FAULTS = """
import pytest
from confluent_kafka import Producer

@pytest.fixture
def send(kafka, kafka_topic):
    producer = Producer({"bootstrap.servers": kafka.bootstrap_servers})

    def send(**effects):
        with kafka.cluster.fault("produce", **effects) as fault:
            producer.produce(kafka_topic, "tea")
            kafka.wait_until(lambda: fault.times)
        return producer

    yield send

def test_noted_error(send):
    send(delay=200, error="TOPIC_AUTHORIZATION_FAILED")

def test_noted_close(send):
    send(delay=200, close=True)

def test_only_a_delay(send):
    send(delay=200)

def test_awaited_error(send):
    send(delay=0.01, error="TOPIC_AUTHORIZATION_FAILED").flush()
"""


def test_requests_that_fail_when_the_teardown_releases_them(tmp_path):
    assert "TOPIC_AUTHORIZATION_FAILED" in run_table(tmp_path, FAULTS)["test_noted_error"]
