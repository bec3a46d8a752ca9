"""Tests every subcommand of Apache Kafka's TransactionsCommand on open, completed and hanging transactions."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator

import pytest

from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.records import Record, build_batch
from blumfeld.testing import Cluster, Kafka, unique_name
from tests.cluster_e2e.helpers import wait_for_markers
from tests.helpers.raw import Raw
from tests.interop.clients.interface import TIMEOUT_S
from tests.interop.clients.transactions import ConfluentTransactions, Fenced, read_with_confluent
from tests.interop.java_tools import JavaTools, ToolFailed

pytestmark = pytest.mark.java

AS_BEFORE_KIP_890 = {"transaction.partition.verification.enable": "false"}
"""Disables verification (KIP-890), so that a test can write a hanging transaction that no coordinator knows."""
AN_HOUR_MS = 3_600_000


@pytest.fixture(scope="module")
def kafka() -> Iterator[Kafka]:
    if others := os.environ.get("TRANSACTIONS_OF"):
        with Kafka(others, timeout_s=TIMEOUT_S) as found:
            yield found
        return
    with Cluster(profile="none", config=AS_BEFORE_KIP_890, timeout_s=TIMEOUT_S) as cluster:
        yield cluster.kafka


@pytest.fixture(scope="module")
def tools() -> Iterator[JavaTools]:
    found = JavaTools()
    yield found
    found.close()


class Command:
    """A TransactionsCommand runner. Calling it returns the output table as one dictionary per row."""

    def __init__(self, tools: JavaTools, servers: str) -> None:
        self._tools, self._servers = tools, servers

    def __call__(self, *arguments: str) -> list[dict[str, str]]:
        output = self._tools.run("TransactionsCommand", "--bootstrap-server", self._servers, *arguments)
        head, *rows = [[cell.strip() for cell in line.split("\t")] for line in output.splitlines() if "\t" in line] or [
            []
        ]
        return [dict(zip(head, row, strict=True)) for row in rows]


@pytest.fixture
def command(tools: JavaTools, kafka: Kafka) -> Command:
    return Command(tools, kafka.bootstrap_servers)


def test_list_and_describe_open_and_completed_transactions(command: Command, kafka: Kafka) -> None:
    name, other = unique_name("app"), unique_name("other")
    topic = kafka.topic(name, partitions=2)
    app, idle = (
        ConfluentTransactions(kafka.bootstrap_servers, name),
        ConfluentTransactions(kafka.bootstrap_servers, other),
    )
    app.begin()
    app.send(topic, b"1")
    app.send(topic, b"2", partition=1)

    states = {row["TransactionalId"]: row["TransactionState"] for row in command("list")}
    assert (states[name], states[other]) == ("Ongoing", "Empty")
    assert [row["TransactionalId"] for row in command("list", "--transactional-id-pattern", "app-.*")].count(name) == 1
    assert name not in [row["TransactionalId"] for row in command("list", "--duration-filter", str(AN_HOUR_MS))]

    (described,) = command("describe", "--transactional-id", name)
    assert described["TransactionState"] == "Ongoing"
    assert described["TransactionTimeoutMs"] == "60000"
    assert described["CoordinatorId"] == "1"
    assert set(described["TopicPartitions"].split(",")) == {f"{topic}-0", f"{topic}-1"}
    assert int(described["TransactionDurationMs"]) >= 0
    with pytest.raises(ToolFailed, match="ID could not be found"):
        command("describe", "--transactional-id", "nobody")

    (producer,) = command("describe-producers", "--topic", topic, "--partition", "1")
    assert producer["ProducerId"] == described["ProducerId"]
    assert producer["CurrentTransactionStartOffset"] == "0"
    app.commit()
    wait_for_markers(kafka, name)
    (described,) = command("describe", "--transactional-id", name)
    assert described["TopicPartitions"] == ""
    (producer,) = command("describe-producers", "--topic", topic, "--partition", "1", "--broker-id", "1")
    assert producer["CurrentTransactionStartOffset"] == "None"
    idle.close()


def test_force_terminate_aborts_transaction_and_fences_producer(command: Command, kafka: Kafka) -> None:
    name = unique_name("app")
    topic = kafka.topic(name)
    app = ConfluentTransactions(kafka.bootstrap_servers, name)
    app.begin()
    app.send(topic, b"stuck")
    kafka.produce(topic, b"behind it")
    command("forceTerminateTransaction", "--transactionalId", name)

    def seen() -> list[bytes]:
        return read_with_confluent(kafka.bootstrap_servers, topic, committed=True)

    kafka.wait_until(lambda: seen() == [b"behind it"], "consumers read past the aborted transaction")
    with pytest.raises(Fenced):
        app.commit()


def test_find_and_abort_hanging_transaction(command: Command, kafka: Kafka) -> None:
    topic = kafka.topic()
    hang(kafka.bootstrap_servers, topic)
    kafka.produce(topic, b"behind it")
    assert read_with_confluent(kafka.bootstrap_servers, topic, committed=True) == []

    (found,) = command("find-hanging", "--topic", topic)
    assert (found["Topic"], found["Partition"], found["ProducerId"]) == (topic, "0", "424242")
    assert found in command("find-hanging", "--broker-id", "1")
    command("abort", "--topic", topic, "--partition", "0", "--start-offset", found["StartOffset"])
    assert read_with_confluent(kafka.bootstrap_servers, topic, committed=True) == [b"behind it"]
    assert command("find-hanging", "--topic", topic) == []


def hang(servers: str, topic: str) -> None:
    """Write an hour-old transactional record that no coordinator knows about."""
    records = [Record(0, time.time_ns() // 1_000_000 - AN_HOUR_MS, b"k", b"hangs")]
    batch = build_batch(records, transactional=True, producer_id=424242, producer_epoch=0, base_sequence=0)
    partition = ProduceRequest.Topic.Partition(index=0, records=batch)
    topics = [ProduceRequest.Topic(name=topic, partition_data=[partition])]
    with Raw(servers.split(",")[0]) as raw:
        request = ProduceRequest(transactional_id="old", acks=-1, timeout_ms=5000, topic_data=topics)
        response = raw.ask(request, 9).responses[0].partition_responses[0]
    assert not response.error_code, response
