"""Tests that the broker log identifies an outdated client and explains the fix."""

from __future__ import annotations

import struct

import pytest
from kafka import KafkaProducer

from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.api_versions import ApiVersionsRequest
from blumfeld.protocol.messages.sasl_authenticate import SaslAuthenticateRequest
from blumfeld.protocol.messages.sasl_handshake import SaslHandshakeRequest
from blumfeld.testing import Cluster
from tests.helpers.raw import Closed, Raw


@pytest.mark.parametrize(("key", "version"), [(ApiKey.PRODUCE, 2), (ApiKey.FETCH, 3), (ApiKey.LIST_OFFSETS, 0)])
def test_removed_api_version_logs_client_and_fix(kafka_broker, key, version):
    frame = struct.pack(">hhih", key, version, 1, 7) + b"billing" + bytes(16)
    with Raw(kafka_broker.bootstrap_servers) as raw:
        raw.send(struct.pack(">i", len(frame)) + frame)
        with pytest.raises(Closed):
            raw.receive()
    expected = f"client 'billing' is too old: {key.name} version {version} is not supported"
    kafka_broker.kafka.wait_until(lambda: expected in kafka_broker.logs, "the log names the client")
    assert "remove its pinned version (api_version in kafka-python, Version in sarama)" in kafka_broker.logs


def test_kafka_python_pinned_to_0_10_is_logged_as_too_old():
    with Cluster(timeout_s=60) as cluster:
        producer = KafkaProducer(
            bootstrap_servers=cluster.bootstrap_servers,
            api_version=(0, 10, 1),
            client_id="pinned",
            enable_idempotence=False,
            retries=0,
        )
        producer.send(cluster.kafka.topic(), b"v")
        cluster.kafka.wait_until(lambda: "client 'pinned' is too old" in cluster.logs, "the log names the client")
        producer.close(timeout=30)


def test_scram_nonce_of_librdkafka_before_2_6_1_logs_upgrade_hint():
    with Cluster(user="alice:secret", sasl="SCRAM-SHA-256") as cluster, Raw(cluster.bootstrap_servers) as raw:
        raw.ask(ApiVersionsRequest(client_software_name="librdkafka", client_software_version="2.0.2"), 3)
        raw.ask(SaslHandshakeRequest(mechanism="SCRAM-SHA-256"), 1)
        first = raw.ask(SaslAuthenticateRequest(auth_bytes=b"n,,n=alice,r=abc"), 1)
        nonce = bytes(first.auth_bytes).split(b",")[0].removeprefix(b"r=")
        assert raw.ask(SaslAuthenticateRequest(auth_bytes=b"c=biws,r=abc" + nonce + b",p=AAAA"), 1).error_code
        assert "to 2.6.1 or newer (client software: librdkafka 2.0.2)" in cluster.logs
