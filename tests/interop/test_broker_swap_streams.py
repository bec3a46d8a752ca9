"""Tests that a running streams group survives swapping the broker between Blumfeld and Apache Kafka.

The application's threads stay members of the group and count each word exactly once.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from blumfeld.protocol.messages.list_transactions import ListTransactionsRequest
from blumfeld.testing import Cluster
from blumfeld.testing.kafka import Kafka
from tests.helpers.raw import Raw
from tests.helpers.waiting import wait_until
from tests.interop.broker_swap import blumfeld_broker, unexpected_errors
from tests.interop.java import require_java
from tests.interop.kafka import ApacheKafka
from tests.interop.word_count import TIMEOUT_S, WordCount

pytestmark = [pytest.mark.java, pytest.mark.slow, pytest.mark.timeout(900)]

AT_KAFKA_4_0 = (
    *("--release-version", "4.0", "--feature", "group.version=1"),
    *("--feature", "transaction.version=2", "--feature", "streams.version=1"),
)
QUICK = {
    "group.streams.min.heartbeat.interval.ms": "500",
    "group.streams.heartbeat.interval.ms": "500",
    "group.streams.initial.rebalance.delay.ms": "500",
}


class Scenario:
    """A Kafka Streams application that runs before and after the broker swap."""

    def __init__(self, servers: str, directory: Path) -> None:
        self.servers = servers
        with Kafka(servers, timeout_s=TIMEOUT_S) as kafka:
            self.app = WordCount(kafka, "movers", directory, "streams")
            kafka.topic(self.app.source, partitions=2)
            kafka.topic(self.app.target, partitions=2)
        self.lines = 0
        self.had: dict[str, bool] = {}

    def verify_after_swap(self) -> None:
        """Produce more lines, and check that they are counted and that the members are unchanged."""
        with Kafka(self.servers, timeout_s=TIMEOUT_S) as kafka:
            for partition in (0, 1):
                kafka.produce(self.app.source, *[b"one two"] * 10, partition=partition)
            self.lines += 20

            def counts() -> dict[str, int]:
                found = kafka.consume(self.app.target, read_committed=True)
                return {record.key.decode(): int(record.value) for record in found}

            kafka.wait_until(
                lambda: counts() == {"one": self.lines, "two": self.lines}, "all words are counted", TIMEOUT_S
            )
            members = sorted(kafka.members(self.app.name))
            assert len(members) == 2
            assert members == (self.had or members), "the stream threads had to rejoin the group"
            self.had = members


def kill_without_prepared_transactions(cluster: Cluster) -> None:
    """Kill the broker while every transaction is open or complete, although the application keeps committing.

    Apache Kafka can complete a prepared transaction without writing its markers (see "Replace a broker in place" in the
    migration guide).
    """
    cluster.fault("EndTxn", error="COORDINATOR_NOT_AVAILABLE")
    request = ListTransactionsRequest(state_filters=["PrepareCommit", "PrepareAbort"], producer_id_filters=[])
    with Raw(cluster.bootstrap_servers) as broker:
        wait_until(lambda: not broker.ask(request, 0).transaction_states, "no transaction is prepared")
    cluster.broker.kill()


@pytest.mark.full
def test_streams_application_survives_swap_to_apache_kafka(tmp_path: Path) -> None:
    jars, data = require_java(), tmp_path / "data"
    with Cluster(data=data, timeout_s=TIMEOUT_S) as cluster:
        scenario = Scenario(cluster.bootstrap_servers, tmp_path)
        with scenario.app.running():
            scenario.verify_after_swap()
            kill_without_prepared_transactions(cluster)
            with ApacheKafka.in_place_of(tmp_path / "kafka", jars, data, properties=QUICK) as theirs:
                scenario.verify_after_swap()
                errors = unexpected_errors(theirs, after_kill=True)
                assert not [line for line in errors if "coordinator" in line.lower()]


def test_streams_application_survives_swap_from_apache_kafka(tmp_path: Path) -> None:
    theirs = ApacheKafka(tmp_path / "kafka", require_java(), format_options=AT_KAFKA_4_0, properties=QUICK)
    with theirs:
        scenario = Scenario(theirs.bootstrap_servers, tmp_path)
        with scenario.app.running():
            scenario.verify_after_swap()
            theirs.kill()
            ours = blumfeld_broker(theirs, tmp_path)
            ours.start()
            try:
                ours.wait_ready(60)
                scenario.verify_after_swap()
            finally:
                ours.stop()
