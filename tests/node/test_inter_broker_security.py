"""Tests authentication between nodes for replication, the quorum, transactions and forwarded requests."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from confluent_kafka import KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from blumfeld.config.kafka_config import load
from blumfeld.config.listeners import parse_listeners
from blumfeld.config.values import ConfigError
from blumfeld.env.environment import Env
from blumfeld.node.inter_broker_security import access_to_brokers, access_to_controllers
from blumfeld.security.client_security import ClientSecurityProvider
from blumfeld.testing import Kafka
from tests.helpers.certificates import Certificates
from tests.helpers.secured_broker import jaas
from tests.helpers.waiting import until, wait_until
from tests.launch.trio import Trio, plain_users

TIMEOUT_S = 60.0
AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
CONTROLLERS = {
    "sasl.mechanism.controller.protocol": "PLAIN",
    "listener.name.controller.sasl.enabled.mechanisms": "PLAIN",
    "listener.name.controller.plain.sasl.jaas.config": plain_users("node", "n-secret", node="n-secret"),
}


def protocols(brokers: str, controllers: str, clients: str = "SASL_PLAINTEXT") -> dict[str, str]:
    return {"listener.security.protocol.map": f"CLIENTS:{clients},BROKERS:{brokers},CONTROLLER:{controllers}"}


BY_PLAIN = {
    **protocols("SASL_PLAINTEXT", "SASL_PLAINTEXT"),
    **CONTROLLERS,
    "super.users": "User:node;User:admin",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "listener.name.brokers.plain.sasl.jaas.config": plain_users("node", "b-secret", node="b-secret"),
}
BY_CERTIFICATE = {
    **protocols("SSL", "SSL"),
    "super.users": "User:CN=localhost;User:admin",
    "ssl.client.auth": "required",
}
BY_SCRAM = {
    **protocols("SASL_SSL", "SASL_SSL", "SASL_SSL"),
    **CONTROLLERS,
    "super.users": "User:node;User:broker;User:admin",
    "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-512",
    "listener.name.brokers.sasl.enabled.mechanisms": "SCRAM-SHA-512",
    "listener.name.brokers.scram-sha-512.sasl.jaas.config": jaas(
        "SCRAM-SHA-512", username="broker", password="s-secret"
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("properties", [BY_PLAIN, BY_CERTIFICATE, BY_SCRAM], ids=["plain", "certificate", "scram"])
def test_nodes_authenticate_to_each_other(tmp_path: Path, properties: dict[str, str]) -> None:
    """Only super users may replicate, vote or register, so success proves that nodes get the right principal."""
    clients = {
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.clients.plain.sasl.jaas.config": plain_users("-", "-", admin="a", guest="g"),
    }
    common = {**clients, "inter.broker.listener.name": "BROKERS", "authorizer.class.name": AUTHORIZER}
    certificates = Certificates(tmp_path)
    given = {**certificates.server_properties(), **common, **properties}
    protocol = properties["listener.security.protocol.map"].partition(",")[0].removeprefix("CLIENTS:")
    with Trio(tmp_path, ("CLIENTS", "BROKERS", "CONTROLLER"), given) as trio:
        trio.format("--add-scram", "SCRAM-SHA-512=[name=broker,password=s-secret]")
        trio.start()
        trio.wait_ready()

        # This precedes the other clients, which cause a warning if they close during a TLS handshake.
        health = subprocess.run(
            [sys.executable, "-m", "blumfeld", "health"],
            env={**os.environ, "BLUMFELD_READY_FILE": str(tmp_path / "1.ready")},
            capture_output=True,
            text=True,
            check=True,
        )
        assert health.stdout == f"127.0.0.1:{trio.ports[1, 'CLIENTS']} is healthy\n"
        assert "listener CLIENTS" not in trio.log(1)

        def client(user: str) -> dict[str, str]:
            who = {"sasl.username": user, "sasl.password": user[0], "sasl.mechanism": "PLAIN"}
            where = {"bootstrap.servers": trio.addresses("CLIENTS"), "ssl.ca.location": certificates.ca}
            return {**where, "security.protocol": protocol, **who}

        admin = AdminClient(client("admin"))
        admin.create_topics([NewTopic("t", 3, 3)])["t"].result(TIMEOUT_S)
        # A forwarded request is authorized as the client, whichever node is the active controller.
        for node in (1, 2, 3):
            guest = AdminClient({**client("guest"), "bootstrap.servers": f"127.0.0.1:{trio.ports[node, 'CLIENTS']}"})
            with pytest.raises(KafkaException) as error:
                guest.create_topics([NewTopic("u", 1, 3)])["u"].result(TIMEOUT_S)
            assert error.value.args[0].code() == KafkaError.TOPIC_AUTHORIZATION_FAILED

        producer = Producer({**client("admin"), "transactional.id": "x", "acks": "all"})
        producer.init_transactions(TIMEOUT_S)
        for _ in range(2):
            producer.begin_transaction()
            for partition in range(3):
                producer.produce("t", b"hello", partition=partition)
            producer.commit_transaction(TIMEOUT_S)
        wait_until(  # the coordinator responds to EndTxn before it writes the markers
            lambda: all(_offsets(client("admin"), partition) == (0, 4) for partition in range(3)),
            "each partition has two records and two markers",
        )
        for node in (1, 2, 3):
            assert "secret" not in trio.log(node)
            assert "Cannot authenticate with another node" not in trio.log(node)


@pytest.mark.full
def test_node_with_wrong_password_logs_which_peer_rejects_it(tmp_path: Path) -> None:
    secured = {**BY_PLAIN, "inter.broker.listener.name": "BROKERS", "sasl.enabled.mechanisms": "PLAIN"}
    secured["listener.security.protocol.map"] = "CLIENTS:PLAINTEXT,BROKERS:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"
    error = "rejected authentication with PLAIN: Authentication failed: Invalid username or password"
    with Trio(tmp_path, ("CLIENTS", "BROKERS", "CONTROLLER"), secured) as trio:
        trio.format()
        to_controllers, to_brokers = (
            f"listener.name.{listener}.plain.sasl.jaas.config" for listener in ("controller", "brokers")
        )
        trio.own[3] = {to_controllers: plain_users("node", "wrong-secret", node="n-secret")}
        trio.start()
        wait_until(lambda: "(an election needs 2 of" in trio.log(3), "node 3 logs that it is waiting")
        for other in (1, 2):
            assert f"controller {other} at 127.0.0.1:{trio.ports[other, 'CONTROLLER']} {error}" in trio.log(3)
            output = [line for line in trio.log(other).splitlines() if "failed to authenticate" in line]
            assert len(output) <= 2, "expected at most one line per role"
            assert "the password of user 'node' does not match" in output[0]
        trio.processes[3].stop()
        trio.own[3] = {to_brokers: plain_users("node", "wrong-secret", node="b-secret")}
        trio.start(3)
        trio.wait_ready()
        with Kafka(trio.addresses("CLIENTS"), timeout_s=TIMEOUT_S) as kafka:
            topic = kafka.topic(partitions=3)
            kafka.produce(topic, b"hello")
            wait_until(
                lambda: "Cannot authenticate with another node: 127.0.0.1:" in trio.log(3),
                "node 3 logs the authentication failure",
            )
            assert error in trio.log(3)
        assert all("secret" not in trio.log(node) for node in (1, 2, 3))


def access(tmp_path: Path, *, is_alone: bool, **properties: str) -> ClientSecurityProvider:
    """Return the outbound security settings of a broker with a SASL_SSL inter-broker listener."""
    settings = {
        **Certificates(tmp_path).server_properties(),
        "listeners": "SASL_SSL://:1,CONTROLLER://:2",
        "controller.listener.names": "CONTROLLER",
        "listener.security.protocol.map": "SASL_SSL:SASL_SSL,CONTROLLER:SASL_SSL",
        "security.inter.broker.protocol": "SASL_SSL",
        "sasl.enabled.mechanisms": "PLAIN",
        **{name.replace("__", "."): value for name, value in properties.items()},
    }
    config = load(settings=[f"{name}={value}" for name, value in settings.items()])
    listeners = parse_listeners(config)
    access_to_controllers(config, listeners, Env.real(), is_alone=is_alone)
    return access_to_brokers(config, listeners, Env.real(), is_alone=is_alone)


SECRET = plain_users("node", "secret", node="secret")
ALL = {
    "sasl__mechanism__inter__broker__protocol": "PLAIN",
    "sasl__mechanism__controller__protocol": "PLAIN",
    "sasl__jaas__config": SECRET,
}


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        (
            {"sasl__mechanism__inter__broker__protocol": "GSSAPI"},
            "sasl.enabled.mechanisms of the inter-broker listener SASL_SSL",
        ),
        ({"sasl__mechanism__controller__protocol": "SCRAM-SHA-256"}, "users are available only after"),
        ({"sasl__jaas__config": "x.PlainLoginModule required user_a=b;"}, "needs a username and a password"),
        ({"ssl__truststore__location": "/nowhere"}, "ssl.truststore.location"),
    ],
)
def test_invalid_inter_broker_security_is_rejected_at_startup(
    tmp_path: Path, changes: dict[str, str], said: str
) -> None:
    with pytest.raises(ConfigError, match=said) as error:
        access(tmp_path, is_alone=False, **{**ALL, **changes})
    assert "secret" not in str(error.value)
    access(tmp_path, is_alone=True, **{**ALL, **changes})  # a single node needs no outbound credentials


async def test_outbound_tls_context_is_reloaded_when_certificates_change(tmp_path: Path) -> None:
    shown = access(tmp_path, is_alone=False, **ALL)
    first = shown.current()
    assert shown.current() is first
    renewed = Path(Certificates(tmp_path).server)  # rewrites all certificate files
    assert renewed.exists()
    await until(lambda: shown.current() is not first)
    assert shown.current().tls is not first.tls


def _offsets(client: dict[str, str], partition: int) -> tuple[int, int]:
    from confluent_kafka import Consumer

    consumer = Consumer({**client, "group.id": "-"})
    try:
        found: tuple[int, int] = consumer.get_watermark_offsets(TopicPartition("t", partition), TIMEOUT_S)
        return found
    finally:
        consumer.close()
