"""Tests of the first lines of a chaos report, with real clients and faults that are aimed at them."""

import asyncio
from contextlib import closing

import pytest
from aiokafka import AIOKafkaProducer
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from blumfeld.checks.chaos.chaos import MAX_FAILED_TESTS, ChaosRun, format_report
from blumfeld.checks.chaos.explanations import analyse
from blumfeld.checks.chaos.run_chaos import _with_results
from blumfeld.checks.chaos.verdict import explain
from blumfeld.control.evidence.chaos_plan import ChaosPlan
from blumfeld.control.evidence.observer import MAX_EVENTS, MAX_ITEMS
from blumfeld.protocol.keys import ApiKey
from blumfeld.testing import Cluster
from tests.checks.chaos.scenes import COMMIT, LOADING, WRITE, lines
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def first_line(cluster):
    cluster.control().call("evidence/start")
    yield lambda failure="": explain(analyse([cluster.control().call("evidence")]), failure)[0]
    cluster.control().call("evidence/stop")


def fail_once(cluster, api=ApiKey.PRODUCE, **fault):
    cluster.control().call("faults/add", api=api.name, times=1, **fault)


def produce(cluster, topic, *values, **config):
    config = {"bootstrap.servers": cluster.bootstrap_servers, "client.id": "till", "log_level": 0} | config
    producer = Producer(config | {"batch.num.messages": 1, "retry.backoff.ms": 10, "reconnect.backoff.ms": 1})
    producer.list_topics(topic, timeout=30)
    for value in values:
        producer.produce(topic, value)
    assert producer.flush(30) == 0


def test_a_resent_write_is_a_duplicate(cluster, first_line):
    fail_once(cluster, error="REQUEST_TIMED_OUT", applied=True)
    produce(cluster, "orders", "two coffees")
    assert first_line("got offset 2, want offset 1").startswith(
        "Likely cause: Offsets 0 and 1 of orders-0 are the same record, resent after REQUEST_TIMED_OUT by producer "
        "`till`, which is not idempotent. No consumer fetched the second copy. Set enable.idempotence=true and acks=all"
    )


@pytest.mark.parametrize(
    ("is_idempotent", "expected"), [(False, "Set enable_idempotence=True "), (True, "does not explain this failure")]
)
async def test_a_lost_response(cluster, first_line, is_idempotent, expected):
    options = {"enable_idempotence": is_idempotent, "retry_backoff_ms": 10}
    async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap_servers, **options) as producer:
        await asyncio.to_thread(fail_once, cluster, close="reply")
        await producer.send_and_wait("payments", b"12.50")
    assert expected in first_line("got offset 1, want offset 0")


def test_a_retry_behind_a_later_write_is_a_reordering(cluster, first_line):
    fail_once(cluster, error="NOT_ENOUGH_REPLICAS", delay=0.1)
    produce(cluster, "stock", "5 left", "4 left")
    assert "stock-0 are out of order" in first_line("assert b'5 left' == b'4 left'")


def test_a_write_without_a_retry(cluster, first_line):
    fail_once(cluster, error="NOT_ENOUGH_REPLICAS")
    produce(cluster, "refunds", "3.20", retries=0)
    line = first_line("assert [] == [b'3.20']")
    assert "NOT_ENOUGH_REPLICAS, which is retriable, and no retry arrived. The records were not written" in line


@pytest.mark.parametrize(
    ("keeps_polling", "expected"), [(True, "then received offset 0 of"), (False, "Catch the commit's error")]
)
def test_a_rejected_commit(cluster, first_line, keeps_polling, expected):
    topic = cluster.kafka.topic()
    cluster.kafka.produce(topic, "12.50")
    config = {"bootstrap.servers": cluster.bootstrap_servers, "group.id": topic, "auto.offset.reset": "earliest"}
    config |= {"enable.auto.commit": False, "fetch.wait.max.ms": 10, "session.timeout.ms": 500}
    with closing(Consumer(config | {"heartbeat.interval.ms": 50})) as consumer:
        consumer.subscribe([topic])
        message = wait_until(lambda: consumer.poll(0.05))
        fail_once(cluster, ApiKey.OFFSET_COMMIT, error="ILLEGAL_GENERATION")
        with pytest.raises(KafkaException) as raised:
            consumer.commit(message, asynchronous=False)
        if keeps_polling:
            wait_until(lambda: consumer.poll(0.05))
    assert expected in first_line("assert 2 == 1" if keeps_polling else str(raised.value))


def test_a_chaos_report_starts_with_the_explanation(cluster):
    chaos = ChaosRun(ChaosPlan.parse(0, None, None, ["lost-response:PRODUCE:invoices:1"]))
    chaos.add(1, 1, cluster.control())
    produce(cluster, "invoices", "7.00")
    cluster.kafka.consume("invoices")
    report = chaos.stop()
    text = format_report(report, 0, explain(report, "assert [b'7.00', b'7.00'] == [b'7.00']"))
    assert text.startswith("Likely cause: Offsets 0 and 1 of invoices-0")
    assert report["causes"][0].keys() > {"kind", "text", "symptom"}


def test_a_failure_without_faults_is_not_blamed_on_chaos_mode():
    assert format_report(ChaosRun(ChaosPlan(0)).stop(), 0, []).startswith("No fault was injected")


def test_a_client_id_cannot_add_lines_to_a_report(cluster):
    chaos = ChaosRun(ChaosPlan.parse(0, None, None, ["leader-move:PRODUCE:receipts:1"]))
    chaos.add(1, 1, cluster.control())
    produce(cluster, "receipts", "7.00", **{"client.id": "till\n1"})
    assert "from till\\n1: rejected" in format_report(chaos.stop(), 0, [])


@pytest.mark.parametrize(
    ("version", "is_affected"), [("2.3.0", False), ("2.4.0", True), ("2.11.1-rdkafka-2.11.1", True), ("2.12.0", False)]
)
def test_the_stale_commit_error_of_librdkafka(version, is_affected):
    commit = {**COMMIT, "software": "confluent-kafka-python", "version": version}
    assert ("Upgrade librdkafka" in lines(commit | LOADING, commit, failure=LOADING["error"])[0]) is is_affected


def test_kafkajs_does_not_retry_end_txn():
    end = {"kind": "end", "api": "END_TXN", "transactional_id": "t", "committed": True, "client_id": "kafkajs"}
    assert "defect of the client: kafkajs" in lines(end | LOADING, failure="The coordinator is loading")[0]
    assert "does not explain" in lines(end | LOADING, end)[0]


def test_a_lost_response_without_a_retry_also_loses_queued_writes():
    line = lines(WRITE | {"offset": 0, "error": "NO_RESPONSE"}, failure="assert 1 == 3")[0]
    assert line.startswith("Likely cause")
    assert "writes queued behind them on the closed connection were lost" in line


def test_dropped_evidence_is_stated():
    assert lines(dropped=3)[1].startswith("The evidence is incomplete: 3 event(s)")


def test_a_large_compressed_batch_is_recognised(cluster, first_line):
    fail_once(cluster, close="reply")
    produce(cluster, "scans", b"page" * 200_000, **{"compression.type": "zstd"})
    assert "Offsets 0 and 1 of scans-0 are the same record" in first_line("got offset 2, want offset 1")


def test_a_broker_counts_the_events_that_it_drops(cluster, first_line):
    partitions = [TopicPartition("orders", index) for index in range(MAX_ITEMS)]
    with closing(Consumer({"bootstrap.servers": cluster.bootstrap_servers, "group.id": "monitor"})) as consumer:
        for _ in range(MAX_EVENTS // MAX_ITEMS + 1):
            consumer.committed(partitions, timeout=30)
    log = cluster.control().call("evidence")
    assert len(log["events"]) == MAX_EVENTS
    assert log["dropped"] >= MAX_ITEMS
    assert cluster.control().call("evidence", cursor=log["cursor"])["dropped"] == 0


def test_a_run_keeps_no_list_of_topics_for_each_test(cluster):
    cluster.kafka.topic()
    chaos = ChaosRun(ChaosPlan(0))
    chaos.add(1, 1, cluster.control())
    chaos.begin_test("test_shop")
    kept = [part["evidence"]["topics"] for _, part in chaos._evidence]
    chaos.stop()
    assert kept == [[]]


def test_a_failed_test_beyond_the_limit_is_not_logged_as_passed():
    failed = [{"name": str(number)} for number in range(MAX_FAILED_TESTS)]
    faults = _with_results({"failed_tests": failed, "faults": [{"test": "older"}, {"test": "0"}]})
    assert faults == [{"test": "older"}, {"test": "0", "test_failed": True}]
