"""Tests the error messages for unreachable brokers and for servers that are not brokers."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from blumfeld.node.ports import free_port
from blumfeld.testing import Cluster, Kafka
from tests.cli.fake_server import fake_server
from tests.cli.shell import Shell, blumfeld, in_terminal
from tests.console.console_client import ORIGIN, ConsoleClient
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.slow


def test_non_kafka_server_is_reported() -> None:
    with fake_server(lambda connection: connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")) as address:
        message = blumfeld("topics", "-b", address).stderr
    assert message.startswith(f"Error: the server is not a Kafka broker: {address}")
    assert f"Tried {address}. Start a broker there" in message


def test_immediately_closed_connection_suggests_tls_or_sasl() -> None:
    with fake_server(lambda connection: None) as address:
        message = blumfeld("topics", "-b", address).stderr
    assert "the listener may require TLS or SASL" in message
    assert f"`blumfeld doctor {address}` to see which settings" in message


def test_unreachable_advertised_address_is_reported(tmp_path: Path) -> None:
    ready = tmp_path / "ready.json"
    port = free_port("127.0.0.1")
    closed = f"127.0.0.1:{free_port('127.0.0.1', {port})}"
    up = [
        "up",
        "--set",
        f"listeners=PLAINTEXT://127.0.0.1:{port}",  # otherwise the broker binds the advertised port too
        "--ready-file",
        str(ready),
        "--set",
        f"advertised.listeners=PLAINTEXT://{closed}",
    ]
    with subprocess.Popen([sys.executable, "-m", "blumfeld", *up], stdout=subprocess.DEVNULL) as broker:
        try:
            wait_until(ready.exists, "the broker is ready", processes=[broker])
            message = blumfeld("produce", "topic", "value", "-b", f"127.0.0.1:{port}").stderr
        finally:
            broker.terminate()
    assert f"broker 1 cannot be reached at its advertised address: {closed}: connection refused" in message
    assert "advertised.listeners to an address that is reachable from here" in message


async def test_commands_and_the_console_leave_an_advertised_cluster_unchanged(kafka: Kafka) -> None:
    topic, address = kafka.topic(), f"127.0.0.1:{free_port('127.0.0.1')}"
    kafka.produce(topic, "keep me")
    config = {"listeners": f"PLAINTEXT://{address}", "advertised.listeners": f"PLAINTEXT://{kafka.bootstrap_servers}"}
    with Cluster(config=config):
        assert blumfeld("topics", "create", topic, bootstrap=address).returncode == 0
        for line, code in (("topics purge", 1), ("produce --key k --tombstone", 1), ("consume --from-start", 1)):
            done = blumfeld(*line.split(), topic, bootstrap=address)
            assert (done.returncode, "belongs to another cluster" in done.stderr) == (code, True), done.stderr
        for line in ("topics", "groups", "brokers", f"describe {topic} --verbose"):
            assert blumfeld(*line.split(), bootstrap=address).returncode == 0
        assert "belongs to another cluster" in blumfeld("doctor", address).stdout
        async with ConsoleClient(address) as console_client:
            token = (await console_client.get("/new-topic")).soup.select_one("[name=token]")["value"]
            page = await console_client.post(f"/topics/{topic}/purge", {"token": token, "name": topic}, origin=ORIGIN)
            assert "belongs to another cluster" in page.text
    assert [record.value for record in kafka.consume(topic)] == [b"keep me"]


@pytest.mark.skipif(sys.platform == "win32", reason="needs pseudo-terminals")
def test_producing_to_a_misspelled_topic_suggests_the_existing_one(shell: Shell, kafka: Kafka) -> None:
    topic = kafka.topic()
    with in_terminal("produce", f"{topic}x", "value", bootstrap=shell.servers) as terminal:
        assert terminal.wait() == 0
        assert terminal.text.startswith(f"Topic {topic}x does not exist yet. Did you mean {topic}?\n")
