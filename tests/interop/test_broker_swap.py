"""Tests that records, groups and dead letter queues survive moving a data directory to or from Apache Kafka.

Apache Kafka replaces a single Blumfeld broker and uses its metadata log, voter set and snapshots. Blumfeld replaces an
Apache Kafka node with all features enabled and uses the same server.properties.
"""

from __future__ import annotations

import random
import re
import shutil
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from blumfeld.config.kafka_config import load
from blumfeld.env.clock import SystemClock
from blumfeld.env.disk import RealDisk
from blumfeld.env.entropy import SystemEntropy
from blumfeld.node.plan import PLAN_FILE, Plan
from blumfeld.protocol.batch import iterate_batches
from blumfeld.protocol.records import Record, build_batch, read_records
from blumfeld.storage.cleaner.compaction import CompactionLimits, CompactionRound, find_cleanable_range
from blumfeld.storage.log.unified_log import Log
from blumfeld.storage.log_manager import LogManager
from blumfeld.storage.producer_state.state_manager import Verification
from blumfeld.testing import Cluster
from blumfeld.testing.kafka import Kafka
from tests.cluster_e2e.helpers import wait_for_markers
from tests.helpers.waiting import wait_until
from tests.interop.broker_swap import blumfeld_broker, unexpected_errors
from tests.interop.clients import shares
from tests.interop.clients.confluent import Confluent
from tests.interop.clients.interface import ProducerRecord
from tests.interop.java import require_java
from tests.interop.java_tools import JavaTools
from tests.interop.kafka import SHORT_SESSION, ApacheKafka, free_ports
from tests.storage.builders import marker

pytestmark = pytest.mark.java

OURS = {
    "log.index.interval.bytes": "512",
    "log.cleaner.enable": "false",
    "offsets.topic.num.partitions": "3",
    "metadata.log.max.record.bytes.between.snapshots": "2000",
}
COMPACT = {"cleanup.policy": "compact", "segment.bytes": "1048576", "min.cleanable.dirty.ratio": "0"}
THEIRS = {"log.index.interval.bytes": "512", "share.coordinator.state.topic.num.partitions": "1"}
QUICK_CLEANER = {"log.cleaner.backoff.ms": "50", "log.cleaner.threads": "1"}
GROUP = "movers"
RecordTuple = tuple[Any, ...]


# Reading the cluster's contents


def read_all_records(kafka: Kafka, *, read_committed: bool = False) -> dict[str, list[RecordTuple]]:
    """Return every record of every topic."""
    return {
        topic: sorted(
            (r.partition, r.offset, r.timestamp, r.key, r.value, tuple(r.headers))
            for r in kafka.consume(topic, read_committed=read_committed)
        )
        for topic in kafka.topics()
    }


def read_cluster_contents(kafka: Kafka) -> dict[str, Any]:
    topics = kafka.topics()
    return {
        "records": read_all_records(kafka),
        "committed records": read_all_records(kafka, read_committed=True),
        "ends": {topic: kafka.offsets(topic) for topic in topics},
        "starts": {topic: kafka.offsets(topic, -2) for topic in topics},
        "group": kafka.committed(GROUP),
    }


# Populating a Blumfeld broker


def populate(cluster: Cluster) -> None:
    """Create topics, records in every codec and committed offsets, then delete some records and a topic."""
    kafka, client = cluster.kafka, Confluent(cluster.bootstrap_servers)
    kafka.topic("plain", partitions=3, config={"segment.bytes": "1048576"})
    for codec in client.codecs:
        records = [
            ProducerRecord(b"%s-%d" % (codec.encode(), n) * 40, key=b"k%d" % n, headers=(("codec", codec.encode()),))
            for n in range(200)
        ]
        client.produce("plain", records, codec=codec, idempotent=True)
    big = [ProducerRecord(bytes([n]) * 40_000, key=b"big%d" % n, partition=0) for n in range(100)]
    client.produce("plain", big)
    kafka.topic("empty", partitions=2)
    kafka.topic("gone")
    kafka.produce("gone", b"bye")
    kafka.delete_topic("gone")
    for topic, config in ("compacted", COMPACT), ("for-both-cleaners", COMPACT), ("transactions", None):
        kafka.topic(topic, config=config)
        kafka.produce(topic, b"so that there is a log", key=b"first")
    commit(cluster.bootstrap_servers, {0: 7, 1: 9})
    trim(cluster.bootstrap_servers, "plain", 2, 20)


def commit(servers: str, offsets: Mapping[int, int]) -> None:
    consumer = Consumer({"bootstrap.servers": servers, "group.id": GROUP})
    consumer.commit(offsets=[TopicPartition("plain", p, o) for p, o in offsets.items()], asynchronous=False)
    consumer.close()


def trim(servers: str, topic: str, partition: int, offset: int) -> None:
    admin = AdminClient({"bootstrap.servers": servers, "log_level": 0})
    for future in admin.delete_records([TopicPartition(topic, partition, offset)]).values():
        future.result(60)


@contextmanager
def logs_of(data: Path) -> Iterator[LogManager]:
    """Open the logs of a stopped broker for direct writes."""
    plan = Plan.load(str(data / PLAN_FILE))
    config = load(profile=plan.profile, planned=plan.properties(1))
    manager = LogManager(config, RealDisk(), SystemClock(), SystemEntropy())
    manager.open(plan.cluster_id, 1)
    epoch = manager.clean_shutdown_broker_epoch
    assert epoch >= 0, "the broker did not stop cleanly"
    yield manager
    manager.close(epoch)


def log_of(manager: LogManager, topic: str, overrides: Mapping[str, str] | None = None) -> Log:
    log = manager.get(topic, 0)
    assert log is not None
    if overrides is not None:
        manager.create(topic, 0, log.topic_id, overrides)  # This gives an existing log its configuration.
    return log


def append(log: Log, data: bytes | bytearray, origin: Any = "client", verification: Verification | None = None) -> None:
    now_ms = SystemClock().time_ms()
    result = log.append_as_leader(data, 0, now_ms=now_ms, origin=origin, verification=verification)
    assert not result.error, result
    log.update_high_watermark(log.log_end_offset)


def transact(log: Log) -> None:
    """Interleave committed and aborted transactions of six producers, and leave the last one open."""
    now, rng = SystemClock().time_ms(), random.Random(5)
    sequences = dict.fromkeys(range(1, 7), 0)
    begun: set[int] = set()

    def write(producer: int) -> None:
        records = [Record(i, now, b"k%d" % i, b"%d-%d" % (producer, sequences[producer] + i)) for i in range(3)]
        identity: dict[str, Any] = {"producer_id": producer, "producer_epoch": 0, "base_sequence": sequences[producer]}
        confirmed = log.producers.start_verification(producer, 0, sequences[producer], now)
        append(log, build_batch(records, transactional=True, **identity), verification=confirmed)
        sequences[producer] += 3
        begun.add(producer)

    def end(producer: int) -> None:
        append(log, marker(commit=rng.random() < 0.5, producer_id=producer, timestamp=now), "coordinator")
        begun.remove(producer)

    for _ in range(80):
        producer = rng.randrange(1, 7)
        (end if producer in begun and rng.random() < 0.5 else write)(producer)
    for producer in sorted(begun):
        end(producer)
    write(6)


def overwrite(log: Log) -> None:
    """Write the same keys repeatedly over several segments, including tombstones."""
    now, rng = SystemClock().time_ms(), random.Random(6)
    for turn in range(60):
        records = []
        for i in range(20):
            key = (turn * 7 + i * 11) % 90
            value = None if (turn + i) % 9 == 0 else rng.randbytes(3_000)
            records.append(Record(i, now + turn, b"key-%d" % key, value))
        append(log, build_batch(records, codec=turn % 5))
    assert len(log.segments) > 2


def compact(log: Log) -> int:
    """Compact the whole log once and return the first offset that was not cleaned."""
    now_ms = SystemClock().time_ms()
    due = find_cleanable_range(log, 0, now_ms)
    assert due is not None
    before = log.size
    for step in CompactionRound(due, now_ms, CompactionLimits(1 << 20, 65_536)).steps():
        step()
    assert log.size < before
    return due.upper


def records_in(log: Log) -> list[RecordTuple]:
    found: list[RecordTuple] = []
    offset = log.log_start_offset
    while offset < log.log_end_offset:
        result = log.read(offset, 1 << 20)
        batches = (result.blocking_read() if result.blocking_read is not None else result).records
        for batch in iterate_batches(batches):
            found += [(0, r.offset, r.timestamp, r.key, r.value, tuple(r.headers)) for r in read_records(batch)]
            offset = batch.next_offset
    return found


# From Blumfeld to Apache Kafka and back


@pytest.mark.parametrize("end", [pytest.param("stopped", marks=pytest.mark.full), "killed"])
def test_blumfeld_data_directory_moves_to_apache_kafka_and_back(tmp_path: Path, end: str) -> None:
    data, jars = tmp_path / "data", require_java()
    with Cluster(data=data, config=OURS) as cluster:
        populate(cluster)
    with logs_of(data) as manager:
        transact(log_of(manager, "transactions"))
        overwrite(log_of(manager, "compacted", COMPACT))
        dirty_bytes = log_of(manager, "compacted").size
    with Cluster(data=data, config={**OURS, **QUICK_CLEANER, "log.cleaner.enable": "true"}) as cluster:
        wait_until_cleaned(cluster.kafka, data / "1", "compacted 0 ")
    with logs_of(data) as manager:
        assert log_of(manager, "compacted").size < dirty_bytes / 2
        overwrite(log_of(manager, "for-both-cleaners", COMPACT))
    with Cluster(data=data, config=OURS) as cluster:
        cluster.kafka.produce("plain", *[b"after the restart %d" % n for n in range(50)], partition=1)
        expected = read_cluster_contents(cluster.kafka)
        assert len(expected["records"]["plain"]) > 1_000
        assert len(expected["committed records"]["transactions"]) < len(expected["records"]["transactions"])
        assert expected["group"] == {("plain", 0): 7, ("plain", 1): 9}
        assert expected["starts"]["plain"][2] == 20
        if end == "killed":
            cluster.broker.kill()
    upper = clean_a_copy(data, tmp_path / "copy", expected)
    snapshots = sorted(path.name for path in (data / "1" / "__cluster_metadata-0").glob("*.checkpoint"))
    assert snapshots[-1] > "00000000000000000001", "Apache Kafka must start from a snapshot written by Blumfeld"

    with ApacheKafka.in_place_of(tmp_path / "kafka", jars, data, properties=QUICK_CLEANER) as theirs:
        with Kafka(theirs.bootstrap_servers) as kafka:
            wait_until_cleaned(kafka, theirs.data, f"for-both-cleaners 0 {upper}")
            assert read_cluster_contents(kafka) == expected
            placed = kafka.produce("plain", b"by Kafka", partition=0)
            commit(theirs.bootstrap_servers, {0: 8})
        assert unexpected_errors(theirs, after_kill=end == "killed") == []

    with Cluster(data=data, config=OURS) as cluster:
        found = read_cluster_contents(cluster.kafka)
        assert found["records"]["plain"][placed[0][1]][4] == b"by Kafka"
        assert found["group"] == {("plain", 0): 8, ("plain", 1): 9}
        for topic in ("compacted", "transactions", "for-both-cleaners"):
            assert found["records"][topic] == expected["records"][topic]
            assert found["committed records"][topic] == expected["committed records"][topic]


def wait_until_cleaned(kafka: Kafka, directory: Path, line: str) -> None:
    """Wait until the broker's cleaner-offset-checkpoint contains `line`."""
    checkpoint = directory / "cleaner-offset-checkpoint"
    kafka.wait_until(
        lambda: checkpoint.exists() and line in checkpoint.read_text(), f"the cleaner checkpoint contains {line!r}", 120
    )


def clean_a_copy(data: Path, copy: Path, expected: dict[str, Any]) -> int:
    """Compact a copy of one log and store the result in `expected`. Return the first uncleaned offset."""
    shutil.copytree(data / "1" / "for-both-cleaners-0", copy / "for-both-cleaners-0")
    config = load(settings=[f"log.dirs={copy}", "log.segment.bytes=1048576", "log.cleanup.policy=compact"])
    manager = LogManager(config, RealDisk(), SystemClock(), SystemEntropy())
    manager.open("a copy", 1)
    log = log_of(manager, "for-both-cleaners")
    log.update_high_watermark(log.log_end_offset)
    upper = compact(log)
    expected["records"]["for-both-cleaners"] = records_in(log)
    expected["committed records"]["for-both-cleaners"] = records_in(log)
    manager.close()
    return upper


# From Apache Kafka to Blumfeld and back


@pytest.mark.parametrize("end", ["stopped", pytest.param("killed", marks=pytest.mark.full)])
def test_apache_kafka_data_directory_moves_to_blumfeld_and_back(tmp_path: Path, end: str) -> None:
    jars = require_java()
    theirs = ApacheKafka(tmp_path / "kafka", jars, properties=THEIRS)
    with theirs, Kafka(theirs.bootstrap_servers) as kafka:
        client = Confluent(theirs.bootstrap_servers)
        client.create_topic("plain", 3, {"segment.bytes": "1048576"})
        for codec in client.codecs:
            records = [ProducerRecord(b"%s-%d" % (codec.encode(), n) * 40, key=b"k%d" % n) for n in range(200)]
            client.produce("plain", records, codec=codec, idempotent=True)
        client.produce("plain", [ProducerRecord(bytes([n]) * 40_000, partition=0) for n in range(100)])
        client.create_topic("transactions", 1)
        transact_as_a_client(kafka, "transactions")
        kafka.topic("jobs", partitions=1)
        shares.add_dead_letter_queue(kafka, "workers", "dlq.jobs")
        headers = reject_a_job(kafka, "in Kafka")
        commit(theirs.bootstrap_servers, {0: 7, 1: 9})
        if end == "stopped":  # Apache Kafka checkpoints log start offsets once a minute, so a kill would undo this
            trim(theirs.bootstrap_servers, "plain", 2, 20)
        expected = read_cluster_contents(kafka)
        if end == "killed":
            theirs.kill()
    assert len(expected["records"]["plain"]) > 1_000
    assert len(expected["committed records"]["transactions"]) < len(expected["records"]["transactions"])

    ours = blumfeld_broker(theirs, tmp_path)
    ours.start()
    try:
        with Kafka(ours.wait_ready(60).bootstrap_servers) as kafka:
            assert read_cluster_contents(kafka) == expected
            kafka.produce("plain", b"by us", partition=0)
            assert reject_a_job(kafka, "in Blumfeld").keys() == headers.keys()
            commit(theirs.bootstrap_servers, {0: 8})
            expected = read_cluster_contents(kafka)
    finally:
        code = ours.stop()
    assert code == 0, ours.tail()

    again = ApacheKafka(
        tmp_path / "kafka",
        jars,
        ports=(theirs.port, theirs.controller_port),
        properties={**THEIRS, **SHORT_SESSION},
        format_options=None,
    )
    with again, Kafka(again.bootstrap_servers) as kafka:
        assert read_cluster_contents(kafka) == expected
        reject_a_job(kafka, "in Kafka again")
        dead_letters = dict.fromkeys(record.value for record in kafka.consume("dlq.jobs"))  # at least once
        assert list(dead_letters) == [b"in Kafka", b"in Blumfeld", b"in Kafka again"]


def reject_a_job(kafka: Kafka, value: str) -> dict[str, bytes | None]:
    """Produce a record, reject it as the share group's only pending record, and return its dead letter's headers."""
    kafka.produce("jobs", value)
    with closing(shares.Confluent()) as clients:
        member = clients.member(kafka.bootstrap_servers, "workers", "jobs", share_acknowledgement_mode="explicit")
        assert [record.value for record in shares.take(member, 1)] == [value]
        member.acknowledge("REJECT", value)
        assert member.commit() == {}
        return shares.wait_for_dead_letter(kafka, "dlq.jobs", value)


def transact_as_a_client(kafka: Kafka, topic: str) -> None:
    """Run transactions with two producers, aborting every third one, and wait for their markers."""
    for name in ("one", "two"):
        producer = Producer({"bootstrap.servers": kafka.bootstrap_servers, "transactional.id": name})
        producer.init_transactions()
        for number in range(9):
            producer.begin_transaction()
            for part in range(3):
                producer.produce(topic, f"{name}-{number}-{part}".encode())
            if number % 3 == 2:
                producer.flush()
                producer.abort_transaction()
            else:
                producer.commit_transaction()
        wait_for_markers(kafka, name)


@pytest.mark.full
def test_newer_metadata_version_is_rejected_until_the_suggested_downgrade_is_done(tmp_path: Path) -> None:
    jars, (port, controller_port) = require_java(), free_ports(2)
    properties = {
        "unstable.feature.versions.enable": "true",
        "controller.quorum.voters": f"1@127.0.0.1:{controller_port}",
        "metadata.log.max.snapshot.interval.ms": "1000",
    }
    node = partial(ApacheKafka, tmp_path / "kafka", jars, ports=(port, controller_port), properties=properties)
    with node(format_options=("--release-version", "4.5-IV0")) as theirs, Kafka(theirs.bootstrap_servers) as kafka:
        kafka.topic("t")
        kafka.produce("t", b"1", b"2")
    ours = blumfeld_broker(theirs, tmp_path)
    ours.start()
    assert ours.wait(60) == 1
    output = ours.tail()
    assert "metadata.version at level 34" in output
    assert "Traceback" not in output
    suggested = re.findall(r"`kafka-features.sh (.*?)`", output)[0].replace("HOST:PORT", theirs.bootstrap_servers)

    def snapshots() -> set[Path]:
        return set((theirs.data / "__cluster_metadata-0").glob("*.checkpoint"))

    with node(format_options=None), closing(JavaTools()) as tools:
        assert "metadata.version was downgraded to 33." in tools.run("FeatureCommand", *suggested.split())
        before = snapshots()  # One snapshot from before the downgrade may still be in progress.
        wait_until(lambda: len(snapshots() - before) >= 2, "Apache Kafka has written a metadata snapshot")
    ours = blumfeld_broker(theirs, tmp_path)
    ours.start()
    try:
        with Kafka(ours.wait_ready(60).bootstrap_servers) as kafka:
            assert [record.value for record in kafka.consume("t")] == [b"1", b"2"]
    finally:
        ours.stop()
