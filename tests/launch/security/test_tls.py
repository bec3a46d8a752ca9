"""Tests TLS listeners with third-party clients and Blumfeld's commands, including error messages."""

from __future__ import annotations

import asyncio
import json
import shutil
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.helpers import create_ssl_context
from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka import TopicPartition as ConfluentPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from kafka import KafkaConsumer, KafkaProducer
from kafka import TopicPartition as KafkaPythonPartition

from blumfeld.launch.processes.broker import BrokerProcess
from blumfeld.node.ports import free_port
from tests.helpers.certificates import LOCAL_HOSTS, Certificates
from tests.helpers.waiting import wait_until
from tests.launch.brokers import RunningBroker, failed_start_output, running

pytestmark = pytest.mark.slow

VALUES = [b"a", b"b" * 100_000, b"c" * 900_000]
TIMEOUT_S = 60
NEEDS_OPENSSL = pytest.mark.skipif(not shutil.which("openssl"), reason="needs the openssl command")


class TlsBroker(NamedTuple):
    """A broker with a plaintext listener and a TLS listener."""

    broker: RunningBroker
    address: str
    """The address of the TLS listener."""
    certificates: Certificates


def as_settings(properties: dict[str, str]) -> list[str]:
    return [word for name, value in properties.items() for word in ("--set", f"{name}={value}")]


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TlsBroker]:
    certificates = Certificates(tmp_path_factory.mktemp("certificates"))
    with ExitStack() as stack:
        port = free_port("127.0.0.1")
        listeners = f"listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:{port}"
        given = as_settings(certificates.server_properties(ssl_client_auth="required"))
        broker = stack.enter_context(running(tmp_path_factory.mktemp("broker"), "--set", listeners, *given))
        yield TlsBroker(broker, f"127.0.0.1:{port}", certificates)


def by_kafka_python(served: TlsBroker, topic: str) -> list[bytes]:
    settings: dict[str, Any] = {
        "bootstrap_servers": served.address,
        "security_protocol": "SSL",
        "ssl_cafile": served.certificates.ca,
        "ssl_certfile": served.certificates.client,
        "ssl_keyfile": served.certificates.client,
    }
    producer = KafkaProducer(**settings)
    for value in VALUES:
        producer.send(topic, value).get(TIMEOUT_S)
    producer.close()
    consumer = KafkaConsumer(auto_offset_reset="earliest", **settings)
    consumer.assign([KafkaPythonPartition(topic, 0)])
    found = [next(consumer).value for _ in VALUES]
    consumer.close()
    return found


def by_confluent(served: TlsBroker, topic: str) -> list[bytes]:
    settings = {
        "bootstrap.servers": served.address,
        "security.protocol": "SSL",
        "ssl.ca.location": served.certificates.ca,
        "ssl.certificate.location": served.certificates.client,
        "ssl.key.location": served.certificates.client,
    }
    producer = Producer(settings)
    for value in VALUES:
        producer.produce(topic, value)
    assert producer.flush(TIMEOUT_S) == 0
    consumer = Consumer({**settings, "group.id": "unused", "auto.offset.reset": "earliest"})
    consumer.assign([ConfluentPartition(topic, 0, 0)])
    found = [message.value() for message in consumer.consume(len(VALUES), TIMEOUT_S)]
    consumer.close()
    return found


def by_aiokafka(served: TlsBroker, topic: str) -> list[bytes]:
    async def round_trip() -> list[bytes]:
        certificates = served.certificates
        context = create_ssl_context(cafile=certificates.ca, certfile=certificates.client, keyfile=certificates.client)
        settings: dict[str, Any] = {
            "bootstrap_servers": served.address,
            "security_protocol": "SSL",
            "ssl_context": context,
        }
        async with AIOKafkaProducer(**settings) as producer:
            for value in VALUES:
                await producer.send_and_wait(topic, value)
        async with AIOKafkaConsumer(auto_offset_reset="earliest", **settings) as consumer:
            consumer.assign([TopicPartition(topic, 0)])
            return [(await consumer.getone()).value for _ in VALUES]

    return asyncio.run(round_trip())


@pytest.mark.parametrize("client", [by_kafka_python, by_confluent, by_aiokafka])
def test_records_round_trip_over_tls(served: TlsBroker, client: Any) -> None:
    assert client(served, served.broker.kafka.topic()) == VALUES


def blumfeld(served: TlsBroker, tmp_path: Path, *arguments: str, **properties: str) -> subprocess.CompletedProcess[str]:
    """Run a `blumfeld` command with TLS settings in a `--command-config` file."""
    given = {
        "security.protocol": "SSL",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": served.certificates.ca,
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": served.certificates.client,
        **{name.replace("_", "."): value for name, value in properties.items()},
    }
    file = tmp_path / "client.properties"
    file.write_text("".join(f"{name}={value}\n" for name, value in given.items() if value))
    command = [sys.executable, "-m", "blumfeld", *arguments, "-b", served.address, "--command-config", str(file)]
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)


def test_commands_connect_over_tls_and_explain_handshake_failures(served: TlsBroker, tmp_path: Path) -> None:
    topic = served.broker.kafka.topic()
    listed = blumfeld(served, tmp_path, "topics", "--json")
    assert topic in {found["topic"] for found in json.loads(listed.stdout)}, listed.stderr
    others = Certificates(tmp_path)
    for properties, words in (
        ({"ssl_truststore_location": others.ca}, "add its CA to the trust store (ssl.truststore.location)"),
        ({"ssl_keystore_location": ""}, "the server requires a client certificate"),
        ({"ssl_keystore_location": others.client}, "the server does not trust the client certificate"),
    ):
        failed = blumfeld(served, tmp_path, "topics", **properties)
        assert failed.returncode == 1
        assert words in failed.stderr


def connected(address: str, certificates: Certificates) -> ssl.SSLSocket:
    context = ssl.create_default_context(cafile=certificates.ca)
    context.load_cert_chain(certificates.client)
    host, _, port = address.partition(":")
    return context.wrap_socket(socket.create_connection((host, int(port))), server_hostname=host)


def serial_number(address: str, certificates: Certificates) -> Any:
    """Return the serial number of the certificate that the listener presents."""
    with connected(address, certificates) as connection:
        return (connection.getpeercert() or {})["serialNumber"]


def test_dynamic_certificate_change_persists_and_keeps_connections_open(tmp_path: Path) -> None:
    certificates = Certificates(tmp_path)
    address = f"127.0.0.1:{free_port('127.0.0.1')}"
    listeners = f"listeners=PLAINTEXT://127.0.0.1:0,SSL://{address}"
    arguments = ("--data", str(tmp_path / "data"), "--set", listeners, *as_settings(certificates.server_properties()))
    renewed = certificates.issue("renewed.pem", "localhost", LOCAL_HOSTS)
    change = ConfigEntry(
        "listener.name.ssl.ssl.keystore.location", renewed, incremental_operation=AlterConfigOpType.SET
    )
    with running(tmp_path, *arguments) as broker:
        first = serial_number(address, certificates)
        admin = AdminClient({"bootstrap.servers": broker.kafka.bootstrap_servers})
        resource = ConfigResource(ConfigResource.Type.BROKER, "1", incremental_configs=[change])
        with connected(address, certificates) as open_connection:
            for done in admin.incremental_alter_configs([resource]).values():
                done.result(TIMEOUT_S)
            wait_until(
                lambda: serial_number(address, certificates) != first, "the listener presents the new certificate"
            )
            open_connection.sendall(bytes.fromhex("0000000a 0012 0000 00000007 0000"))  # ApiVersions
            assert open_connection.recv(8)[4:] == bytes.fromhex("00000007")
        second = serial_number(address, certificates)
    with running(tmp_path, *arguments):
        assert serial_number(address, certificates) == second


def test_restart_needs_neither_the_port_nor_the_key_store_of_a_removed_listener(tmp_path: Path) -> None:
    certificates, port = Certificates(tmp_path), free_port("127.0.0.1")
    listeners = f"listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:{port}"
    arguments = ("--data", str(tmp_path / "data"), "--set", listeners, *as_settings(certificates.server_properties()))
    change = ConfigEntry("listeners", "PLAINTEXT://127.0.0.1:0", incremental_operation=AlterConfigOpType.SET)
    with running(tmp_path, *arguments) as broker:
        admin = AdminClient({"bootstrap.servers": broker.kafka.bootstrap_servers})
        resource = ConfigResource(ConfigResource.Type.BROKER, "1", incremental_configs=[change])
        for done in admin.incremental_alter_configs([resource]).values():
            done.result(TIMEOUT_S)
    Path(certificates.server).unlink()
    with socket.create_server(("127.0.0.1", port)), running(tmp_path, *arguments) as broker:
        admin = AdminClient({"bootstrap.servers": broker.kafka.bootstrap_servers})
        assert list(admin.list_topics(timeout=TIMEOUT_S).brokers) == [1]


def test_missing_key_store_fails_the_start(tmp_path: Path) -> None:
    listeners = ("--set", "listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0")
    assert "ssl.keystore.location has no value (default)" in failed_start_output(*listeners)
    properties = {**Certificates(tmp_path).server_properties(), "ssl.keystore.location": str(tmp_path / "none.pem")}
    assert "No such file or directory" in failed_start_output(*listeners, *as_settings(properties))


def test_plaintext_broker_does_not_import_security_modules(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPROFILEIMPORTTIME", "1")
    monkeypatch.setattr("tests.launch.brokers.ForkedBroker", BrokerProcess)  # a fork inherits most of its imports
    with running(tmp_path) as broker:
        topic = broker.kafka.topic()
        broker.kafka.produce(topic, b"x")
        assert len(broker.kafka.consume(topic)) == 1
    lines = (tmp_path / "log").read_text().splitlines()
    imported = {line.rpartition("|")[2].strip() for line in lines if line.startswith("import time:")}
    assert "blumfeld.broker.network.listener" in imported
    packages = ("blumfeld.security.", "blumfeld.broker.middleware.authorization", "cryptography", "jwt")
    small = {"blumfeld.security.client_security", "blumfeld.security.principal"}
    assert {name for name in imported if name.startswith(packages)} <= small
    others = {"network.sasl_connection", "network.tls_listener", "network.connection_rates", "middleware.quotas"}
    others.add("dynamic_config.certificate_changes")
    assert imported.isdisjoint(f"blumfeld.broker.{name}" for name in others)


@NEEDS_OPENSSL
def test_dynamic_change_to_a_sha1_certificate_needs_a_listener_without_client_authentication(tmp_path: Path) -> None:
    certificates = Certificates(tmp_path)
    address = f"127.0.0.1:{free_port('127.0.0.1')}"
    listeners = f"listeners=PLAINTEXT://127.0.0.1:0,SSL://{address}"
    weak = certificates.issue_weak("sha1.pem")
    with running(tmp_path, "--set", listeners, *as_settings(certificates.server_properties())) as broker:
        admin = AdminClient({"bootstrap.servers": broker.kafka.bootstrap_servers})

        def change(name, value):
            entry = ConfigEntry(f"listener.name.ssl.{name}", value, incremental_operation=AlterConfigOpType.SET)
            resource = ConfigResource(ConfigResource.Type.BROKER, "1", incremental_configs=[entry])
            admin.incremental_alter_configs([resource])[resource].result(TIMEOUT_S)

        change("ssl.keystore.location", weak)
        wait_until(lambda: "listener SSL has a SHA-1 signature" in broker.process.tail())
        context = ssl.create_default_context(cafile=certificates.ca)
        context.set_ciphers("DEFAULT:@SECLEVEL=0")
        host, port = address.split(":")
        with context.wrap_socket(socket.create_connection((host, int(port))), server_hostname=host) as connection:
            assert connection.getpeercert()["serialNumber"] == "07"
        with pytest.raises(KafkaException, match="signed with SHA-1"):
            change("ssl.client.auth", "required")


@NEEDS_OPENSSL
def test_inter_broker_listener_keeps_its_certificate_if_the_new_one_has_a_sha1_signature(tmp_path: Path) -> None:
    certificates = Certificates(tmp_path)
    properties = certificates.server_properties(listeners="SSL://127.0.0.1:0", security_inter_broker_protocol="SSL")
    weak = certificates.issue_weak("sha1.pem")
    with running(tmp_path, *as_settings(properties)) as broker:
        address = broker.kafka.bootstrap_servers
        first = serial_number(address, certificates)
        admin = AdminClient(
            {"bootstrap.servers": address, "security.protocol": "SSL", "ssl.ca.location": certificates.ca}
        )
        entry = ConfigEntry(
            "listener.name.ssl.ssl.keystore.location", weak, incremental_operation=AlterConfigOpType.SET
        )
        resource = ConfigResource(ConfigResource.Type.BROKER, "1", incremental_configs=[entry])
        with pytest.raises(KafkaException, match="SHA-1, which other nodes reject"):
            admin.incremental_alter_configs([resource])[resource].result(TIMEOUT_S)
        Path(weak).replace(certificates.server)
        assert serial_number(address, certificates) == first
        wait_until(lambda: "keeping its current certificate" in broker.output)
        assert serial_number(address, certificates) == first


@NEEDS_OPENSSL
def test_single_broker_with_only_a_tls_listener_serves_a_sha1_certificate(tmp_path: Path) -> None:
    certificates = Certificates(tmp_path)
    properties = certificates.server_properties(
        ssl_keystore_location=certificates.issue_weak("sha1.pem"),
        listeners="SSL://127.0.0.1:0",
        security_inter_broker_protocol="SSL",
    )
    with running(tmp_path, *as_settings(properties)) as broker:
        assert broker.process.tail().count("listener SSL has a SHA-1 signature") == 1
        settings = {"security.protocol": "SSL", "ssl.ca.location": certificates.ca}
        lenient = {**settings, "ssl.cipher.suites": "DEFAULT:@SECLEVEL=0"}
        admin = AdminClient({"bootstrap.servers": broker.kafka.bootstrap_servers, **lenient})
        assert list(admin.list_topics(timeout=TIMEOUT_S).brokers) == [1]
