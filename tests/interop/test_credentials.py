"""Tests password and certificate rotation under load, and authentication of Blumfeld and Java commands.

`test_client_authentication.py` covers each mechanism with third-party clients.
"""

from __future__ import annotations

import ssl
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer
from confluent_kafka.admin import (
    AdminClient,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialDeletion,
    UserScramCredentialUpsertion,
)

from blumfeld.cluster.controller.activation import feature_records
from blumfeld.cluster.metadata.features import default_levels
from blumfeld.env.environment import Env
from blumfeld.node.bootstrap_metadata import parse_user, write_bootstrap_records
from blumfeld.node.formatting import read_bootstrap_records
from blumfeld.security.sasl.scram import SCRAM_MECHANISMS, credential
from blumfeld.testing.kafka import unique_name
from tests.helpers.certificates import LOCAL_HOSTS
from tests.helpers.secured_broker import PASSWORD, USER, SecuredBroker, jaas
from tests.helpers.waiting import wait_until
from tests.interop.clients.interface import TIMEOUT_S
from tests.interop.java_tools import JavaTools, ToolFailed


class Broker(SecuredBroker):
    """A secured broker with an admin client for changing SCRAM credentials."""

    @property
    def address(self) -> str:
        return self.addresses["SASL_PLAINTEXT"]

    def administrator(self) -> AdminClient:
        return AdminClient({"bootstrap.servers": self.cluster.bootstrap_servers})

    def set_password(self, user: str, password: str, mechanism: ScramMechanism) -> None:
        info = ScramCredentialInfo(mechanism, 4096)
        change = UserScramCredentialUpsertion(user, info, password.encode())
        with self.administrator() as administrator:
            for done in administrator.alter_user_scram_credentials([change]).values():
                done.result(TIMEOUT_S)


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    guarded = Broker(tmp_path_factory.mktemp("guarded"))
    with guarded.cluster:
        yield guarded


def authentication_error(settings: dict[str, Any]) -> str:
    """Return librdkafka's error message for a failed authentication."""
    errors: list[KafkaError] = []
    client = AdminClient({**settings, "error_cb": errors.append})
    with pytest.raises(KafkaException):
        client.list_topics(timeout=1)

    def failures() -> list[KafkaError]:
        client.poll(0.1)
        return [error for error in errors if error.code() == KafkaError._AUTHENTICATION]

    return wait_until(failures, "authentication fails", details=lambda: errors)[0].str()


@pytest.mark.slow
def test_password_change_affects_only_new_connections(guarded: Broker) -> None:
    topic = guarded.cluster.kafka.topic()
    kind = ScramMechanism.SCRAM_SHA_256
    guarded.set_password("bob", "old", kind)
    credentials = {"sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "bob", "sasl.password": "old"}
    settings = {"bootstrap.servers": guarded.address, "security.protocol": "SASL_PLAINTEXT", **credentials}
    producer = Producer(settings)
    producer.produce(topic, b"1")
    assert producer.flush(TIMEOUT_S) == 0
    guarded.set_password("bob", "new", kind)
    producer.produce(topic, b"2")
    assert producer.flush(TIMEOUT_S) == 0  # authenticated connections stay open
    assert "invalid credentials with SASL mechanism SCRAM-SHA-256" in authentication_error(settings)
    client = AdminClient({**settings, "sasl.password": "new"})
    assert topic in client.list_topics(timeout=TIMEOUT_S).topics
    administrator = guarded.administrator()
    described = administrator.describe_user_scram_credentials(["bob"])["bob"].result(TIMEOUT_S)
    assert [(info.mechanism, info.iterations) for info in described.scram_credential_infos] == [(kind, 4096)]
    for done in administrator.alter_user_scram_credentials([UserScramCredentialDeletion("bob", kind)]).values():
        done.result(TIMEOUT_S)
    assert "bob" not in administrator.describe_user_scram_credentials().result(TIMEOUT_S)
    producer.produce(topic, b"3")
    assert producer.flush(TIMEOUT_S) == 0


def certificate(guarded: Broker) -> str:
    host, _, port = guarded.addresses["SASL_SSL"].partition(":")
    return ssl.get_server_certificate((host, int(port)))


@pytest.mark.slow
def test_rotating_certificates_and_passwords_under_load_loses_no_records(guarded: Broker) -> None:
    """One producer and one consumer stay connected; after each rotation, a new producer uses the new password."""
    topic, kind, shown = guarded.cluster.kafka.topic(), ScramMechanism.SCRAM_SHA_512, {certificate(guarded)}

    def settings(password: str) -> dict[str, Any]:
        credentials = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "dora", "sasl.password": password}
        tls = {"security.protocol": "SASL_SSL", "ssl.ca.location": guarded.certificates.ca}
        return {"bootstrap.servers": guarded.addresses["SASL_SSL"], "linger.ms": 1, **tls, **credentials}

    def write(producer: Producer, name: str, is_over: Callable[[int], bool]) -> list[bytes]:
        written: list[bytes] = []
        while not is_over(len(written)):
            written.append(f"{name} {len(written)}".encode())
            producer.produce(topic, written[-1])
            producer.poll(0.001)
        assert producer.flush(TIMEOUT_S) == 0
        return written

    guarded.set_password("dora", "first", kind)
    consumer = Consumer({**settings("first"), "group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    producer, ended = Producer(settings("first")), Event()
    sent = [write(producer, "first", lambda count: count == 1)]
    found = [message.value() or b"" for message in consumer.consume(1, TIMEOUT_S)]
    with ThreadPoolExecutor(1) as pool:
        standing = pool.submit(write, producer, "standing", lambda _: ended.is_set())
        try:
            for turn in range(5):
                guarded.certificates.issue("server.pem", "localhost", LOCAL_HOSTS)
                guarded.set_password("dora", f"turn {turn}", kind)
                sent.append(write(Producer(settings(f"turn {turn}")), f"turn {turn}", lambda count: count == 100))
                shown.add(certificate(guarded))
        finally:
            ended.set()
        sent.append(standing.result())
    while len(found) < sum(map(len, sent)):
        found += [message.value() or b"" for message in consumer.consume(1000, 1) if message.error() is None]
    consumer.close()
    assert len(shown) == 6
    for written in sent:
        name = written[0].rpartition(b" ")[0]
        assert [value for value in found if value.rpartition(b" ")[0] == name] == written


def properties(path: Path, mechanism: str, password: str) -> Path:
    login = jaas(mechanism, username=USER, password=password)
    path.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\nsasl.jaas.config={login}\n")
    return path


@pytest.mark.slow
def test_blumfeld_commands_authenticate_with_command_config(guarded: Broker, tmp_path: Path) -> None:
    topic = guarded.cluster.kafka.topic()

    def topics(mechanism: str, password: str) -> subprocess.CompletedProcess[str]:
        config = properties(tmp_path / "client.properties", mechanism, password)
        command = [sys.executable, "-m", "blumfeld", "topics", "-b", guarded.address, "--command-config", str(config)]
        return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)

    assert topic in topics("SCRAM-SHA-512", PASSWORD).stdout
    assert "rejected authentication with PLAIN: Authentication failed: Invalid username" in topics("PLAIN", "no").stderr
    assert "the listener does not support" not in topics("SCRAM-SHA-256", PASSWORD).stderr


@pytest.mark.java
def test_java_tools_authenticate_and_manage_scram_credentials(guarded: Broker, tmp_path: Path) -> None:
    tools = JavaTools()
    configs = ("org.apache.kafka.tools.ConfigCommand", "--bootstrap-server", guarded.address)
    configs += ("--command-config", str(properties(tmp_path / "alice.properties", "SCRAM-SHA-512", PASSWORD)))
    carol = ("--entity-type", "users", "--entity-name", unique_name("carol"))
    try:
        tools.run(*configs, "--alter", *carol, "--add-config", "SCRAM-SHA-256=[iterations=8192,password=c]")
        assert "SCRAM-SHA-256=iterations=8192" in tools.run(*configs, "--describe", *carol)
        tools.run(*configs, "--alter", *carol, "--delete-config", "SCRAM-SHA-256")
        assert "SCRAM" not in tools.run(*configs, "--describe", *carol)
        topic = guarded.cluster.kafka.topic()
        config = str(properties(tmp_path / "client.properties", "SCRAM-SHA-256", PASSWORD))
        settings = ("--bootstrap-server", guarded.address, "--command-config", config, "--topic", topic)
        tools.run("ProducerPerformance", *settings, "--num-records", "9", "--record-size", "5", "--throughput", "-1")
        consume = (
            "org.apache.kafka.tools.consumer.ConsoleConsumer",
            *settings,
            "--group",
            topic,
            "--from-beginning",
            "--max-messages",
            "9",
        )
        assert len(tools.run(*consume).splitlines()) == 9
        assert guarded.cluster.kafka.committed(topic) == {(topic, 0): 9}
        for mechanism, password in (("PLAIN", PASSWORD), ("SCRAM-SHA-256", PASSWORD), ("PLAIN", "wrong")):
            config = properties(tmp_path / "client.properties", mechanism, password)
            command = (
                "TopicCommand",
                "--bootstrap-server",
                guarded.address,
                "--command-config",
                str(config),
                "--list",
            )
            if password == "wrong":
                with pytest.raises(ToolFailed, match="Invalid username or password"):
                    tools.run(*command)
            else:
                tools.run(*command)
    finally:
        tools.close()


@pytest.mark.java
def test_bootstrap_scram_records_are_compatible_with_apache_kafka(tmp_path: Path) -> None:
    config, data = tmp_path / "server.properties", tmp_path / "data"
    config.write_text(
        "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@127.0.0.1:9093\n"
        "listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093\ncontroller.listener.names=CONTROLLER\n"
        f"log.dirs={data}\n"
    )
    env, tools = Env.real(), JavaTools()
    try:
        user = "SCRAM-SHA-256=[name=alice,password=secret]"
        cluster = ("-t", "AAAAAAAAQAC5AAAAAAAAAA", "-c", str(config))
        tools.run("kafka.tools.StorageTool", "format", *cluster, "--add-scram", user)
        *features, theirs = read_bootstrap_records(env.disk, str(data))
        assert features == feature_records(default_levels()), "the initial feature levels differ from Apache Kafka's"
        kind = SCRAM_MECHANISMS["SCRAM-SHA-256"]
        salted = kind.salted("secret", bytes(theirs.salt), theirs.iterations)
        assert theirs == credential(kind, "alice", salted, bytes(theirs.salt), theirs.iterations)
        write_bootstrap_records(env, str(data), [parse_user(user.replace("alice", "bob"), env.entropy)])
        dumped = tools.run(
            "DumpLogSegments", "--cluster-metadata-decoder", "--files", str(data / "bootstrap.checkpoint")
        )
        assert '"type":"USER_SCRAM_CREDENTIAL_RECORD","version":0,"data":{"name":"bob"' in dumped
    finally:
        tools.close()
