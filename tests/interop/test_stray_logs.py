"""Apache Kafka, which loads every stray log, starts on a directory that has many of them."""

import pytest

from blumfeld.config.kafka_config import load
from blumfeld.env.clock import SystemClock
from blumfeld.env.disk import RealDisk
from blumfeld.env.entropy import SystemEntropy
from blumfeld.node.plan import PLAN_FILE, Plan
from blumfeld.storage.log_manager import LogManager
from blumfeld.testing import Cluster
from blumfeld.testing.kafka import Kafka
from tests.interop.java import require_java
from tests.interop.kafka import ApacheKafka
from tests.storage.builders import batch

pytestmark = pytest.mark.java

ROUNDS = 50


def add_stray_logs(data):
    """Leave the stray logs of truncations and of damaged tails, with and without intact batches."""
    config, clock = load(settings=[f"log.dirs={data / '1'}"]), SystemClock()
    for number in range(ROUNDS + 1):
        manager = LogManager(config, RealDisk(), clock, SystemEntropy())
        manager.open(Plan.load(str(data / PLAN_FILE)).cluster_id, 1)
        if number == ROUNDS:
            manager.close()
            return
        log = manager.get("orders", 0)
        end, size = log.log_end_offset, log.active.size
        for _ in range(6):
            log.append_as_leader(batch(timestamp=clock.time_ms()), log.latest_epoch, now_ms=clock.time_ms())
            if log.log_end_offset == end + 5:
                log.roll()
        for offset in (end + 5, end + 4, end + 3):  # A moved segment, and two copied tails.
            log.truncate_to(offset)
        path, damaged_at = log.active.data.path, size + 30 if number % 2 else log.active.size - 1
        manager.release()
        with open(path, "r+b") as file:
            file.seek(damaged_at)
            file.write(b"\xff")


@pytest.mark.parametrize("end", [pytest.param("stopped", marks=pytest.mark.full), "killed"])
def test_apache_kafka_starts_on_a_directory_with_many_stray_logs(tmp_path, end):
    data, jars = tmp_path / "data", require_java()
    with Cluster(data=data) as cluster:
        cluster.kafka.topic("orders", partitions=1)
        cluster.kafka.produce("orders", b"coffee")
    add_stray_logs(data)
    with (data / "1" / "__cluster_metadata-0" / f"{0:020}.log").open("ab") as file:
        file.write(b"a torn write")
    with Cluster(data=data) as cluster:
        cluster.kafka.produce("orders", b"tea")
        expected = [(record.offset, record.value) for record in cluster.kafka.consume("orders")]
        if end == "killed":
            cluster.broker.kill()
    strays = sorted(data.glob("1/orders-0.*-expires-*-stray"))
    assert len(strays) == 4 * ROUNDS
    assert list(data.glob("1/__cluster_metadata-0/backups/*-expires-*"))
    with ApacheKafka.in_place_of(tmp_path / "kafka", jars, data) as theirs, Kafka(theirs.bootstrap_servers) as kafka:
        kafka.produce("orders", b"milk")
        found = [(record.offset, record.value) for record in kafka.consume("orders")]
    assert found == [*expected, (expected[-1][0] + 1, b"milk")]
    assert sorted(data.glob("1/*-stray")) == strays
