"""Tests that active consumer groups survive swapping the broker between Blumfeld and Apache Kafka.

The members keep running. The new broker listens on the same port, and the members keep their assignments.
"""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from blumfeld.testing import Cluster
from blumfeld.testing.kafka import Kafka
from tests.helpers.waiting import wait_until
from tests.interop.broker_swap import blumfeld_broker, unexpected_errors
from tests.interop.clients.confluent import ConfluentConsumerProtocol
from tests.interop.clients.interface import TIMEOUT_S, Member, ProducerRecord
from tests.interop.java import require_java
from tests.interop.kafka import ApacheKafka

pytestmark = pytest.mark.java

AT_KAFKA_4_0 = ("--release-version", "4.0", "--feature", "group.version=1", "--feature", "transaction.version=2")
TOPIC, GROUP = "moved", "movers"
QUICK = {"group.consumer.min.heartbeat.interval.ms": "500", "group.consumer.heartbeat.interval.ms": "500"}


class Scenario:
    """Three group members that run before and after the broker swap."""

    def __init__(self, servers: str) -> None:
        self.client = ConfluentConsumerProtocol(servers)
        with Kafka(servers, timeout_s=TIMEOUT_S) as kafka:
            kafka.topic(TOPIC, partitions=6)
        self.members = [self.client.join(GROUP, TOPIC, instance="one" if n == 0 else None) for n in range(3)]
        wait_until(lambda: self._is_shared(2), "three members have partitions")
        self.client.produce(TOPIC, [ProducerRecord(b"%d" % n, partition=n % 6) for n in range(12)])
        wait_until(lambda: self._count() == 12, "12 records are consumed")
        for member in self.members:
            member.commit(wait=True)
        self.had = [member.assignment() for member in self.members]

    def _count(self) -> int:
        return sum(len(member.received()) for member in self.members)

    def _is_shared(self, each: int) -> bool:
        owned = [place for member in self.members for place in member.assignment()]
        return len(set(owned)) == len(owned) == 6 and all(len(m.assignment()) >= each for m in self.members)

    def verify_after_swap(self) -> None:
        """Check on the new broker that assignments are unchanged, nothing is reread, and rebalances work."""
        self.client.produce(TOPIC, [ProducerRecord(b"%d" % n, partition=n % 6) for n in range(12, 24)])
        wait_until(lambda: self._count() == 24, "24 records are consumed")
        time.sleep(2)
        assert [member.assignment() for member in self.members] == self.had
        assert self._count() == 24, "records were consumed twice"
        newcomer: Member = self.client.join(GROUP, TOPIC)
        self.members.append(newcomer)
        wait_until(lambda: self._is_shared(1), "four members have partitions")
        self.members.pop(1).close()
        wait_until(lambda: self._is_shared(1), "the remaining three members have all partitions")
        assert self.client.committed(GROUP, TOPIC).keys() == set(range(6))
        for member in self.members:
            member.close()


def test_consumer_group_survives_swap_to_apache_kafka(tmp_path: Path) -> None:
    jars, data = require_java(), tmp_path / "data"
    with Cluster(data=data, timeout_s=TIMEOUT_S) as cluster:
        scenario = Scenario(cluster.bootstrap_servers)
        cluster.broker.kill()
    with ApacheKafka.in_place_of(tmp_path / "kafka", jars, data, properties=QUICK) as theirs:
        scenario.verify_after_swap()
        errors = unexpected_errors(theirs, after_kill=True)
        assert not [line for line in errors if "coordinator" in line.lower()]


def test_consumer_group_survives_swap_from_apache_kafka(tmp_path: Path) -> None:
    theirs = ApacheKafka(tmp_path / "kafka", require_java(), format_options=AT_KAFKA_4_0, properties=QUICK)
    with theirs:
        scenario = Scenario(theirs.bootstrap_servers)
        theirs.kill()
    ours = blumfeld_broker(theirs, tmp_path)
    ours.start()
    try:
        ours.wait_ready(60)
        scenario.verify_after_swap()
    finally:
        ours.stop()
