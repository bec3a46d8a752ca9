"""Tests that MirrorMaker 2 copies topics and group offsets between Blumfeld and Apache Kafka.

One MirrorMaker process handles both directions, using the properties printed in the migration guide.
"""

from __future__ import annotations

import asyncio
import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from bench.peers.jars import mirror_maker_jars
from blumfeld.testing import Cluster, Kafka, Message
from tests.interop.java import java_command, require_java
from tests.interop.kafka import ApacheKafka

pytestmark = [pytest.mark.java, pytest.mark.slow, pytest.mark.full]

PAGE = Path(__file__).parents[2] / "docs" / "guides" / "migration.md"
MAIN = "org.apache.kafka.connect.mirror.MirrorMaker"
TIMEOUT_S = 60
FAST_SYNC = """
refresh.topics.interval.seconds = 1
emit.checkpoints.interval.seconds = 1
sync.group.offsets.interval.seconds = 1
plugin.discovery = service_load
"""
"""Settings that minimize replication delays and halve MirrorMaker's start-up time."""
CLUSTER_TEMPLATE = """
{name}.bootstrap.servers = {servers}
{name}.plugin.discovery = service_load
{name}.offset.storage.partitions = 1
{name}.status.storage.partitions = 1
{name}.scheduled.rebalance.max.delay.ms = 0
"""
GROUP = "kitchen"
READ = 20
"""The group's committed offset in partition 1. The group has consumed all of partition 0."""
CONFIG = {"retention.ms": "123456789", "max.message.bytes": "2000000"}
Clusters = dict[str, Kafka]
"""Clients by the cluster aliases used in the guide."""
RecordTuple = tuple[Any, ...]


@pytest.fixture(scope="module")
def clusters(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Clusters]:
    home = tmp_path_factory.mktemp("mirror")
    with (
        Cluster(data=home / "ours", timeout_s=TIMEOUT_S) as ours,
        ApacheKafka(home / "theirs", require_java()) as theirs,
        Kafka(theirs.bootstrap_servers, timeout_s=TIMEOUT_S) as kafka,
    ):
        yield {"blumfeld": ours.kafka, "kafka": kafka}


@contextmanager
def mirror_maker(home: Path, clusters: Clusters) -> Iterator[None]:
    """Run MirrorMaker with the guide's properties for the duration of the block."""
    (printed,) = re.findall(r"^```properties\n(clusters = .*?)^```$", PAGE.read_text(), re.MULTILINE | re.DOTALL)
    for name, kafka in clusters.items():
        printed += CLUSTER_TEMPLATE.format(name=name, servers=kafka.bootstrap_servers)
    properties, log = home / "mirror.properties", home / "log"
    properties.write_text(printed + FAST_SYNC)
    with log.open("ab") as output:
        command = [*java_command(mirror_maker_jars()), MAIN, str(properties)]
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
    try:
        yield
    except BaseException:
        print(log.read_text()[-10_000:])
        raise
    finally:
        process.terminate()
        try:
            process.wait(TIMEOUT_S)
        finally:
            process.kill()
            process.wait()


def committed_records(kafka: Kafka, topic: str, partition: int = 0, offset: int | None = None) -> list[RecordTuple]:
    """Return the committed records without offsets, which differ in the mirror because of transaction markers."""
    found = kafka.consume(topic, partition=partition, offset=offset, read_committed=True)
    return [(record.key, record.value, record.timestamp, tuple(record.headers)) for record in found]


def fill(kafka: Kafka, topic: str) -> None:
    """Fill two partitions with keys, headers and tombstones, plus committed and aborted transactions."""
    now_ms = round(time.time() * 1000)
    kafka.topic(topic, partitions=2, config=CONFIG)
    kafka.produce_messages(
        topic,
        [
            Message(None if n % 10 == 9 else f"{n}", f"key {n}", {"number": f"{n}"}, now_ms - 1000 * n, n % 2)
            for n in range(100)
        ],
    )
    with kafka.transaction() as transaction:
        transaction.produce(topic, "paid", partition=0)
        transaction.commit()
        transaction.produce(topic, "not paid", partition=0)
        transaction.abort()
    with kafka.transaction() as transaction:
        transaction.produce(topic, "served", partition=1)
        transaction.commit_offsets(GROUP, {(topic, 0): kafka.offsets(topic)[0], (topic, 1): READ})


@dataclass(frozen=True)
class Mirror:
    """A source topic and its mirror in the other cluster."""

    source: Kafka
    target: Kafka
    topic: str
    copy: str

    def copied(self, partition: int = 0) -> list[RecordTuple]:
        return committed_records(self.target, self.copy, partition) if self.copy in self.target.topics() else []

    def wait_until_copied(self, partition: int = 0) -> None:
        expected = committed_records(self.source, self.topic, partition)
        what = f"{self.copy}-{partition} has the same {len(expected)} records"
        self.target.wait_until(lambda: self.copied(partition) == expected, what)

    def unread_records(self, partition: int) -> list[RecordTuple]:
        """Return the mirrored records after the group's translated offset, or all if it has no offset yet."""
        return committed_records(
            self.target, self.copy, partition, self.target.committed(GROUP).get((self.copy, partition), 0)
        )

    def wait_until_unread(self, values: list[bytes]) -> None:
        """Wait until the group's unread records in partition 0 of the mirror equal `values`."""
        what = f"group {GROUP} has only {values} left to read in {self.copy}"
        self.target.wait_until(lambda: [value for _, value, *_ in self.unread_records(0)] == values, what)


def configs(kafka: Kafka, topic: str) -> dict[str, str | None]:
    """Return the topic's config overrides."""
    from blumfeld.client.admin.configs import ConfigResourceType, Configs
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.env.environment import Env

    async def ask() -> dict[str, str | None]:
        client = ClusterClient(Env.real(), kafka.bootstrap_servers)
        try:
            return {
                each.name: each.value
                for each in await Configs(client).describe(ConfigResourceType.TOPIC, topic)
                if each.is_own
            }
        finally:
            await client.close()

    return asyncio.run(ask())


def test_topics_and_group_offsets_are_mirrored_in_both_directions(clusters: Clusters, tmp_path: Path) -> None:
    ours, theirs = clusters.values()
    mirrors = [Mirror(ours, theirs, "orders", "blumfeld.orders"), Mirror(theirs, ours, "bills", "kafka.bills")]
    for mirror in mirrors:
        fill(mirror.source, mirror.topic)
    beats = [
        Mirror(ours, theirs, "heartbeats", "blumfeld.heartbeats"),
        Mirror(theirs, ours, "heartbeats", "kafka.heartbeats"),
    ]
    with mirror_maker(tmp_path, clusters):
        theirs.wait_until(lambda: mirrors[0].copy in theirs.topics(), "MirrorMaker has started its connectors")
        for mirror in mirrors:
            for partition in (0, 1):
                mirror.wait_until_copied(partition)
            assert configs(mirror.target, mirror.copy).items() >= CONFIG.items()
        for mirror in beats:
            mirror.target.wait_until(mirror.copied, f"{mirror.copy} has records")
        # MirrorMaker has found every topic, so its tasks no longer restart and new records yield offset syncs.
        for mirror in mirrors:
            mirror.source.produce(mirror.topic, "later", partition=0)
            mirror.wait_until_unread([b"later"])
            unread = committed_records(mirror.source, mirror.topic, 1, READ)
            assert mirror.unread_records(1)[-len(unread) :] == unread
