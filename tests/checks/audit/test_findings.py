"""Tests of the audit. Each finding has a scenario with a real client that triggers it, and a close one that must not.

All scenarios run at once on one broker. A scenario's name is its client ID, group and topic.
"""

import asyncio
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka import TopicPartition as AioPartition
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from blumfeld.checks.audit import findings as rules
from blumfeld.checks.audit.audit import AuditReport, AuditRun, check_findings
from blumfeld.testing import Cluster
from tests.helpers.waiting import until, wait_until


def produce(cluster, name, keys=("order-1",), **config):
    defaults = {"bootstrap.servers": cluster.bootstrap_servers, "client.id": name, "enable.idempotence": True}
    producer = Producer(defaults | config)
    producer.list_topics(name, timeout=30)
    for key in keys:
        producer.produce(name, b"two coffees", key)
    assert producer.flush(30) == 0


def consumer(cluster, name, **config):
    defaults = {"bootstrap.servers": cluster.bootstrap_servers, "client.id": name, "group.id": name}
    defaults |= {"auto.offset.reset": "earliest", "enable.partition.eof": True, "fetch.wait.max.ms": 20}
    return closing(Consumer(defaults | config))


def read_to_end(cluster, name, **config):
    with consumer(cluster, name, **config) as reader:
        reader.subscribe([name])
        wait_until(lambda: (message := reader.poll(0.05)) is not None and message.error() == KafkaError._PARTITION_EOF)


def aio_producer(cluster, name, **options):
    return AIOKafkaProducer(bootstrap_servers=cluster.bootstrap_servers, client_id=name, **options)


def mixed_partitioners(cluster, name, bad):
    cluster.kafka.topic(name, partitions=6)
    keys = [f"customer-{number}" for number in range(8)]

    async def write():
        async with aio_producer(cluster, name, enable_idempotence=True) as producer:
            for key in keys:
                await producer.send(name, b"tea", key.encode())

    asyncio.run(write())
    produce(cluster, name, keys, **{"compression.type": "gzip"}, **({} if bad else {"partitioner": "murmur2_random"}))


def short_lived_producers(cluster, name, bad):
    async def write():
        for _ in range(10):
            async with aio_producer(cluster, name, enable_idempotence=True) as producer:
                for _ in range(1 if bad else 6):
                    await producer.send(name, b"tea")

    asyncio.run(write())


def no_idempotence(cluster, name, bad):
    produce(cluster, name, **{"enable.idempotence": not bad})


def weak_acks(cluster, name, bad):
    produce(cluster, name, **{"enable.idempotence": False, "acks": 1 if bad else "all"})


def missed_records(cluster, name, bad):
    cluster.kafka.produce(name, "before the consumer")
    with consumer(cluster, name, **{"auto.offset.reset": "latest"}) as reader:
        if not bad:  # resumes at the end, and asks for the end as a lag monitor does
            reader.commit(offsets=[TopicPartition(name, 0, 1)], asynchronous=False)
            reader.get_watermark_offsets(TopicPartition(name, 0), timeout=30)
        reader.subscribe([name])
        wait_until(lambda: reader.poll(0.05) is not None)


async def transact(cluster, name, end):
    async with aio_producer(cluster, name, transactional_id=name) as producer:
        await producer.begin_transaction()
        await producer.send_and_wait(name, b"refund")
        if end:
            await getattr(producer, end)()


def aborted_reads(cluster, name, bad):
    asyncio.run(transact(cluster, name, "abort_transaction" if bad else "commit_transaction"))
    read_to_end(cluster, name, **{"isolation.level": "read_uncommitted"})


def open_transaction(cluster, name, bad):
    asyncio.run(transact(cluster, name, None if bad else "abort_transaction"))
    if not bad:
        read_to_end(cluster, name)  # with read_committed


def no_leave_group(cluster, name, bad):
    cluster.kafka.topic(name)
    if not bad:  # a static member sends no LeaveGroup either
        read_to_end(cluster, name, **{"group.instance.id": "pod-0"})
        return

    async def crash():
        options = {"client_id": name, "group_id": name, "enable_auto_commit": False}
        async with AIOKafkaConsumer(name, bootstrap_servers=cluster.bootstrap_servers, **options) as reader:
            await until(lambda: AioPartition(name, 0) in reader.assignment())
            await reader.position(AioPartition(name, 0))
            reader._coordinator.generation = -1  # makes `stop` skip LeaveGroup, as a killed process does

    asyncio.run(crash())


def topic_typo(cluster, name, bad):
    produce(cluster, name)
    topic = name.replace("topic", "topci") if bad else f"{name}-retry"

    async def read():
        options = {"bootstrap_servers": cluster.bootstrap_servers, "client_id": name, "fetch_max_wait_ms": 20}
        async with AIOKafkaConsumer(topic, **options) as reader:
            await until(lambda: any(reader.highwater(partition) is not None for partition in reader.assignment()))

    asyncio.run(read())


def only_setting(cluster, name, bad):
    cluster.kafka.topic(name)
    read_to_end(cluster, name, **{"session.timeout.ms": 5999 if bad else 6000})


CONSUMER_PROTOCOL = """
import os, sys
from confluent_kafka import Consumer

_, servers, name = sys.argv
config = {"bootstrap.servers": servers, "client.id": name, "group.id": name, "group.protocol": "consumer"}
reader = Consumer(config | {"enable.partition.eof": True})
reader.subscribe([name])
assert reader.poll(60) is not None
if name.endswith("good"):
    reader.close()
os._exit(0)
"""


def consumer_protocol(cluster, name):
    cluster.kafka.topic(name)
    subprocess.run([sys.executable, "-c", CONSUMER_PROTOCOL, cluster.bootstrap_servers, name], check=True, timeout=120)


SCENARIOS = {
    "mixed-partitioners": (mixed_partitioners, "partitioner=murmur2_random"),
    "short-lived-producers": (short_lived_producers, "opened 10 connections to write 10 records"),
    "no-idempotence": (no_idempotence, "Set enable.idempotence=true and acks=all"),
    "weak-acks": (weak_acks, "with acks=1"),
    "missed-records": (missed_records, "missed offset 0."),
    "aborted-reads": (aborted_reads, "fetched offset 0 of aborted-reads-bad-0"),
    "open-transaction": (open_transaction, "left transaction `open-transaction-bad` open"),
    "no-leave-group": (no_leave_group, "without leaving group `no-leave-group-bad`"),
    "topic-typo": (topic_typo, "should read topic-typo-bad"),
    "test-only-setting": (only_setting, "session.timeout.ms=5999"),
}


@pytest.fixture(scope="module")
def findings():
    with Cluster() as cluster, ThreadPoolExecutor(2 * len(SCENARIOS)) as threads:
        audit = AuditRun()
        audit.add(1, 1, cluster.control())
        audit.begin_test("test_shop")
        cluster.kafka.topics()
        runs = [
            threads.submit(scenario, cluster, f"{name}-{'bad' if bad else 'good'}", bad)
            for name, (scenario, _) in SCENARIOS.items()
            for bad in (True, False)
        ]
        runs += [threads.submit(consumer_protocol, cluster, name) for name in ("kip-848-bad", "kip-848-good")]
        for run in runs:
            run.result()
        return audit.stop()


def names_for(findings, client_id):
    allowed = {"no-idempotence"} if client_id.startswith("weak-acks") else set()
    return [found["name"] for found in findings if found["client_id"] == client_id and found["name"] not in allowed]


@pytest.mark.slow
@pytest.mark.parametrize("name", SCENARIOS)
def test_a_real_client_triggers_the_finding(findings, name):
    assert names_for(findings, f"{name}-bad") == [name]
    (found,) = (found for found in findings if (found["name"], found["client_id"]) == (name, f"{name}-bad"))
    assert SCENARIOS[name][1] in f"{found['evidence']} {found['fix']}"
    assert found["test"] == "test_shop"


@pytest.mark.slow
@pytest.mark.parametrize("name", SCENARIOS)
def test_a_close_case_has_no_finding(findings, name):
    assert names_for(findings, f"{name}-good") == []


@pytest.mark.slow
def test_a_member_of_the_consumer_protocol_must_leave_too(findings):
    assert (names_for(findings, "kip-848-bad"), names_for(findings, "kip-848-good")) == (["no-leave-group"], [])


@pytest.mark.slow
def test_only_the_scenarios_clients_are_reported(findings):
    assert [found for found in findings if not str(found["client_id"]).endswith(("-bad", "-good"))] == []


@pytest.mark.parametrize(
    ("name", "other", "expected"),
    [
        *[(typo, "orders", True) for typo in ("order", "odrers", "orderz", "Orders", "orderss")],
        ("order_events", "order-events", True),
        *[(name, "orders", False) for name in ("orders", "orders2", "orders.dlq", "offers")],
        ("shard-a", "shard-b", False),
        ("topicA", "topicB", False),
        ("game.ping", "game.pong", False),
        ("orders-dlq", "orders-dlt", False),
        ("orders-v1", "orders-v2", False),
        ("foo", "fop", False),
    ],
)
def test_typos(name, other, expected):
    assert rules.is_typo(name, other) is rules.is_typo(other, name) is expected


def test_an_audit_without_clients_is_not_clean():
    (found,) = AuditRun().stop()
    assert (found["name"], found["evidence"][:9]) == ("incomplete-evidence", "No client")
    assert AuditRun().stop(is_partial=True) == []
    audit = AuditRun()
    audit.include([], has_clients=True)
    assert audit.stop() == []


@pytest.mark.parametrize(("key", "value"), [("evidence", None), ("fix", []), ("test", 7)])
def test_an_included_finding_must_be_printable(key, value):
    check_findings([rules.incomplete("A worker crashed.")])
    with pytest.raises(ValueError, match=f"{key} must be a string"):
        check_findings([rules.incomplete("A worker crashed.") | {key: value}])


def test_exceeding_a_limit_is_a_finding(monkeypatch):
    monkeypatch.setattr(rules, "MAX_FACTS", 2)
    audit, log = rules.Audit(), {"cluster_id": "c", "log": "1", "events": [], "dropped": 0}
    audit.add([{**log, "topics": ["orders", "payments"]}])
    assert audit.findings() == []
    audit.add([{**log, "topics": ["refunds"], "dropped": 4}])
    assert "incomplete-evidence (1)\n  5 observation(s) exceeded" in AuditReport(audit.findings(), ()).summary()
