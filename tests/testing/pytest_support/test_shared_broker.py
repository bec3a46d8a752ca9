"""Tests `blumfeld_env`, `blumfeld_broker` and the notes in the summary, with pytest in a subprocess."""

from __future__ import annotations

import pytest

from tests.testing.pytest_runs import run

pytestmark = pytest.mark.slow

ENV = ("-o", "blumfeld_env=KAFKA_BOOTSTRAP_SERVERS")
STRICT = ("-Werror", "-pno:asyncio")
SERVICE = """
    import os
    from confluent_kafka import Producer

    SERVERS = os.environ["KAFKA_BOOTSTRAP_SERVERS"]

    def measure(degrees):
        if degrees > 8:  # the bug: frost raises no alarm
            producer = Producer({"bootstrap.servers": SERVERS})
            producer.produce("alarms", "fridge")
            assert producer.flush(30) == 0
"""
ALARMS = """
    from service import measure

    def test_hot(kafka):
        measure(12)
        kafka.assert_produced("alarms", "fridge")

    def test_cold(kafka):
        measure(-4)
        kafka.assert_produced("alarms", "fridge", timeout=0.1)
"""
OWN_BROKER = """
    import pytest
    from blumfeld.testing import Cluster

    @pytest.fixture(scope="session")
    def kafka_broker():
        with Cluster() as cluster:
            yield cluster
"""
USES_KAFKA = "def test_one(kafka): pass"


def test_a_service_that_a_conftest_imports_gets_the_broker(tmp_path, monkeypatch):
    monkeypatch.setenv("KAFKA_BOOTSTRAP_SERVERS", "127.0.0.1:1")
    output = run(tmp_path, *ENV, "-rf", conftest="import service", service=SERVICE, test_alarms=ALARMS, code=1)
    assert "1 failed, 1 passed" in output
    assert "FAILED test_alarms.py::test_cold" in output
    assert "Kafka notes" not in output


def test_each_worker_has_its_own_secured_broker_and_registry(tmp_path):
    tests = """
        import os, pathlib
        from confluent_kafka.schema_registry import SchemaRegistryClient

        URL, REGISTRY = os.environ["URL"], os.environ["REGISTRY"]

        def test_addresses(kafka, kafka_clients, kafka_registry, worker_id):
            assert URL == f"kafka://{kafka.bootstrap_servers}"
            assert kafka_clients.confluent["sasl.username"] == "alice"
            assert len(kafka.leaders(kafka.topic())) == 1
            kafka.produce("created", "a")
            assert len(kafka.leaders("created")) == 3
            kafka_registry.register("orders-value", '"string"')
            with SchemaRegistryClient({"url": REGISTRY}) as client:
                assert client.get_subjects() == ["orders-value"]
            pathlib.Path(f"{worker_id}.txt").write_text(URL)
    """
    variables = "blumfeld_env=URL=kafka://{host}:{port}\nREGISTRY={registry}\nKAFKA_NUM_PARTITIONS={port}"
    broker = "blumfeld_broker=user=alice:secret\nnum.partitions=3\nnum.partitons=3"
    output = run(tmp_path, "-o", variables, "-o", broker, "-n2", "--dist=each", *STRICT, test_one=tests)
    assert len({path.read_text() for path in tmp_path.glob("gw*.txt")}) == 2
    assert output.count("num.partitons") == 1


def test_without_the_variables_the_broker_starts_on_first_use(tmp_path):
    tests = """
        import psutil

        CHILDREN = psutil.Process().children()

        def test_restart(kafka):
            assert not CHILDREN
            kafka.produce("orders", "a")
            kafka.cluster.restart()
            kafka.assert_produced("orders", "a")
    """
    assert "1 passed" in run(tmp_path, "-o", "blumfeld_broker=keep_data=true", test_one=tests)


def test_an_external_cluster_is_named_and_not_isolated(tmp_path, kafka):
    arguments = ("--kafka", kafka.bootstrap_servers, "-o", "kafka_isolation=reset")
    output = run(tmp_path, *ENV, *arguments, conftest="import service", service=SERVICE, test_alarms=ALARMS)
    assert output.count("The tests are not isolated") == 1
    assert "even with kafka_isolation = reset" in output
    kafka.assert_produced("alarms", "fridge", times=1)


@pytest.mark.parametrize(
    ("arguments", "conftest", "tests", "message"),
    [
        (ENV, OWN_BROKER, USES_KAFKA, "An override makes the fixture kafka_broker use"),
        (("-o", "blumfeld_broker=keep_data=true"), OWN_BROKER, USES_KAFKA, "no effect on the override of kafka_broker"),
        (
            (*ENV, "-n1"),
            "",
            "import pytest\n@pytest.mark.kafka(keep_data=True)\ndef test(request): request.getfixturevalue('kafka')",
            "@pytest.mark.kafka selects another cluster",
        ),
        (ENV, "", "import os; os.environ['KAFKA_BOOTSTRAP_SERVERS'] = 'x'", "replaced the value"),
        ((*ENV, "-n1"), "", f"import os; os.environ['KAFKA_BOOTSTRAP_SERVERS'] = 'x'\n{USES_KAFKA}", "replaced the"),
        (("-o", "blumfeld_env=R={registry}", "--kafka=127.0.0.1:1"), "", "", "add --kafka-registry URL"),
        (("-o", "blumfeld_env=A={hots}"), "", "", "blumfeld_env: 'A={hots}' has an unknown placeholder"),
        (("-o", "blumfeld_broker=keepdata=true"), "", "", "blumfeld_broker: unknown name keepdata"),
        (("-o", "blumfeld_broker=data=here", "-n2"), "", "", "workers cannot share data"),
        ((*ENV, "--kafka=127.0.0.1:1"), "def pytest_addoption(parser): parser.addoption('--kafka')", "", "--blumfeld="),
        ((*ENV, "-pno:blumfeld"), "pytest_plugins = 'blumfeld.testing.plugin'", "", "-p blumfeld.testing.plugin"),
    ],
)
def test_usage_errors(tmp_path, monkeypatch, arguments, conftest, tests, message):
    monkeypatch.delenv("SCHEMA_REGISTRY_URL", raising=False)
    output = run(tmp_path, *arguments, conftest=conftest, test_one=tests, code=pytest.ExitCode.USAGE_ERROR)
    assert message in output
    assert "INTERNALERROR" not in output


@pytest.mark.parametrize(
    ("arguments", "notes"),
    [(("-n2",), 1), (ENV, 1), (("-o", "blumfeld_broker=group.min.session.timeout.ms=1000"), 0)],
)
def test_a_session_timeout_that_kafka_rejects_is_named_once(tmp_path, arguments, notes):
    tests = """
        import pytest
        from confluent_kafka import Consumer

        @pytest.mark.parametrize("timeout_ms", [3000, 4000, 6000])
        def test_join(kafka, kafka_clients, kafka_group, kafka_topic, timeout_ms):
            settings = {"group.id": kafka_group, "session.timeout.ms": timeout_ms, "heartbeat.interval.ms": 500}
            with Consumer(kafka_clients.confluent | settings) as consumer:
                consumer.subscribe([kafka_topic])
                kafka.wait_until(lambda: consumer.poll(0.05) or consumer.assignment(), "the consumer has joined")
    """
    output = run(tmp_path, *arguments, *STRICT, test_one=tests)
    assert output.count("which Apache Kafka rejects by default") == notes
