"""Tests of the notes about doubtful passes, and of the plugin's part in the mode `records`."""

from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from blumfeld.node.ports import free_port
from blumfeld.testing import Kafka
from blumfeld.testing.pytest_support.summary import SummarySection
from blumfeld.testing.pytest_support.unisolated_tests import note_unisolated_tests
from tests.testing.pytest_runs import run

PLAIN = ("-q", "-p", "no:asyncio")


def section():
    return SummarySection(SimpleNamespace(pluginmanager=SimpleNamespace(register=lambda *_: None)), "notes", "Notes")


def notes_of(output):
    return [line for line in output.partition("Kafka notes")[2].splitlines() if "::" in line and "FAILED" not in line]


@pytest.mark.parametrize("withdraws_first", [True, False])
def test_a_withdrawn_note_is_omitted_in_any_order(withdraws_first):
    notes = section()
    steps = [lambda: notes.withdraw("a"), lambda: notes.add_for_first_test("gone", "a")]
    for step in steps if withdraws_first else reversed(steps):
        step()
    notes.add_for_first_test("first", "b")
    notes.add_for_first_test("second", "b")
    assert notes.lines == ["first"]


@pytest.mark.parametrize(
    ("first", "between", "second", "is_noted"),
    [
        (["PRODUCE a"], [], ["API_VERSIONS", "FETCH a"], True),
        (["PRODUCE a"], [], ["PRODUCE a", "FETCH a"], True),
        (["PRODUCE a"], [], ["FETCH a"], False),  # an idle service during a unit test
        (["PRODUCE a"], [], ["PRODUCE b", "FETCH b"], False),
        ([], [], ["PRODUCE a", "FETCH a"], False),
        ([], ["PRODUCE a"], ["LIST_OFFSETS a", "FETCH a"], False),  # a wider-scoped fixture has written
        (["LIST_OFFSETS a", "FETCH a"], [], ["PRODUCE a"], False),
    ],
)
def test_tests_without_fixtures_are_noted_only_if_one_reads_what_an_earlier_one_wrote(first, between, second, is_noted):
    requests = [
        SimpleNamespace(api=text.split()[0], topics=text.split()[1:], at=datetime.fromtimestamp(at_s, UTC))
        for at_s, texts in ((1.5, first), (2.5, between), (3.5, second))
        for text in texts
    ]
    notes, cluster = section(), SimpleNamespace(requests=lambda api: requests)
    note_unisolated_tests(cluster, [("one", [(1000, 2000)]), ("skipped", []), ("two", [(3000, 4000)])], notes)
    assert [line.partition(":")[0] for line in notes.lines] == ["two"] * is_noted


CLIENT = """
import os, pytest
from blumfeld.testing import Kafka

def connect(servers):
    from confluent_kafka import Producer
    Producer({"bootstrap.servers": servers}).list_topics(timeout=30)
"""

OTHER_BROKER = """
def test_unit(monkeypatch):
    monkeypatch.setenv("BROKERS", "unused:1")

def test_self_contained(kafka):
    kafka.produce("orders", "tea")
    kafka.assert_not_produced("orders", "coffee", timeout=0)

def test_same_broker(kafka, monkeypatch):
    monkeypatch.setenv("BROKERS", kafka.bootstrap_servers.replace("127.0.0.1", "localhost"))
    kafka.produce("orders", "tea")
    kafka.assert_produced("invoices", times=0)

@pytest.mark.parametrize("run", [1, 2])
def test_replaced(kafka, monkeypatch, run):
    monkeypatch.setenv("BROKERS", "laptop:1")
    kafka.assert_not_produced(kafka.topic(), timeout=0)

def test_service(kafka):
    if os.environ["CONNECTS"] == "True":
        connect(kafka.bootstrap_servers)
"""


@pytest.mark.slow
@pytest.mark.parametrize(("connects", "workers"), [(False, "0"), (True, "2")])
def test_a_negative_assertion_is_noted_if_the_service_used_another_broker(connects, workers, tmp_path, monkeypatch):
    monkeypatch.setenv("CONNECTS", str(connects))
    options = ("-n", workers, "-W", "error", "-o", "blumfeld_env=BROKERS")
    notes = notes_of(run(tmp_path, *PLAIN, *options, test_suite=CLIENT + OTHER_BROKER))
    if not connects:
        assert notes.pop(0).startswith("test_suite.py::test_same_broker: a negative assertion passed, but no client")
    (replaced,) = notes
    assert "test_replaced" in replaced
    assert "while BROKERS did not have the address" in replaced


EARLIER_RECORDS = """
from confluent_kafka import Consumer, Producer, TopicPartition
import time

SERVERS = "127.0.0.1:" + os.environ["PORT"]
connect(SERVERS)
stamps = []

def send(topic, **options):
    producer = Producer({"bootstrap.servers": SERVERS})
    producer.produce(topic, "x", **options)
    assert producer.flush(30) == 0

@pytest.fixture(scope="session")
def receipts(kafka_broker):
    kafka_broker.kafka.topic("receipts")

@pytest.mark.parametrize("run", [1, 2])
def test_lasting_topic(kafka, receipts, run):
    send("receipts")
    stamps.append(kafka.consume("receipts")[-1].timestamp)
    print("lasting", len(kafka.consume("receipts")))

def test_late_record(kafka):
    send("reminders", timestamp=next(stamp for stamp in (stamps[0], stamps[0] + 1) if stamp % 1000))
    print("late", len(kafka.consume("reminders")))

@pytest.mark.parametrize("run", [1, 2])
def test_no_fixture(run):
    send("invoices")
    consumer = Consumer({"bootstrap.servers": SERVERS, "group.id": "test", "fetch.wait.max.ms": 10})
    consumer.assign([TopicPartition("invoices", 0, 0)])
    print("unclaimed", consumer.poll(30).offset())
    consumer.close()
"""


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["topics", "records"])
def test_earlier_records_are_noted_or_removed_with_a_broker_that_starts_early(mode, tmp_path, monkeypatch):
    monkeypatch.setenv("PORT", port := str(free_port("127.0.0.1")))
    options = ("-s", "-o", f"kafka_isolation={mode}", "-o", f"blumfeld_broker=port={port}\nstart=early")
    output = run(tmp_path, *PLAIN, *options, test_suite=CLIENT + EARLIER_RECORDS)
    seen = [line.lstrip(".") for line in output.splitlines()[:5]]
    notes = notes_of(output)
    if mode == "records":
        assert seen == ["lasting 1", "lasting 1", "late 0", "unclaimed 0", "unclaimed 1"]
        (note,) = notes
        assert "test_late_record: the record at reminders-0 offset 0 was hidden" in note
    else:
        assert seen == ["lasting 1", "lasting 2", "late 1", "unclaimed 0", "unclaimed 0"]
        tests = ["test_lasting_topic[2]", "test_late_record", "test_no_fixture[2]"]
        assert [note.split(":")[2] for note in notes] == tests
        assert all("kafka_isolation = records" in note for note in notes)


@pytest.mark.slow
def test_a_failed_cleanup_is_noted_once(tmp_path):
    suite = """
        import pytest

        @pytest.mark.parametrize("run", [1, 2])
        def test_write(kafka, run):
            kafka.produce("invoices", "x")
    """
    (note,) = notes_of(run(tmp_path, *PLAIN, "-o", "blumfeld_broker=delete.topic.enable=false", test_suite=suite))
    assert "test_write[1]: the cleanup could not delete the topic invoices (TOPIC_DELETION_DISABLED)" in note


def test_records_under_an_external_cluster_are_hidden_but_stay(kafka, kafka_topic, tmp_path, monkeypatch):
    kafka.produce(kafka_topic, "of an earlier run")
    monkeypatch.setenv("TOPIC", kafka_topic)
    suite = """
        import os, pytest
        from blumfeld.testing import Kafka

        @pytest.fixture
        def order(kafka_bootstrap_servers):
            with Kafka(kafka_bootstrap_servers) as client:
                client.produce(os.environ["TOPIC"], "new")

        @pytest.mark.parametrize("run", [1, 2])
        def test_read(order, kafka, kafka_topic, run):
            assert [record.value for record in kafka.consume(kafka.topic(os.environ["TOPIC"]), offset=0)] == [b"new"]
    """
    before = kafka.topics()
    output = run(
        tmp_path, *PLAIN, "-o", "kafka_isolation=records", "--kafka", kafka.bootstrap_servers, test_suite=suite
    )
    assert "No records are deleted" in output
    assert len(kafka.consume(kafka_topic)) == 3
    assert kafka.topics() == before


@pytest.mark.slow
def test_start_accepts_only_early(tmp_path):
    assert "start: expected early" in run(tmp_path, "-o", "blumfeld_broker=start=soon", code=4)


@pytest.mark.slow
def test_records_covers_an_overridden_address_and_notes_a_service_that_has_quit(tmp_path):
    own_address = """
        import pytest
        from blumfeld.testing import Cluster, Kafka

        @pytest.fixture(scope="session")
        def kafka_bootstrap_servers():
            with Cluster() as cluster:
                yield cluster.bootstrap_servers

        @pytest.fixture
        def order(kafka_bootstrap_servers):
            with Kafka(kafka_bootstrap_servers) as client:
                client.produce("orders", "tea")

        @pytest.mark.parametrize("run", [1, 2])
        def test_order(order, kafka, run):
            kafka.assert_produced("orders", times=1)
    """
    quitting = """
        import pytest

        @pytest.mark.kafka(brokers=1)
        @pytest.mark.parametrize("waits", [True, False])
        def test_quit(kafka, waits):
            service = kafka.run("blumfeld consume orders --count 1", reads="orders")
            kafka.produce("orders", "tea")
            kafka.wait_until(lambda: "running" not in repr(service))
            if waits:
                service.wait()
            kafka.assert_produced("invoices", times=0)
    """
    output = run(tmp_path, *PLAIN, "-o", "kafka_isolation=records", test_address=own_address, test_quit=quitting)
    assert [note.partition(" passed")[0] for note in notes_of(output) if "exited with code 0" in note] == [
        "test_quit.py::test_quit[False]: a negative assertion"
    ]


def test_a_subclass_may_use_common_private_names_and_group_waits_survive_a_blocked_control_port(kafka, monkeypatch):
    class Outbox(Kafka):
        def __init__(self, servers):
            super().__init__(servers)
            self._connection = self._state = self._watch = self._is_closed = None

    with Outbox(kafka.bootstrap_servers) as client, client.transaction() as transaction:
        transaction.produce("orders", "tea")
        transaction.commit_offsets("shop", {("orders", 0): 1})
        client.assert_produced("orders", "tea")
    monkeypatch.setattr("blumfeld.control.client.http_client", lambda: 1 / 0)
    kafka.assert_consumed("shop", "orders")
