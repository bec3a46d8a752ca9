"""Tests that share groups with in-flight records survive swapping the broker to or from Apache Kafka.

The members keep running. The old broker is killed, and the new broker listens on the same port.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from blumfeld.testing import Cluster
from blumfeld.testing.kafka import Kafka
from tests.interop.broker_swap import blumfeld_broker
from tests.interop.clients.interface import TIMEOUT_S
from tests.interop.clients.shares import Java, set_group_config, take
from tests.interop.java import require_java
from tests.interop.kafka import ApacheKafka

pytestmark = pytest.mark.java

TOPIC, GROUP = "moved", "movers"


@pytest.fixture
def java() -> Iterator[Java]:
    found = Java()
    yield found
    found.close()


class Scenario:
    """A share group member that runs before and after the broker swap."""

    def __init__(self, java: Java, servers: str) -> None:
        """Leave the member holding unacknowledged records. The caller then kills the broker."""
        self.servers = servers
        with Kafka(servers, timeout_s=TIMEOUT_S) as kafka:
            kafka.topic(TOPIC)
            kafka.produce(TOPIC, *[b"%d" % n for n in range(10)])
        set_group_config(servers, GROUP, share_auto_offset_reset="earliest")
        self.member = java.member(servers, GROUP, TOPIC, share_acknowledgement_mode="explicit")
        assert len(take(self.member, 10)) == 10
        self.member.acknowledge("ACCEPT", "0", "1", "2", "5")
        self.member.acknowledge("REJECT", "3")
        self.member.acknowledge("RELEASE", "4", "6", "7", "8", "9")
        assert self.member.commit() == {}
        assert [record.value for record in take(self.member, 5)] == ["4", "6", "7", "8", "9"]

    def verify_after_swap(self, java: Java) -> None:
        """Check on the new broker that records with a committed acknowledgement are not redelivered."""
        self.member.acknowledge("ACCEPT", "4", "6", "7", "8", "9")
        self.member.commit()  # may fail, because the broker that delivered the records was killed
        self.member.close()
        with Kafka(self.servers, timeout_s=TIMEOUT_S) as kafka:
            kafka.produce(TOPIC, b"new")
        member = java.member(self.servers, GROUP, TOPIC)
        values = []
        while "new" not in values:
            values += [record.value for record in member.poll()]
        assert set(values) <= {"4", "6", "7", "8", "9", "new"}
        assert len(values) in (1, 6)
        assert member.commit() == {}
        member.close()


def test_share_group_survives_swap_to_apache_kafka(java: Java, tmp_path: Path) -> None:
    jars, data = require_java(), tmp_path / "data"
    with Cluster(data=data, timeout_s=TIMEOUT_S) as cluster:
        scenario = Scenario(java, cluster.bootstrap_servers)
        cluster.broker.kill()
    with ApacheKafka.in_place_of(tmp_path / "kafka", jars, data):
        scenario.verify_after_swap(java)


def test_share_group_survives_swap_from_apache_kafka(java: Java, tmp_path: Path) -> None:
    theirs = ApacheKafka(tmp_path / "kafka", require_java())
    with theirs:
        scenario = Scenario(java, theirs.bootstrap_servers)
        theirs.kill()
    ours = blumfeld_broker(theirs, tmp_path)
    ours.start()
    try:
        ours.wait_ready(60)
        scenario.verify_after_swap(java)
    finally:
        ours.stop()
