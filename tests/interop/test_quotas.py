"""Tests quota enforcement with third-party clients, and quota changes with kafka-configs.sh."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from aiokafka import AIOKafkaProducer
from confluent_kafka import Producer
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer
from kafka.admin import NewTopic
from kafka.errors import KafkaError

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_client_quotas import AlterClientQuotasRequest
from blumfeld.protocol.messages.list_groups import ListGroupsRequest
from blumfeld.testing import Cluster
from blumfeld.testing.kafka import unique_name
from tests.helpers.raw import Raw
from tests.helpers.waiting import wait_until
from tests.interop.java_tools import JavaTools
from tests.interop.node import run_node

CONFIGS = "org.apache.kafka.tools.ConfigCommand"
PERFORMANCE = "org.apache.kafka.tools.ProducerPerformance"
SetQuotas = Callable[..., None]


@pytest.fixture(scope="module")
def broker() -> Iterator[Cluster]:
    with Cluster() as cluster:
        yield cluster


def alter(cluster: Cluster, entity: Mapping[str, str | None], quotas: Mapping[str, float | None]) -> None:
    """Set quotas, or remove those that are None."""
    entry_type = AlterClientQuotasRequest.Entry
    entry = entry_type(
        entity=[entry_type.Entity(entity_type=kind, entity_name=name) for kind, name in entity.items()],
        ops=[entry_type.Op(key=key, value=value or 0.0, remove=value is None) for key, value in quotas.items()],
    )
    with Raw(cluster.bootstrap_servers) as raw:
        (response,) = raw.ask(AlterClientQuotasRequest(entries=[entry], validate_only=False), 1).entries
    assert response.error_code == ErrorCode.NONE, response.error_message


@pytest.fixture
def limit(broker: Cluster) -> Iterator[SetQuotas]:
    """A function that sets quotas for an entity and removes them after the test."""
    given: list[tuple[Mapping[str, str | None], list[str]]] = []

    def limit(entity: Mapping[str, str | None], **quotas: float) -> None:
        given.append((entity, list(quotas)))
        alter(broker, entity, quotas)

    yield limit
    for entity, names in given:
        alter(broker, entity, dict.fromkeys(names))


def kafka_python(address: str, client_id: str, topic: str) -> float:
    producer = KafkaProducer(bootstrap_servers=address, client_id=client_id, acks="all")
    for _ in range(3):
        producer.send(topic, bytes(80_000)).get(60)
    waited_ms: float = producer.metrics()["producer-metrics"]["throttle-time-max"]
    producer.close()
    return waited_ms / 1000


def librdkafka(address: str, client_id: str, topic: str) -> float:
    reported = [0.0]
    settings = {"bootstrap.servers": address, "client.id": client_id, "linger.ms": 0}
    producer = Producer({**settings, "throttle_cb": lambda event: reported.append(event.throttle_time)})
    for _ in range(3):
        producer.produce(topic, bytes(80_000))
        assert producer.flush(60) == 0
    producer.poll(0.1)
    return max(reported)


def aiokafka(address: str, client_id: str, topic: str) -> float:
    """Return the longest throttle time, read from raw responses because aiokafka does not expose it."""
    reported = [0]

    async def talk() -> None:
        async with AIOKafkaProducer(bootstrap_servers=address, client_id=client_id, acks="all") as producer:
            send = producer.client.send

            async def listen(*words: Any, **options: Any) -> Any:
                response = await send(*words, **options)
                reported.append(getattr(response, "throttle_time_ms", 0))
                return response

            producer.client.send = listen
            for _ in range(3):
                await producer.send_and_wait(topic, bytes(80_000))

    asyncio.run(talk())
    return max(reported) / 1000


def kafkajs(address: str, client_id: str, topic: str) -> float:
    waited: float = run_node("throttled.js", {"broker": address, "clientId": client_id, "topic": topic})
    return waited


@pytest.mark.parametrize(
    "client",
    [kafka_python, librdkafka, aiokafka, pytest.param(kafkajs, marks=pytest.mark.interop)],
    ids=lambda client: client.__name__,
)
def test_only_the_producer_over_its_quota_is_throttled(
    broker: Cluster, limit: SetQuotas, client: Callable[[str, str, str], float]
) -> None:
    """The quota allows 200 kB per 10 s, so the third 80 kB record is throttled for about 2 s."""
    throttled, free, topic = unique_name("held"), unique_name("free"), broker.kafka.topic()
    limit({"user": "ANONYMOUS", "client-id": throttled}, producer_byte_rate=20_000)
    assert 1 < client(broker.bootstrap_servers, throttled, topic) < 6
    assert client(broker.bootstrap_servers, free, topic) == 0
    assert len(broker.kafka.consume(topic)) == 6


def test_consumer_over_its_quota_still_receives_all_records(broker: Cluster, limit: SetQuotas) -> None:
    client_id, topic = unique_name("slow"), broker.kafka.topic()
    limit({"client-id": client_id}, consumer_byte_rate=20_000)
    broker.kafka.produce(topic, *[bytes(80_000)] * 3)
    settings: dict[str, Any] = {"bootstrap_servers": broker.bootstrap_servers, "client_id": client_id}
    consumer = KafkaConsumer(topic, **settings, auto_offset_reset="earliest", max_partition_fetch_bytes=80_000)
    records = [next(consumer) for _ in range(3)]
    assert [len(record.value) for record in records] == [80_000] * 3
    consumer.close()


def test_controller_mutation_quota_rejects_topic_creation(broker: Cluster, limit: SetQuotas) -> None:
    limit({"client-id": "maker"}, controller_mutation_rate=1)
    admin = KafkaAdminClient(bootstrap_servers=broker.bootstrap_servers, client_id="maker", request_timeout_ms=5000)
    names = [unique_name("made") for _ in range(3)]
    admin.create_topics([NewTopic(names[0], num_partitions=30, replication_factor=1)])
    with pytest.raises(KafkaError, match=r"(?i)throttl|quota|89"):
        admin.create_topics([NewTopic(names[1], num_partitions=1, replication_factor=1)])
    admin.close()
    free = KafkaAdminClient(bootstrap_servers=broker.bootstrap_servers)
    free.create_topics([NewTopic(names[2], num_partitions=1, replication_factor=1)])
    assert set(names) & set(free.list_topics()) == {names[0], names[2]}
    free.close()


@pytest.mark.slow
def test_quotas_survive_restart_and_stop_applying_when_removed(tmp_path: Path) -> None:
    with Cluster(data=tmp_path) as cluster:

        def throttle_ms() -> int:
            with Raw(cluster.bootstrap_servers) as raw:
                return max(int(raw.ask(ListGroupsRequest(), 4).throttle_time_ms) for _ in range(2))

        assert throttle_ms() == 0
        alter(cluster, {"user": None}, {"request_percentage": 1e-6})
        wait_until(lambda: throttle_ms() > 0, "requests are throttled")
        cluster.restart()
        assert throttle_ms() > 0
        alter(cluster, {"user": None}, {"request_percentage": None})
        wait_until(lambda: throttle_ms() == 0, "requests are no longer throttled")


@pytest.mark.java
def test_kafka_configs_manages_quotas_and_java_producer_is_throttled(broker: Cluster) -> None:
    with closing(JavaTools()) as java:

        def configs(*words: str) -> str:
            return java.run(CONFIGS, "--bootstrap-server", broker.bootstrap_servers, *words)

        entities = {
            ("--entity-type", "users", "--entity-name", "ann"): "user-principal 'ann'",
            ("--entity-type", "users", "--entity-default"): "the default user-principal",
            ("--entity-type", "clients", "--entity-name", "java"): "client-id 'java'",
            ("--entity-type", "clients", "--entity-default"): "the default client-id",
            ("--entity-type", "ips", "--entity-name", "127.0.0.9"): "ip '127.0.0.9'",
            ("--entity-type", "ips", "--entity-default"): "the default ip",
        }
        for entity, described in entities.items():
            name = "connection_creation_rate" if "ips" in entity else "producer_byte_rate"
            configs(*entity, "--alter", "--add-config", f"{name}=20000")
            assert f"Quota configs for {described} are {name}=20000.0" in configs(*entity, "--describe")
            if "java" not in entity:
                configs(*entity, "--alter", "--delete-config", name)
                assert f"{name}=" not in configs(*entity, "--describe")
        topic = broker.kafka.topic()
        reported = java.run(
            *(PERFORMANCE, "--topic", topic, "--num-records", "3", "--record-size", "80000", "--throughput", "-1"),
            *("--print-metrics", "--command-property", f"bootstrap.servers={broker.bootstrap_servers}"),
            *("client.id=java", "batch.size=1"),
        )
        (line,) = [line for line in reported.splitlines() if "produce-throttle-time-max" in line]
        assert float(line.rpartition(":")[2]) > 1000
        configs("--entity-type", "clients", "--entity-name", "java", "--alter", "--delete-config", "producer_byte_rate")
