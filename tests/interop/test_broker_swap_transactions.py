"""Tests that transactions survive swapping the broker to or from Apache Kafka.

The producers keep running. The new broker listens on the same port and takes over as coordinator.

Blumfeld may take over a prepared transaction. Apache Kafka gets only open and completed ones, because it can complete a
prepared transaction without writing its markers (see "Replace a broker in place" in the migration guide).
"""

from __future__ import annotations

from pathlib import Path

import pytest

from blumfeld.testing import Cluster
from blumfeld.testing.kafka import Kafka
from tests.cluster_e2e.helpers import wait_for_markers
from tests.interop.broker_swap import blumfeld_broker
from tests.interop.clients.interface import TIMEOUT_S
from tests.interop.clients.transactions import ConfluentTransactions, Fenced, read_with_confluent
from tests.interop.java import require_java
from tests.interop.java_tools import DUMP, tool
from tests.interop.kafka import ApacheKafka

pytestmark = pytest.mark.java

AT_KAFKA_4_0 = ("--release-version", "4.0", "--feature", "group.version=0", "--feature", "transaction.version=2")
TOPIC = "moved"
LONG_MS = 600_000


class Scenario:
    """Two transactional producers that run before and after the broker swap."""

    def __init__(self, servers: str) -> None:
        """Leave one transaction open and another just committed. The caller then kills the broker."""
        self.servers = servers
        with Kafka(servers, timeout_s=TIMEOUT_S) as kafka:
            kafka.topic(TOPIC)
        self.open = ConfluentTransactions(servers, "open", LONG_MS)
        self.done = ConfluentTransactions(servers, "done", LONG_MS)
        self._write(self.done, b"finished")
        self.done.commit()
        self._write(self.done, b"aborted")
        self.done.abort()
        self._write(self.done, b"decided")
        self._write(self.open, b"open")
        self.done.commit()

    @staticmethod
    def _write(app: ConfluentTransactions, value: bytes) -> None:
        app.begin()
        app.send(TOPIC, value)

    def advance(self) -> None:
        """Check on the new broker that the producers continue and that a new instance fences the old one."""
        self._assert_committed("done", [b"finished", b"decided"])
        self.open.send(TOPIC, b"still open")
        self.open.commit()
        self._assert_committed("open", [b"finished", b"decided", b"open", b"still open"])
        successor = ConfluentTransactions(self.servers, "done")
        self._write(successor, b"by the heir")
        successor.commit()
        self._assert_committed("done", [b"finished", b"decided", b"open", b"still open", b"by the heir"])
        with pytest.raises(Fenced):
            self._write(self.done, b"by the zombie")
        self._assert_committed("done", [b"finished", b"decided", b"open", b"still open", b"by the heir"])

    def _assert_committed(self, transactional_id: str, values: list[bytes]) -> None:
        """Read the committed values once, as soon as the coordinator reports the transaction as complete."""
        with Kafka(self.servers, timeout_s=TIMEOUT_S) as kafka:
            wait_for_markers(kafka, transactional_id)
        assert read_with_confluent(self.servers, TOPIC, committed=True) == values


def test_transactions_survive_swap_to_apache_kafka(tmp_path: Path) -> None:
    jars, data = require_java(), tmp_path / "data"
    with Cluster(data=data, timeout_s=TIMEOUT_S) as cluster:
        scenario = Scenario(cluster.bootstrap_servers)
        wait_for_markers(cluster.kafka, "done")
        cluster.broker.kill()
    logs = sorted(str(log) for log in (data / "1").glob("__transaction_state-*/*.log") if log.stat().st_size)
    dumped = tool(DUMP, "--transaction-log-decoder", "--files", ",".join(logs))
    for told in ('"transactionalId":"open"', '"transactionalId":"done"', '"topic":"moved"'):
        assert told in dumped
    with ApacheKafka.in_place_of(tmp_path / "kafka", jars, data):
        scenario.advance()


def test_transactions_survive_swap_from_apache_kafka(tmp_path: Path) -> None:
    theirs = ApacheKafka(tmp_path / "kafka", require_java(), format_options=AT_KAFKA_4_0)
    with theirs:
        scenario = Scenario(theirs.bootstrap_servers)
        theirs.kill()
    ours = blumfeld_broker(theirs, tmp_path)
    ours.start()
    try:
        ours.wait_ready(60)
        scenario.advance()
    finally:
        ours.stop()
