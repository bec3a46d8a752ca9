"""Tests clusters that mix Apache Kafka and Blumfeld brokers and controllers."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Mapping
from functools import partial
from pathlib import Path

import pytest
from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from kafka import KafkaConsumer as PythonConsumer

from blumfeld.node.ports import free_port
from blumfeld.testing import Kafka
from tests.cluster_e2e.helpers import wait_for_markers
from tests.helpers.certificates import Certificates
from tests.helpers.forked_broker import ForkedBroker
from tests.helpers.waiting import wait_until
from tests.interop.clients.transactions import read_with_kafka_python
from tests.interop.kafka_controller import CLUSTER_ID, HOST, NAME, kafka_controller
from tests.interop.mixed_cluster import CONTROLLER, OURS, READY_S, THEIRS, Ports, kafka_broker, nodes, ours
from tests.launch.trio import plain_users, voters_known_at

pytestmark = pytest.mark.java


def test_broker_authenticates_to_and_joins_apache_kafka_controller(tmp_path: Path) -> None:
    ports = Ports(CONTROLLER, OURS)
    bootstrap = {"controller_quorum_bootstrap_servers": f"{HOST}:{ports[CONTROLLER]}"}
    security = secured(tmp_path)
    broker = ours(tmp_path, OURS, {**ports.properties(tmp_path, OURS), "default.replication.factor": "1", **security})
    admin = {
        "security.protocol": "SASL_SSL",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": str(tmp_path / "ca.pem"),
        "sasl.mechanism": "PLAIN",
        "sasl.jaas.config": plain_users("admin", "a"),
    }
    with (
        kafka_controller(tmp_path / "kafka", ports[CONTROLLER], "--standalone", **bootstrap, **security),
        broker,
        Kafka(f"{HOST}:{ports[OURS]}", timeout_s=READY_S, security=admin) as kafka,
    ):
        assert (
            create_topic_error(as_user(tmp_path, "guest", ports[OURS])).code() == KafkaError.TOPIC_AUTHORIZATION_FAILED
        )
        topic = kafka.topic(partitions=1)
        kafka.produce(topic, b"first", b"second")
        assert kafka.isr(topic) == [OURS]
        consumer = PythonConsumer(
            topic,
            bootstrap_servers=f"{HOST}:{ports[OURS]}",
            group_id="group",
            auto_offset_reset="earliest",
            consumer_timeout_ms=60_000,
            security_protocol="SASL_SSL",
            ssl_cafile=str(tmp_path / "ca.pem"),
            sasl_mechanism="PLAIN",
            sasl_plain_username="admin",
            sasl_plain_password="a",
        )
        assert [record.value for _, record in zip(range(2), consumer, strict=False)] == [b"first", b"second"]
        consumer.commit()
        consumer.close()
        assert kafka.committed("group") == {(topic, 0): 2}


def test_apache_kafka_broker_joins_and_replicates_in_blumfeld_cluster(tmp_path: Path) -> None:
    ports = Ports(CONTROLLER, OURS, THEIRS)
    with (
        ours(tmp_path, CONTROLLER, ports.properties(tmp_path, CONTROLLER)),
        ours(tmp_path, OURS, ports.properties(tmp_path, OURS)),
        kafka_broker(tmp_path, ports.properties(tmp_path, THEIRS)) as theirs,
        Kafka(f"{HOST}:{ports[OURS]}", timeout_s=READY_S) as kafka,
    ):
        wait_until(lambda: nodes(kafka) == {OURS, THEIRS}, "Kafka's broker has joined")
        topic = kafka.topic(partitions=4)
        assert set(kafka.leaders(topic).values()) == {OURS, THEIRS}
        for partition in range(4):
            kafka.produce(topic, b"%d" % partition, partition=partition)
        wait_until(
            lambda: all(sorted(kafka.isr(topic, n)) == [OURS, THEIRS] for n in range(4)),
            "both replicas are in sync",
        )
        theirs.terminate()
        theirs.wait(READY_S)
        wait_until(lambda: set(kafka.leaders(topic).values()) == {OURS}, "the Blumfeld broker leads all partitions")
        assert sorted(record.value or b"" for record in kafka.consume(topic)) == [b"0", b"1", b"2", b"3"]


def test_open_transactions_fail_over_from_apache_kafka_broker(tmp_path: Path) -> None:
    ports = Ports(CONTROLLER, OURS, THEIRS)
    with (
        ours(tmp_path, CONTROLLER, ports.properties(tmp_path, CONTROLLER)),
        ours(tmp_path, OURS, ports.properties(tmp_path, OURS)),
        kafka_broker(tmp_path, ports.properties(tmp_path, THEIRS)) as theirs,
        Kafka(f"{HOST}:{ports[OURS]}", timeout_s=READY_S) as kafka,
    ):
        wait_until(lambda: nodes(kafka) == {OURS, THEIRS}, "Kafka's broker has joined")
        topic = kafka.topic(partitions=4)
        bootstrap = f"{HOST}:{ports[OURS]},{HOST}:{ports[THEIRS]}"
        producers = {name: Producer({"bootstrap.servers": bootstrap, "transactional.id": name}) for name in "abcdefgh"}
        for name, producer in producers.items():
            producer.init_transactions(READY_S)
            write(producer, topic, f"{name}1")
            producer.commit_transaction(READY_S)
            write(producer, topic, f"{name}2")
            producer.abort_transaction(READY_S)
        assert set(kafka.leaders("__transaction_state").values()) == {OURS, THEIRS}
        for name, producer in producers.items():
            write(producer, topic, f"{name}3")
        theirs.terminate()
        theirs.wait(READY_S)
        for producer in producers.values():
            producer.commit_transaction(READY_S)
        wait_for_markers(kafka, *producers)
        expected = sorted(f"{name}{n}".encode() for name in producers for n in (1, 3))
        for partition in range(4):
            found = read_with_kafka_python(f"{HOST}:{ports[OURS]}", topic, committed=True, index=partition)
            assert sorted(found) == expected


def secured(home: Path) -> dict[str, str]:
    """Return properties that require SASL_SSL on all listeners and authorize only super users."""
    listener = {
        "sasl.enabled.mechanisms": "PLAIN",
        "plain.sasl.jaas.config": plain_users("node", "secret", node="secret", admin="a", guest="g"),
    }
    return {
        **Certificates(home).server_properties(),
        "listener.security.protocol.map": f"{NAME}:SASL_SSL,PLAINTEXT:SASL_SSL",
        **{
            f"listener.name.{where}.{name}": value
            for where in (NAME.lower(), "plaintext")
            for name, value in listener.items()
        },
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "sasl.mechanism.controller.protocol": "PLAIN",
        "inter.broker.listener.name": "PLAINTEXT",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:node;User:admin",
    }


def as_user(home: Path, user: str, port: int) -> dict[str, str]:
    credentials = {"sasl.username": user, "sasl.password": user[0], "sasl.mechanism": "PLAIN"}
    there = {"bootstrap.servers": f"{HOST}:{port}", "ssl.ca.location": str(home / "ca.pem")}
    return {**there, "security.protocol": "SASL_SSL", **credentials}


def create_topic_error(client: Mapping[str, str]) -> KafkaError:
    """Return the error that an unauthorized client gets for a forwarded CreateTopics request."""
    admin = AdminClient(dict(client))
    with pytest.raises(KafkaException) as refused:
        admin.create_topics([NewTopic("refused", 1, 1)])["refused"].result(READY_S)
    error: KafkaError = refused.value.args[0]
    return error


def test_mixed_cluster_authenticates_nodes_over_sasl_ssl(tmp_path: Path) -> None:
    ports, security = Ports(CONTROLLER, OURS, THEIRS), secured(tmp_path)
    with (
        ours(tmp_path, CONTROLLER, {**ports.properties(tmp_path, CONTROLLER), **security}),
        ours(tmp_path, OURS, {**ports.properties(tmp_path, OURS), **security}),
        kafka_broker(tmp_path, {**ports.properties(tmp_path, THEIRS), **security}),
    ):
        admin = AdminClient(as_user(tmp_path, "admin", ports[OURS]))
        wait_until(
            lambda: set(admin.list_topics(timeout=READY_S).brokers) == {OURS, THEIRS},
            "both brokers are registered",
        )
        assert (
            create_topic_error(as_user(tmp_path, "guest", ports[THEIRS])).code()
            == KafkaError.TOPIC_AUTHORIZATION_FAILED
        )
        theirs = AdminClient(as_user(tmp_path, "admin", ports[THEIRS]))
        theirs.create_topics([NewTopic("t", 4, 2, config={"min.insync.replicas": "2"})])["t"].result(READY_S)
        reports: list[object] = []
        producer = Producer({**as_user(tmp_path, "admin", ports[OURS]), "acks": "all"})
        for partition in range(4):
            producer.produce("t", b"hello", partition=partition, on_delivery=lambda error, _: reports.append(error))
        assert producer.flush(READY_S) == 0
        assert reports == [None] * 4, "replication between Blumfeld and Apache Kafka failed"


def write(producer: Producer, topic: str, value: str) -> None:
    """Begin a transaction with a record in every partition."""
    producer.begin_transaction()
    for partition in range(4):
        producer.produce(topic, value, partition=partition)
    assert producer.flush(READY_S) == 0


@pytest.mark.full
def test_added_controller_listener_is_propagated_in_a_mixed_quorum(tmp_path: Path) -> None:
    """An Apache Kafka leader gets UpdateRaftVoter; a Blumfeld leader writes the voter set when its epoch starts."""
    moving, staying = "AAAAAAAAQAC5AAAAAAAAAg", "AAAAAAAAQAC5AAAAAAAAAQ"
    ports = Ports(CONTROLLER, OURS)
    voters = f"{CONTROLLER}@{HOST}:{ports[CONTROLLER]}:{staying},{OURS}@{HOST}:{ports[OURS]}:{moving}"
    properties = {**ports.properties(tmp_path, OURS), "process.roles": "controller"}
    properties["listeners"] = f"{NAME}://{HOST}:{ports[OURS]}"
    settings = [part for name, value in properties.items() for part in ("--set", f"{name}={value}")]
    command = [sys.executable, "-m", "blumfeld", "format", "--cluster-id", CLUSTER_ID, "--initial-controllers", voters]
    subprocess.run([*command, *settings], check=True, capture_output=True)
    bootstrap = {"controller_quorum_bootstrap_servers": f"{HOST}:{ports[CONTROLLER]}"}
    options = ("--initial-controllers", voters)
    with kafka_controller(tmp_path / "kafka", ports[CONTROLLER], *options, **bootstrap):
        first, second = f"{NAME}://{HOST}:{ports[OURS]}", f"OTHER://{HOST}:{free_port(HOST, set(ports.taken.values()))}"
        protocols = f"listener.security.protocol.map={NAME}:PLAINTEXT,OTHER:PLAINTEXT"
        both = ["--set", f"listeners={first},{second}", "--set", f"controller.listener.names={NAME},OTHER"]
        for more, known in (([], {first}), ([*both, "--set", protocols], {first, second})):
            process = ForkedBroker(
                ["up", *settings, *more], ready_file=str(tmp_path / "ready"), log_file=str(tmp_path / "log")
            )
            process.start()
            try:
                process.wait_ready(READY_S)
                wait_until(partial(leader_knows_listeners, known, ports), "the leader knows the listeners")
            finally:
                process.stop()


def leader_knows_listeners(listeners: set[str], ports: Ports) -> bool:
    """Return whether the quorum leader lists these listeners for the Blumfeld voter."""
    return any(voters_known_at(ports[node]).get(OURS) == listeners for node in (CONTROLLER, OURS))
