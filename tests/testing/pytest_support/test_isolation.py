"""Tests isolation between pytest tests, and the reports about leftovers and faults that never fired."""

from __future__ import annotations

from pathlib import Path

import pytest

from blumfeld.testing import Kafka
from tests.testing.pytest_runs import run

LEAKING_SUITE = """
    import pytest
    from kafka import KafkaConsumer

    pytestmark = pytest.mark.kafka(seed={"topics": {"orders": {"records": ["seeded"]}}})
    abandoned = []

    def test_leak(kafka):
        kafka.produce("orders", "extra", headers={"waiter": "Ada"})
        consumer = KafkaConsumer("orders", bootstrap_servers=kafka.bootstrap_servers, group_id="kitchen",
                                 auto_offset_reset="earliest", heartbeat_interval_ms=40_000, session_timeout_ms=120_000)
        abandoned.append(consumer)
        next(consumer)
        consumer.commit()
        kafka.transaction("cashier").__enter__().produce("orders", "open")

    def assert_clean(kafka):
        assert [record.value for record in kafka.consume("orders")] == [b"seeded"]
        assert kafka.groups() == kafka.transactions() == []

    def test_default(kafka):
        assert_clean(kafka)

    @pytest.mark.kafka(isolation="reset")
    def test_marked(kafka):
        assert_clean(kafka)
"""


@pytest.mark.slow
def test_failure_names_leftovers_and_the_mark_removes_them(tmp_path: Path) -> None:
    output = run(tmp_path, code=1, test_suite=LEAKING_SUITE)
    assert "1 failed, 2 passed" in output
    state, _, leftovers = output.partition("Kafka leftovers from earlier tests")
    assert "_ test_default _" in state
    for text in (
        "group kitchen still had members",
        "group kitchen had committed offsets of orders",
        "open transaction cashier",
        "topic orders had extra records: end offsets {0: 3} instead of {0: 1}",
        "kafka_isolation = reset",
    ):
        assert text in leftovers
    assert "open transaction cashier (Ongoing) blocks read_committed consumers of orders-0" in state + leftovers


@pytest.mark.slow
def test_ini_option_resets_the_session_broker_and_restarted_clusters(tmp_path: Path) -> None:
    text = """
        import pytest

        @pytest.fixture
        def orders(kafka_broker):
            assert kafka_broker.kafka.topics() == []
            return kafka_broker.kafka.topic("orders")

        @pytest.mark.parametrize("restart", [False, True, False])
        def test_session_broker(orders, kafka_broker, restart):
            assert kafka_broker.kafka.topics() == [orders]
            if restart:
                kafka_broker.restart()
                kafka_broker.kafka.topic("after-restart")

        @pytest.mark.kafka(brokers=2, seed={"topics": {"orders": {"records": ["seeded"]}}})
        @pytest.mark.parametrize("restart", [False, True, False])
        def test_marked_cluster(kafka, restart):
            assert len(kafka.consume("orders")) == 1
            kafka.produce("orders", "extra")
            if restart:
                kafka.cluster.brokers[2].restart()

        @pytest.mark.kafka(isolation="reset")
        def test_isolation_alone_selects_no_other_cluster(kafka, kafka_broker):
            assert kafka.cluster is kafka_broker
    """
    assert "7 passed" in run(tmp_path, "-o", "kafka_isolation=reset", test_suite=text)


@pytest.mark.slow
def test_reset_never_applies_to_an_external_cluster(kafka: Kafka, kafka_topic: str, tmp_path: Path) -> None:
    kafka.produce(kafka_topic, "keep me")
    text = """
        import pytest

        @pytest.mark.kafka(isolation="reset")
        @pytest.mark.parametrize("attempt", [1, 2])
        def test_it(kafka, attempt):
            assert kafka.topics()

        @pytest.mark.kafka(isolation="rest")
        def test_misspelled(kafka):
            pass
    """
    output = run(tmp_path, "-o", "kafka_isolation=reset", "--kafka", kafka.bootstrap_servers, code=1, test_suite=text)
    assert "2 passed, 1 error" in output
    assert "isolation: expected 'topics', 'reset' or 'records', got 'rest'" in output
    assert len(kafka.consume(kafka_topic)) == 1


@pytest.mark.slow
def test_invalid_ini_option(tmp_path: Path) -> None:
    assert "kafka_isolation: expected topics, reset or records" in run(tmp_path, "-o", "kafka_isolation=rest", code=4)


FAULT_SUITE = """
    import pytest
    from kafka import KafkaProducer

    def send(kafka):
        producer = KafkaProducer(bootstrap_servers=kafka.bootstrap_servers)
        producer.send("orders", b"tea").get(60)
        producer.close()

    @pytest.mark.kafka(config={"num.partitions": 2})
    def test_other_cluster(kafka, kafka_broker):
        with kafka_broker.fault("produce", delay=0.01):
            send(kafka)

    def test_unused(kafka):
        kafka.cluster.fault("end_txn", delay=0.01)

    @pytest.fixture(scope="module")
    def slow(kafka_broker):
        with kafka_broker.fault("produce", delay=0.01):
            yield

    def test_fires_in_a_later_test(slow):
        pass

    def test_fired(slow, kafka):
        send(kafka)

    def test_fired_before_a_kill(kafka_cluster):
        cluster = kafka_cluster()
        cluster.fault("produce", delay=0.01)
        send(cluster.kafka)
        cluster.kill()
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "code", "result"),
    [
        (("-p", "no:asyncio", "-W", "error::pytest.PytestWarning"), 1, "1 failed, 4 passed"),
        pytest.param(("-n", "1"), 0, "5 passed", marks=pytest.mark.full),
    ],
)
def test_faults_that_never_fired(tmp_path: Path, options: tuple[str, ...], code: int, result: str) -> None:
    output = run(tmp_path, *options, code=code, test_suite=FAULT_SUITE)
    assert result in output
    assert "PytestWarning: the fault on kafka_broker never fired" in output
    summary = output.partition("Kafka faults that never fired")[2].partition("\n=")[0].splitlines()[1:]
    assert [line.split("::")[1].partition(":")[0] for line in summary] == ["test_other_cluster", "test_unused"]


@pytest.mark.slow
def test_an_abandoned_consumer_does_not_claim_the_topic_of_a_wider_fixture(tmp_path):
    suite = """
        import confluent_kafka
        import pytest

        def test_without_close(kafka):
            kafka.produce("orders", "tea")
            consumer = confluent_kafka.Consumer({"bootstrap.servers": kafka.bootstrap_servers, "group.id": "cooks"})
            consumer.subscribe(["orders"])
            kafka.wait_until(lambda: consumer.poll(0.01) or consumer.assignment())

        @pytest.fixture(scope="module")
        def orders(kafka_broker):
            kafka_broker.kafka.produce("orders", "soup")

        @pytest.mark.parametrize("attempt", [1, 2])
        def test_with_the_fixture(kafka, orders, attempt):
            assert [record.value for record in kafka.consume("orders")] == [b"soup"]
    """
    assert "3 passed" in run(tmp_path, test_suite=suite)


@pytest.mark.slow
def test_the_request_log_omits_the_teardown_of_the_previous_test(tmp_path: Path) -> None:
    text = """
        import pytest
        from confluent_kafka.admin import AdminClient

        @pytest.fixture
        def service(kafka_clients):
            yield
            AdminClient(kafka_clients.confluent).list_topics(timeout=30)

        def test_first(kafka, service):
            pass

        def test_second(kafka):
            assert kafka.cluster.requests() == []
    """
    assert "2 passed" in run(tmp_path, test_suite=text)
