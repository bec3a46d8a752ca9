"""Tests `blumfeld up --oauth` with third-party clients, and delegation tokens with Apache Kafka's command."""

from __future__ import annotations

import json
import os
import runpy
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from aiokafka import AIOKafkaProducer
from aiokafka.abc import AbstractTokenProvider
from confluent_kafka import Consumer, KafkaException, Producer
from kafka import KafkaConsumer, KafkaProducer

from tests.helpers.forked_broker import ForkedBroker
from tests.interop.clients.interface import TIMEOUT_S
from tests.interop.java_tools import JavaTools, ToolFailed

SETTINGS = (
    "delegation.token.secret.key=s3cret",
    "sasl.enabled.mechanisms=OAUTHBEARER,SCRAM-SHA-256",
    "connection.failed.authentication.delay.ms=1",
)


class OAuthBroker:
    """A broker with the built-in OAuth token issuer."""

    def __init__(self, directory: Path, *arguments: str) -> None:
        settings = [word for setting in SETTINGS for word in ("--set", setting)]
        self.process = ForkedBroker(
            ["up", "--oauth", "--port", "0", *settings, *arguments],
            ready_file=str(directory / "ready"),
            log_file=str(directory / "log"),
        )
        self.process.start()
        self.ready = self.process.wait_ready(TIMEOUT_S)
        self.servers = self.ready.bootstrap_servers
        self.properties = dict(
            line.split("=", 1) for line in Path(self.ready.clients["librdkafka"]).read_text().splitlines()
        )
        self.url = self.properties["sasl.oauthbearer.token.endpoint.url"]

    def run(self, *arguments: str, token: str | None = None) -> subprocess.CompletedProcess[str]:
        """Run a `blumfeld` command against the broker."""
        environment = {**os.environ, "KAFKA_BOOTSTRAP_SERVERS": self.servers}
        if token is not None:
            environment["BLUMFELD_TOKEN"] = token
        command = [sys.executable, "-m", "blumfeld", *arguments]
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=TIMEOUT_S)


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[OAuthBroker]:
    found = OAuthBroker(tmp_path_factory.mktemp("oauth"))
    yield found
    found.process.stop()


@pytest.mark.slow
def test_clients_authenticate_with_the_generated_config_files(guarded: OAuthBroker) -> None:
    producer = Producer({"bootstrap.servers": guarded.servers, **guarded.properties})
    producer.produce("orders", b"of librdkafka")
    assert producer.flush(TIMEOUT_S) == 0
    settings = runpy.run_path(guarded.ready.clients["python"])["SETTINGS"]
    with KafkaProducer(bootstrap_servers=guarded.servers, **settings) as sender:
        sender.send("orders", b"of kafka-python").get(TIMEOUT_S)
    reading = {"auto_offset_reset": "earliest", "consumer_timeout_ms": 100 * TIMEOUT_S, "group_id": "readers"}
    reader = KafkaConsumer("orders", bootstrap_servers=guarded.servers, **reading, **settings)
    assert {next(reader).value for _ in range(2)} == {b"of librdkafka", b"of kafka-python"}
    reader.close()


@pytest.mark.slow
async def test_aiokafka_authenticates_with_output_of_token_command(guarded: OAuthBroker) -> None:
    printed = guarded.run("token", "bob", "--expires", "10m", "--scope", "a")

    class Printed(AbstractTokenProvider):
        async def token(self) -> str:
            return printed.stdout.strip()

    how = {"security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": "OAUTHBEARER"}
    async with AIOKafkaProducer(
        bootstrap_servers=guarded.servers, sasl_oauth_token_provider=Printed(), **how
    ) as producer:
        assert (await producer.send_and_wait("payments", b"one")).offset == 0


@pytest.mark.slow
def test_invalid_credentials_are_rejected_and_tokens_are_not_logged(guarded: OAuthBroker) -> None:
    late = guarded.run("token", "carol", "--expires", "1ms").stdout.strip()
    other = guarded.run("topics", token=late[:-9] + "AAAAAAAAA")
    assert '{"status":"invalid_token"}' in other.stderr
    wrong = {**guarded.properties, "sasl.oauthbearer.client.secret": "guessed"}
    errors: list[Any] = []
    consumer = Consumer({"bootstrap.servers": guarded.servers, **wrong, "group.id": "g", "error_cb": errors.append})
    with pytest.raises(KafkaException):
        consumer.list_topics(timeout=2)
    consumer.close()
    output = guarded.process.tail()
    assert "signature does not match key 'blumfeld'" in output
    assert not any(part in output for part in late.split("."))


@pytest.mark.parametrize("headers", [{"Origin": "http://evil"}, {"Sec-Fetch-Site": "cross-site"}, {"Host": "evil:80"}])
def test_token_endpoint_rejects_cross_site_requests_and_wrong_secrets(
    guarded: OAuthBroker, headers: dict[str, str]
) -> None:
    secret = guarded.properties["sasl.oauthbearer.client.secret"]
    form = f"grant_type=client_credentials&client_id=x&client_secret={secret}".encode()
    with urlopen(Request(guarded.url, form)) as response:
        assert json.load(response)["token_type"] == "Bearer"
    with pytest.raises(HTTPError, match="403") as cross_site:
        urlopen(Request(guarded.url, form, headers))
    cross_site.value.close()
    with pytest.raises(HTTPError, match="401") as wrong_secret:
        urlopen(Request(guarded.url, form.replace(secret.encode(), b"guessed")))
    wrong_secret.value.close()


@pytest.mark.java
def test_delegation_token_command_creates_renews_and_expires_tokens(
    guarded: OAuthBroker, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    tools = JavaTools(f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={guarded.url}")
    request.addfinalizer(tools.close)

    def run(tool: str, *arguments: str, file: str = guarded.ready.clients["java"]) -> str:
        return tools.run(tool, "--bootstrap-server", guarded.servers, "--command-config", file, *arguments)

    def command(*arguments: str, file: str = guarded.ready.clients["java"]) -> list[list[str]]:
        output = run("DelegationTokenCommand", *arguments, file=file)
        return [line.split() for line in output.splitlines() if "User:" in line and "Calling" not in line]

    ((token_id, proof, owner, requester, renewer, *_),) = command(
        "--create", "--max-life-time-period", "-1", "--renewer-principal", "User:bob"
    )
    assert (owner, requester, renewer) == ("User:alice", "User:alice", "[User:bob]")
    assert [row[:2] for row in command("--describe", "--owner-principal", "User:alice")] == [[token_id, proof]]
    by_token = tmp_path / "token.properties"
    module = "org.apache.kafka.common.security.scram.ScramLoginModule"
    by_token.write_text(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n"
        f'sasl.jaas.config={module} required username="{token_id}" password="{proof}" tokenauth="true";\n'
    )
    assert "by-token" in run("TopicCommand", "--create", "--topic", "by-token", file=str(by_token))
    with pytest.raises(ToolFailed, match="Delegation Token requests are not allowed"):
        command("--describe", "--owner-principal", "User:alice", file=str(by_token))
    assert "Completed renew" in run("DelegationTokenCommand", "--renew", "--hmac", proof, "--renew-time-period", "-1")
    assert "Completed expire" in run(
        "DelegationTokenCommand", "--expire", "--hmac", proof, "--expiry-time-period", "-1"
    )
    assert command("--describe", "--owner-principal", "User:alice") == []
    with pytest.raises(ToolFailed, match="invalid credentials with SASL mechanism SCRAM-SHA-256"):
        run("TopicCommand", "--list", file=str(by_token))
    assert proof not in guarded.process.tail()
