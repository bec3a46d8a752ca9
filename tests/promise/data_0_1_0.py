"""Writes and reads data directories of release 0.1.0, together with a listing of their contents.

`python -m tests.promise.data_0_1_0 write ARCHIVE` creates the archive and must run with the release's
own code. The archive holds three clusters: `one` broker, `three` brokers, and one broker that was `killed` with
SIGKILL.

- `read DIRECTORY` opens a cluster twice and prints its contents each time.
- `read-by-name DIRECTORY` does the same with listeners that have no host, so that the node advertises its host name
  while the metadata log has 127.0.0.1.
- `transact DIRECTORY` runs transactions before and after upgrading transaction.version.
"""

from __future__ import annotations

import json
import os
import sys
import tempfile
from dataclasses import replace
from pathlib import Path
from typing import Any

from blumfeld.node.plan import PLAN_FILE, Plan
from blumfeld.testing import Cluster
from blumfeld.testing.kafka import Kafka
from tests.promise.archives import write_archive

INFINITE_RETENTION = {"retention.ms": "-1"}
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
GROUPS = ("readers", "a reader of one partition")
FIRST_PORTS = {"one": 11_100, "three": 11_200, "killed": 11_300}
"""Ports below the range that other tests use. The metadata log stores the voters' addresses, so they cannot change."""
NOTHING_EXPIRES = {"offsets.retention.minutes": "2147483647"}
TIME_MS = 1_797_000_000_000


def contents(kafka: Kafka) -> dict[str, Any]:
    """Return the stored records, topics, topic configs and committed offsets."""
    topics = {topic: topic_contents(kafka, topic) for topic in kafka.topics()}
    groups = {group: {f"{t}-{p}": at for (t, p), at in kafka.committed(group).items()} for group in GROUPS}
    return {"topics": topics, "groups": groups}


def topic_contents(kafka: Kafka, topic: str) -> dict[str, Any]:
    """Return a topic's partition count, configs and records."""
    from confluent_kafka.admin import AdminClient, ConfigResource, ConfigSource

    records = [
        [r.partition, r.offset, r.timestamp, _text(r.key), _text(r.value), [[n, _text(v)] for n, v in r.headers]]
        for r in kafka.consume(topic)
    ]
    resource = ConfigResource("topic", topic)
    admin = AdminClient({"bootstrap.servers": kafka.bootstrap_servers})
    found = admin.describe_configs([resource])[resource]
    own = ConfigSource.DYNAMIC_TOPIC_CONFIG.value
    configs = {name: entry.value for name, entry in found.result(30).items() if entry.source == own}
    result = {"partitions": len(kafka.leaders(topic)), "configs": configs, "records": sorted(records)}
    if "compact" in configs.get("cleanup.policy", ""):  # The log cleaner may have removed any of the older records.
        result["records"] = sorted({record[3]: record for record in result["records"]}.values())
    return result


def _text(data: bytes | None) -> str | None:
    return None if data is None else data.decode("latin-1")


def _fill(cluster: Cluster, *, begun_later: bool) -> None:
    from confluent_kafka import Consumer, Producer, TopicPartition
    from confluent_kafka.admin import AdminClient

    kafka, servers = cluster.kafka, cluster.bootstrap_servers
    kafka.topic("plain", partitions=3, config=INFINITE_RETENTION)
    kafka.topic("codecs", partitions=len(CODECS), config=INFINITE_RETENTION)
    kafka.topic("begun.later", config={**INFINITE_RETENTION, "max.message.bytes": "2000000"})
    compact = {"cleanup.policy": "compact", "segment.ms": "50", "min.cleanable.dirty.ratio": "0.01"}
    kafka.topic("compacted", config=compact)
    for number in range(60):
        headers = {"trace": b"%d" % number, "nothing": None} if number % 3 else None
        value = None if number % 7 == 0 else f"Grüße {number}".encode()
        kafka.produce("plain", value, key=b"key %d" % (number % 10), headers=headers, timestamp=TIME_MS + number)
    for partition, codec in enumerate(CODECS):
        producer = Producer({"bootstrap.servers": servers, "compression.type": codec, "enable.idempotence": True})
        for number in range(50):
            producer.produce("codecs", b"the same again and again %d" % number, partition=partition, timestamp=TIME_MS)
        assert producer.flush(30) == 0
    kafka.produce("begun.later", *(b"%d" % number for number in range(20)), timestamp=TIME_MS)
    if begun_later:  # As in Apache Kafka, the log start offset is checkpointed periodically, so a kill can undo this.
        cut = TopicPartition("begun.later", 0, 8)
        admin = AdminClient({"bootstrap.servers": servers})
        admin.delete_records([cut])[cut].result(30)
    for turn in range(6):  # Segments roll by record timestamp.
        for key in range(12):
            kafka.produce("compacted", b"%d of many" % key, key=b"k%d" % key, timestamp=TIME_MS + 1000 * turn)
    kafka.wait_until(lambda: _rolled(cluster), "the log is compacted", 60)
    for group, topics in zip(GROUPS, (("plain", "codecs"), ("plain",)), strict=True):
        consumer = Consumer({"bootstrap.servers": servers, "group.id": group, "enable.auto.commit": False})
        consumer.commit(offsets=[TopicPartition(topic, 1, 7 + len(topic)) for topic in topics], asynchronous=False)
        consumer.close()


def _rolled(cluster: Cluster) -> bool:
    """Roll the active segment and return whether the log cleaner has removed records."""
    cluster.kafka.produce("compacted", b"last", key=b"last", timestamp=TIME_MS + 60_000)
    return cluster.kafka.consume("compacted")[0].offset > 0


def write_cluster(directory: Path, kind: str) -> dict[str, Any]:
    port, brokers = FIRST_PORTS[kind], 3 if kind == "three" else 1
    plan = Plan.create(brokers=brokers, port=port, data=str(directory), profile="test")
    nodes = tuple(replace(node, controller_port=port + 50 + node.id) for node in plan.nodes)
    replace(plan, nodes=nodes).save(str(directory / PLAN_FILE))
    small = {"log.index.size.max.bytes": "4096", "log.cleaner.backoff.ms": "50", "offsets.topic.num.partitions": "3"}
    with Cluster(brokers, data=directory, config=small, timeout_s=60) as cluster:
        _fill(cluster, begun_later=kind != "killed")
        found = contents(cluster.kafka)
        if kind == "killed":
            cluster.broker.kill()
    return found


def write(archive: str) -> None:
    """Create the archive."""
    write_archive(archive, FIRST_PORTS, write_cluster)


def read(directory: str) -> None:
    """Open a data directory twice and print its contents each time."""
    found = []
    brokers = len(Plan.load(os.path.join(directory, PLAN_FILE)).nodes)
    for _ in range(2):
        with Cluster(brokers, data=directory, config=NOTHING_EXPIRES, timeout_s=60) as cluster:
            found.append(contents(cluster.kafka))
            cluster.kafka.produce("new", b"value")
            cluster.kafka.delete_topic("new")
    print(json.dumps(found))


def read_by_name(directory: str) -> None:
    """Open the `one` cluster twice with explicit broker properties, and print its contents each time."""
    from tests.launch.brokers import running

    port = FIRST_PORTS["one"]
    properties = {
        "process.roles": "broker,controller",
        "node.id": "1",
        "listeners": f"PLAINTEXT://:{port},CONTROLLER://:{port + 51}",
        "controller.listener.names": "CONTROLLER",
        "log.dirs": os.path.join(directory, "1"),
        **NOTHING_EXPIRES,
    }
    found = []
    for _ in range(2):
        options = [part for name, value in properties.items() for part in ("--set", f"{name}={value}")]
        with tempfile.TemporaryDirectory() as scratch, running(Path(scratch), *options, timeout_s=60) as broker:
            found.append(contents(broker.kafka))
    print(json.dumps(found))


def transact(directory: str) -> None:
    """Run transactions across a transaction.version upgrade, and print the committed records and the broker log."""
    from confluent_kafka import Producer
    from kafka import KafkaAdminClient, KafkaConsumer

    with Cluster(data=directory, config=NOTHING_EXPIRES, timeout_s=60) as cluster:
        bootstrap = cluster.bootstrap_servers
        topic = cluster.kafka.topic("transacted")
        producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "lasting"})
        producer.init_transactions(60)
        for n in range(4):
            producer.begin_transaction()
            producer.produce(topic, str(n))
            producer.flush(60)
            if n == 1:  # Upgrade while the transaction is open.
                admin = KafkaAdminClient(bootstrap_servers=bootstrap)
                admin.update_features({"transaction.version": 2})
                admin.close()
            if n % 2:
                producer.commit_transaction(60)
            else:
                producer.abort_transaction(60)
        consumer = KafkaConsumer(
            topic,
            bootstrap_servers=bootstrap,
            auto_offset_reset="earliest",
            isolation_level="read_committed",
            consumer_timeout_ms=3_000,
        )
        print(json.dumps([[record.value.decode() for record in consumer], cluster.logs]))
        consumer.close()


if __name__ == "__main__":
    {"write": write, "read": read, "read-by-name": read_by_name, "transact": transact}[sys.argv[1]](sys.argv[2])
