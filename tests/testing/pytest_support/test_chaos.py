"""Tests of `pytest --kafka-chaos`, and of the example services that it finds bugs in."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from textwrap import dedent

import pytest

from blumfeld.testing.pytest_support.chaos_options import separate_paths

PYTEST = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-p", "no:asyncio"]
SUITE = """
    import pytest
    from confluent_kafka import Producer
    from blumfeld.testing import Cluster

    def write(servers):
        producer = Producer({"bootstrap.servers": servers, "client.id": "waiter"})
        for topic in "aa":  # every seed affects one of the first two requests
            producer.produce(topic, b"two coffees")
            assert producer.flush(60) == 0

    def test_own_cluster():
        with Cluster() as cluster:
            write(cluster.bootstrap_servers)
            cluster.brokers[1].kill()
        assert False

    @pytest.mark.no_kafka_chaos
    def test_opted_out(kafka):
        assert kafka.cluster.control().call("chaos") is None

    @pytest.fixture
    def calm(kafka):
        assert kafka.cluster.control().call("chaos") is None
        yield
        assert kafka.cluster.control().call("chaos") is None

    def test_only_the_body_runs_under_chaos(kafka, calm):
        assert kafka.cluster.control().call("chaos") is not None
        kafka.cluster.restart()
        assert kafka.cluster.control().call("chaos") is not None
"""


def run(directory: Path, *arguments: str) -> str:
    environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": "1"}
    done = subprocess.run(
        [*PYTEST, *arguments], cwd=directory, env=environment, capture_output=True, text=True, timeout=200
    )
    return done.stdout + done.stderr


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("--kafka-chaos tests/", "--kafka-chaos=random tests/"),
        ("--blumfeld-chaos test_a.py::test_b", "--blumfeld-chaos=random test_a.py::test_b"),
        ("--kafka-chaos 2024", "--kafka-chaos=random 2024"),
        ("--kafka-chaos 7 tests/", "--kafka-chaos 7 tests/"),
        ("-q --kafka-chaos", "-q --kafka-chaos=random"),
    ],
)
def test_a_path_is_not_taken_as_the_seed(
    given: str, expected: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "2024").mkdir()
    monkeypatch.chdir(tmp_path)
    args = given.split()
    for option in ("--kafka-chaos", "--blumfeld-chaos"):
        separate_paths(args, option)
    assert args == expected.split()


@pytest.mark.slow
@pytest.mark.parametrize("workers", ["0", pytest.param("2", marks=pytest.mark.full)])
def test_a_failure_shows_the_faults_and_the_seed(tmp_path: Path, workers: str) -> None:
    (tmp_path / "chosen").mkdir()
    (tmp_path / "chosen" / "test_suite.py").write_text(dedent(SUITE))
    (tmp_path / "test_not_chosen.py").write_text("def test_other(): pass")
    output = run(tmp_path, "-n", workers, "--strict-markers", "--kafka-chaos", "chosen")
    assert "1 failed, 2 passed" in output, output
    (seed,) = re.findall(r"Kafka chaos seed: (\d+)", output)
    assert "PRODUCE for a-0 from waiter" in output
    assert f"To repeat: pytest --kafka-chaos={seed} chosen/test_suite.py::test_own_cluster" in output
    assert re.search(rf"injected \d+ fault\(s\) into 1 test\(s\) with --kafka-chaos={seed}", output)


LINKED_SUITE = """
    import unittest

    import plain
    from confluent_kafka import Producer

    ORDERS = [f"order {number} of a customer with a long name".encode() for number in range(4)]

    def read_back(kafka, **settings):
        kafka.topic("orders")
        producer = Producer({"bootstrap.servers": kafka.bootstrap_servers, **settings})
        errors = []
        for order in ORDERS:
            producer.produce("orders", order, on_delivery=lambda error, _: errors.append(error))
            assert producer.flush(60) == 0
        if errors[0]:
            raise ExceptionGroup("the service failed", [RuntimeError(errors[0])])
        return [record.value for record in kafka.consume("orders")]

    def test_shortened_by_pytest(kafka):
        assert read_back(kafka)[:4] == ORDERS

    def test_wrapped_error(kafka):
        read_back(kafka, retries=0)

    def test_unrelated(kafka):
        assert len(read_back(kafka)) > 10

    def test_not_rewritten(kafka):
        plain.expect_four(read_back(kafka))

    def test_not_rewritten_and_too_few(kafka):
        plain.expect_four(read_back(kafka)[:3])

    def test_expected_first(kafka):
        unittest.TestCase().assertEqual(5, len(set(read_back(kafka))))
"""


@pytest.mark.slow
def test_a_cause_needs_a_link_to_the_failure(tmp_path: Path) -> None:
    (tmp_path / "test_suite.py").write_text(dedent(LINKED_SUITE))
    (tmp_path / "plain.py").write_text("def expect_four(messages):\n    assert len(messages) == 4\n")
    output = run(tmp_path, "--kafka-chaos-replay=timeout-after-write:PRODUCE:orders:1")
    shortened, wrapped, unrelated, too_many, *too_few = re.findall(r"- Kafka chaos -+\n(.*)", output)
    assert shortened.startswith("Likely cause: Offsets 0 and 1 of orders-0"), output
    assert wrapped.startswith("Likely cause: A write to orders-0"), output
    assert unrelated.startswith("No cause is named"), output
    assert too_many.startswith("Likely cause: Offsets 0 and 1 of orders-0"), output
    assert [line[:17] for line in too_few] == ["No cause is named"] * 2, output


SHRUNK_SUITE = """
    import pytest
    from confluent_kafka import Producer

    @pytest.mark.kafka_chaos(faults="lost-response")
    def test_generated_names(kafka):
        topics = [kafka.topic() for _ in range(3)]
        producer = Producer({"bootstrap.servers": kafka.bootstrap_servers})
        for topic in topics * 2:
            producer.produce(topic, b"two coffees")
            assert producer.flush(60) == 0
        assert len(kafka.consume(topics[1])) == 2
"""


@pytest.mark.full
@pytest.mark.parametrize("workers", ["0", "2"])
def test_shrinking_prints_a_command_that_replays_one_fault(tmp_path: Path, workers: str) -> None:
    (tmp_path / "test_suite.py").write_text(dedent(SHRUNK_SUITE))
    output = run(tmp_path, "-n", workers, "--kafka-chaos=1", "--kafka-chaos-shrink", "--kafka-chaos-exempt=topic:x")
    assert re.search(r"Shrunk \d+ fault\(s\) to 1 in", output), output
    (command,) = re.findall(r"To replay: pytest (.*)", output)
    assert "--kafka-chaos-replay=lost-response:PRODUCE:@2:" in command
    replayed = run(tmp_path, *shlex.split(command), "--kafka-chaos-replay=rebalance:OFFSET_COMMIT:absent:1")
    assert "1 failed" in replayed
    assert "injected 1 fault(s) into 1 test(s)" in replayed
    assert "Did not fire: rebalance:OFFSET_COMMIT:absent:1" in replayed


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--kafka-chaos=tests/"], "the seed must be a non-negative integer, got 'tests/'"),
        (["--kafka-chaos-faults=retry"], "unknown chaos fault 'retry'"),
        (["--kafka-chaos", "--kafka=127.0.0.1:1"], "cannot inject faults into the external cluster"),
    ],
)
def test_invalid_options_are_usage_errors(tmp_path: Path, arguments: list[str], message: str) -> None:
    assert message in run(tmp_path, *arguments)


@pytest.mark.slow
def test_a_run_without_faults_says_why(tmp_path: Path) -> None:
    (tmp_path / "test_suite.py").write_text("def test_orders(kafka): kafka.produce(kafka.topic(), 'tea')")
    output = run(tmp_path, "--kafka-chaos=1")
    assert "into 0 test(s) with --kafka-chaos=1\nChaos spares the `kafka` fixture's own client" in output
