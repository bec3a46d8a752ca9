"""Tests clusters whose brokers require client certificates."""

from __future__ import annotations

from pathlib import Path

import pytest
from aiokafka import AIOKafkaProducer
from confluent_kafka import Producer
from kafka import KafkaProducer

from blumfeld.launch.security.certificate_authority import Authority
from blumfeld.testing import ClientError, Cluster, Kafka

REQUIRED = {"ssl.client.auth": "required"}


@pytest.mark.slow
@pytest.mark.parametrize("brokers", [1, pytest.param(3, marks=pytest.mark.full)])
async def test_client_settings_include_a_certificate(brokers: int) -> None:
    seed = {"topics": {"orders": {"records": ["seeded"]}}}
    async with Cluster(brokers, tls=True, config=REQUIRED, seed=seed) as cluster:
        async with AIOKafkaProducer(**cluster.clients.aiokafka) as async_producer:
            await async_producer.send_and_wait("orders", b"aiokafka")
        producer = KafkaProducer(**cluster.clients.kafka_python)
        producer.send("orders", b"kafka-python").get(60)
        producer.close()
        with Producer(cluster.clients.confluent) as confluent:
            confluent.produce("orders", b"librdkafka")
            assert confluent.flush(60) == 0
        cluster.kafka.assert_produced("orders", times=4)
        anonymous = {name: value for name, value in cluster.clients.java.items() if "keystore" not in name}
        with Kafka(cluster.bootstrap_servers, security=anonymous, timeout_s=1) as client, pytest.raises(ClientError):
            client.topics()


@pytest.mark.slow
def test_own_trust_store_stays_trusted(tmp_path: Path) -> None:
    authority = Authority("Own CA")
    (tmp_path / "ca.pem").write_text(authority.certificate)
    (tmp_path / "client.pem").write_text("".join(authority.issue("billing")))
    config = {**REQUIRED, "ssl.truststore.type": "PEM", "ssl.truststore.location": tmp_path / "ca.pem"}
    with Cluster(tls=True, config=config) as cluster:
        cluster.kafka.topic("orders")
        own = {**cluster.clients.java, "ssl.keystore.location": str(tmp_path / "client.pem")}
        with Kafka(cluster.bootstrap_servers, security=own) as client:
            assert client.topics() == ["orders"]
