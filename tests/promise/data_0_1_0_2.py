"""Data directories written by commit f36082c, with the features that the first release lacked.

The archive holds three secured clusters: `one` broker, `three` brokers, and one broker that was `killed`. Each has
committed, aborted and open transactions, a consumer-protocol group, a share group, SCRAM users, ACLs, and batches whose
max timestamp is -1, as sarama 1.45 sends them. Its passwords and secrets exist only for this test.

`python -m tests.promise.data_0_1_0_2 write ARCHIVE` creates the archive and must run with the release's own code.
`read DIRECTORY` opens one cluster twice and prints the results as JSON.
"""

from __future__ import annotations

import json
import os
import sys
import time
from pathlib import Path
from typing import Any

from confluent_kafka import (
    AcknowledgeType,
    Consumer,
    Producer,
    ShareConsumer,
    TopicPartition,
    admin,
)

from blumfeld.node.plan import PLAN_FILE, Plan
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.messages.metadata import MetadataRequest
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.records import Record, build_batch
from blumfeld.testing import Cluster
from tests.promise.archives import new_cluster, write_archive
from tests.promise.data_0_1_0 import INFINITE_RETENTION, NOTHING_EXPIRES, TIME_MS
from tests.promise.requests import send

FIRST_PORTS = {"one": 11_400, "three": 11_500, "killed": 11_600}
TIMEOUT_S = 60
ADMINISTRATOR = {
    "users": {"alice": "alice-password"},
    "acls": ["alice --operation all --topic * --group * --transactional-id * --cluster"],
}
READER = {"sasl.username": "bob", "sasl.password": "bob-password"}
UNSET_CODECS = (Codec.NONE, Codec.GZIP)
"""The codec of each partition of the topic `sarama`."""
UNSET_RECORDS = 12
"""The record at offset n of `sarama` has the timestamp TIME_MS + 1000 * n."""


def contents(cluster: Cluster) -> dict[str, Any]:
    """Return the stored records, offsets, users and ACLs without changing them."""
    kafka, client = cluster.kafka, admin.AdminClient(cluster.clients.confluent)
    any_acl = admin.AclBindingFilter(
        admin.ResourceType.ANY,
        None,
        admin.ResourcePatternType.ANY,
        None,
        None,
        admin.AclOperation.ANY,
        admin.AclPermissionType.ANY,
    )
    users = client.describe_user_scram_credentials().result(TIMEOUT_S)
    return {
        "records": {topic: _records(cluster, topic) for topic in kafka.topics()},
        "committed records": _records(cluster, "payments", read_committed=True),
        "offsets": {
            group: {f"{topic}-{partition}": offset for (topic, partition), offset in kafka.committed(group).items()}
            for group in ("billing", "copier")
        },
        "group type": client.describe_consumer_groups(["billing"])["billing"].result(TIMEOUT_S).type.name,
        "users": {
            name: sorted([each.mechanism.name, each.iterations] for each in user.scram_credential_infos)
            for name, user in users.items()
        },
        "acls": sorted(
            [
                a.principal,
                a.host,
                a.permission_type.name,
                a.operation.name,
                a.restype.name,
                a.name,
                a.resource_pattern_type.name,
            ]
            for a in client.describe_acls(any_acl).result(TIMEOUT_S)
        ),
    }


def _records(cluster: Cluster, topic: str, *, read_committed: bool = False) -> list[list[Any]]:
    records = cluster.kafka.consume(topic, read_committed=read_committed)
    return sorted([r.partition, r.offset, r.timestamp, (r.value or b"").decode()] for r in records)


def _poll(consumer: Any, count: int) -> list[Any]:
    """Poll a consumer or a share consumer until it has returned `count` records."""
    messages: list[Any] = []
    deadline = time.monotonic() + TIMEOUT_S
    while len(messages) < count:
        assert time.monotonic() < deadline, f"received {len(messages)} of {count} records"
        polled = consumer.poll(0.1)
        if polled is not None:
            messages += [polled] if isinstance(consumer, Consumer) else polled
    assert [message.error() for message in messages if message.error()] == []
    return messages


def _group_member(cluster: Cluster) -> Consumer:
    settings = {"group.id": "billing", "group.protocol": "consumer", "auto.offset.reset": "earliest"}
    consumer = Consumer({**cluster.clients.confluent, **settings, "enable.auto.commit": False})
    consumer.subscribe(["orders"])
    return consumer


def _share_member(cluster: Cluster, mode: str) -> ShareConsumer:
    consumer = ShareConsumer({**cluster.clients.confluent, "group.id": "workers", "share.acknowledgement.mode": mode})
    consumer.subscribe(["orders"])
    return consumer


def _transactional_producer(cluster: Cluster) -> Producer:
    producer = Producer({**cluster.clients.confluent, "transactional.id": "payer"})
    producer.init_transactions(TIMEOUT_S)
    return producer


def _write_groups(cluster: Cluster, client: admin.AdminClient) -> None:
    cluster.kafka.produce("orders", *(f"order {number}" for number in range(8)), timestamp=TIME_MS)
    consumer = _group_member(cluster)
    consumer.commit(_poll(consumer, 5)[-1], asynchronous=False)
    consumer.close()

    reset = admin.ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=admin.AlterConfigOpType.SET)
    group = admin.ConfigResource(admin.ResourceType.GROUP, "workers", incremental_configs=[reset])
    client.incremental_alter_configs([group])[group].result(TIMEOUT_S)
    time.sleep(1)  # Every broker must have the group config before the first fetch.
    worker = _share_member(cluster, "explicit")
    outcomes = {2: AcknowledgeType.RELEASE, 4: AcknowledgeType.REJECT, 6: AcknowledgeType.RELEASE}
    for message in _poll(worker, 8):
        worker.acknowledge(message, outcomes.get(message.offset(), AcknowledgeType.ACCEPT))
    assert not any(worker.commit_sync(TIMEOUT_S).values())
    worker.close()


def _write_transactions(cluster: Cluster) -> Producer:
    """Return the producer, whose last transaction stays open."""
    producer = _transactional_producer(cluster)
    copier = Consumer({**cluster.clients.confluent, "group.id": "copier"})
    for number, outcome in enumerate(("committed", "aborted", "committed", "open"), 1):
        producer.begin_transaction()
        producer.produce("payments", f"{outcome} {number}", timestamp=TIME_MS)
        assert producer.flush(TIMEOUT_S) == 0
        if outcome == "open":
            break
        offsets = [TopicPartition("orders", 0, number)]
        producer.send_offsets_to_transaction(offsets, copier.consumer_group_metadata(), TIMEOUT_S)
        (producer.commit_transaction if outcome == "committed" else producer.abort_transaction)(TIMEOUT_S)
    copier.close()
    return producer


def _write_reader(client: admin.AdminClient) -> None:
    """Create a user and ACLs through the Admin API, so that only the metadata log has them."""
    for mechanism in (admin.ScramMechanism.SCRAM_SHA_256, admin.ScramMechanism.SCRAM_SHA_512):
        credential = admin.ScramCredentialInfo(mechanism, 4096)
        user = admin.UserScramCredentialUpsertion("bob", credential, READER["sasl.password"].encode())
        client.alter_user_scram_credentials([user])["bob"].result(TIMEOUT_S)
    for name, pattern, operation, permission in (
        ("ord", "PREFIXED", "READ", "ALLOW"),
        ("pay", "PREFIXED", "READ", "ALLOW"),
        ("payments", "LITERAL", "ALL", "DENY"),
    ):
        acl = admin.AclBinding("TOPIC", name, pattern, "User:bob", "*", operation, permission)
        client.create_acls([acl])[acl].result(TIMEOUT_S)


def _write_unset_max_timestamps(cluster: Cluster) -> None:
    for partition, codec in enumerate(UNSET_CODECS):
        for first in range(0, UNSET_RECORDS, 3):
            # Large values give the uncompressed partition several index entries.
            records = [Record(n, TIME_MS + 1000 * (first + n), None, b"x" * 1500) for n in range(3)]
            batch = build_batch(records, codec=codec, max_timestamp=-1)
            data = ProduceRequest.Topic.Partition(index=partition, records=batch)
            topic = ProduceRequest.Topic(name="sarama", topic_id=_topic_id(cluster), partition_data=[data])
            request = ProduceRequest(acks=-1, timeout_ms=30_000, topic_data=[topic])
            response = send(cluster, cluster.kafka.leaders("sarama")[partition], request)
            assert response.responses[0].partition_responses[0].error_code == 0


def _topic_id(cluster: Cluster) -> bytes:
    return send(cluster, 1, MetadataRequest(topics=[MetadataRequest.Topic(name="sarama")])).topics[0].topic_id


def write_cluster(directory: Path, kind: str) -> dict[str, Any]:
    small = {"log.index.size.max.bytes": "4096"}
    with new_cluster(directory, kind, FIRST_PORTS[kind], config=small, seed=ADMINISTRATOR) as cluster:
        brokers = len(cluster.brokers)
        for topic, partitions in (("orders", 1), ("payments", 1), ("sarama", len(UNSET_CODECS))):
            cluster.kafka.topic(topic, partitions=partitions, replication_factor=brokers, config=INFINITE_RETENTION)
        client = admin.AdminClient(cluster.clients.confluent)
        _write_reader(client)
        _write_groups(cluster, client)
        _write_unset_max_timestamps(cluster)
        producer = _write_transactions(cluster)
        stored = contents(cluster)
        if kind == "killed":
            cluster.broker.kill()
    del producer
    return stored


def write(archive: str) -> None:
    """Create the archive."""
    write_archive(archive, FIRST_PORTS, write_cluster)


def _search_by_time(cluster: Cluster) -> list[list[int]]:
    """Search just before each record of `sarama`, and after the last; return the offsets by partition."""
    results = [cluster.kafka.offsets("sarama", TIME_MS + 1000 * n - 1) for n in range(UNSET_RECORDS + 1)]
    return [[offsets[partition] for offsets in results] for partition in range(len(UNSET_CODECS))]


def _resume_clients(cluster: Cluster) -> dict[str, Any]:
    """Continue the work of each client that wrote the data."""
    consumer, worker = _group_member(cluster), _share_member(cluster, "implicit")
    consumed = [message.offset() for message in _poll(consumer, 3)]
    redelivered = [[message.offset(), message.delivery_count()] for message in _poll(worker, 2)]
    consumer.close()
    worker.close()

    producer = _transactional_producer(cluster)  # Aborts the open transaction, unless it has timed out.
    producer.begin_transaction()
    producer.produce("payments", "after the upgrade")
    producer.commit_transaction(TIMEOUT_S)

    def payments() -> list[str]:
        return [record[-1] for record in _records(cluster, "payments", read_committed=True)]

    cluster.kafka.wait_until(lambda: "after the upgrade" in payments(), "the commit marker is written", TIMEOUT_S)
    reader = admin.AdminClient({**cluster.clients.confluent, **READER})
    return {
        "consumer group": consumed,
        "share group": redelivered,
        "payments": payments(),
        "topics of bob": sorted(reader.list_topics(timeout=TIMEOUT_S).topics),
    }


def read(directory: str) -> None:
    """Print the contents after the first and the second start, and the results of resumed clients."""
    brokers = len(Plan.load(os.path.join(directory, PLAN_FILE)).nodes)
    results: dict[str, Any] = {"contents": [], "search by time": []}
    for is_last in (False, True):
        with Cluster(brokers, data=directory, config=NOTHING_EXPIRES, timeout_s=TIMEOUT_S) as cluster:
            results["contents"].append(contents(cluster))
            results["search by time"].append(_search_by_time(cluster))
            if is_last:
                results["resumed"] = _resume_clients(cluster)
    print(json.dumps(results))


if __name__ == "__main__":
    {"write": write, "read": read}[sys.argv[1]](sys.argv[2])
