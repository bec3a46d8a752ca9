"""Tests Java clients over TLS, with client certificates and a broker key store created by keytool."""

from __future__ import annotations

import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from blumfeld.node.ports import free_port
from blumfeld.security.tls.jks import read_jks
from blumfeld.testing import Cluster
from tests.helpers.certificates import Certificates
from tests.interop.java import require_java
from tests.interop.java_tools import JavaTools, ToolFailed

pytestmark = pytest.mark.java

PERFORMANCE = "org.apache.kafka.tools.ProducerPerformance"
CONSUMER = "org.apache.kafka.tools.consumer.ConsoleConsumer"
HOST = "127.0.0.1"
COUNT = 2_000


class Stores(NamedTuple):
    """The key and trust stores. The broker's key store is JKS, and the other files are PEM."""

    directory: Path
    server: Path
    server_certificate: Path
    clients: Certificates


@pytest.fixture(scope="module")
def stores(tmp_path_factory: pytest.TempPathFactory) -> Stores:
    require_java()
    directory = tmp_path_factory.mktemp("stores")
    server, certificate = directory / "server.jks", directory / "server.pem"
    passwords = ("-storepass", "secret", "-keypass", "keysecret")
    names = ("-dname", "CN=server,OU=Apps,O=Judge", "-ext", f"san=ip:{HOST}")
    command = ["keytool", "-genkeypair", "-keyalg", "RSA", "-keystore", str(server), "-storetype", "JKS"]
    subprocess.run([*command, *passwords, *names], check=True, capture_output=True)
    [entry] = read_jks(server.read_bytes(), "secret").keys
    certificate.write_text(ssl.DER_cert_to_PEM_cert(entry.chain[0]))
    return Stores(directory, server, certificate, Certificates(tmp_path_factory.mktemp("clients")))


@pytest.fixture(scope="module")
def cluster(stores: Stores) -> Iterator[Cluster]:
    """A broker whose SSL listener requires client certificates and whose SASL_SSL listener requires passwords."""
    names = ("PLAINTEXT", "SSL", "SASL_SSL")
    ports = dict(zip(names, (free_port(HOST) for _ in names), strict=True))
    config = {
        "listeners": [f"{name}://{HOST}:{port}" for name, port in ports.items()],
        "ssl.keystore.location": stores.server,
        "ssl.keystore.password": "secret",
        "ssl.key.password": "keysecret",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": stores.clients.ca,
        "ssl.client.auth": "required",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.sasl_ssl.plain.sasl.jaas.config": 'x.PlainLoginModule required user_alice="secret";',
    }
    with Cluster(config=config) as cluster:
        cluster.addresses = {name: f"{HOST}:{port}" for name, port in ports.items()}  # type: ignore[attr-defined]
        yield cluster


@pytest.fixture(scope="module")
def tools() -> Iterator[JavaTools]:
    tools = JavaTools()
    yield tools
    tools.close()


def properties(stores: Stores, protocol: str, *more: str) -> str:
    path = stores.directory / f"{protocol}-{len(more)}.properties"
    trusts = ("ssl.truststore.type=PEM", f"ssl.truststore.location={stores.server_certificate}")
    path.write_text("\n".join((f"security.protocol={protocol}", *trusts, *more)))
    return str(path)


def test_java_client_produces_and_consumes_over_mutual_tls(cluster: Cluster, stores: Stores, tools: JavaTools) -> None:
    topic, address = cluster.kafka.topic(), cluster.addresses["SSL"]  # type: ignore[attr-defined]
    shows = ("ssl.keystore.type=PEM", f"ssl.keystore.location={stores.clients.client}")
    access = properties(stores, "SSL", *shows)
    load = ("--num-records", str(COUNT), "--record-size", "1000", "--throughput", "-1")
    output = tools.run(PERFORMANCE, "--topic", topic, *load, "--bootstrap-server", address, "--command-config", access)
    assert f"{COUNT} records sent" in output
    where = ("--bootstrap-server", address, "--command-config", access, "--topic", topic, "--partition", "0")
    found = tools.run(CONSUMER, *where, "--offset", "earliest", "--max-messages", str(COUNT))
    assert [len(line) for line in found.splitlines()] == [1000] * COUNT
    with pytest.raises(ToolFailed, match=r"post-handshake|SSL handshake"):
        tools.run(
            "TopicCommand", "--list", "--bootstrap-server", address, "--command-config", properties(stores, "SSL")
        )


def test_java_client_authenticates_over_sasl_ssl(cluster: Cluster, stores: Stores, tools: JavaTools) -> None:
    topic, address = cluster.kafka.topic(), cluster.addresses["SASL_SSL"]  # type: ignore[attr-defined]
    module = "org.apache.kafka.common.security.plain.PlainLoginModule"
    login = f'sasl.jaas.config={module} required username="alice" password="secret";'
    access = properties(stores, "SASL_SSL", "sasl.mechanism=PLAIN", login)
    listed = tools.run("TopicCommand", "--list", "--bootstrap-server", address, "--command-config", access)
    assert topic in listed.splitlines()
