"""Tests that third-party clients get the right authorization error, and succeed once an ACL exists."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ResourcePatternType,
    ResourceType,
)
from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.errors import TopicAuthorizationFailedError

from tests.cli.shell import Shell
from tests.helpers.forked_broker import ForkedBroker
from tests.helpers.secured_broker import PASSWORD, USER, SecuredBroker
from tests.interop.clients.interface import TIMEOUT_S
from tests.interop.java_tools import JavaTools

ALICE = {
    "security_protocol": "SASL_PLAINTEXT",
    "sasl_mechanism": "PLAIN",
    "sasl_plain_username": USER,
    "sasl_plain_password": PASSWORD,
}


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecuredBroker]:
    """A secured broker on which clients of the plaintext listener are super users."""
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    guarded = SecuredBroker(
        tmp_path_factory.mktemp("guarded"), authorizer_class_name=authorizer, super_users="User:ANONYMOUS"
    )
    with guarded.cluster:
        yield guarded


@pytest.fixture
def shell(guarded: SecuredBroker) -> Shell:
    """The command line, run as a super user."""
    return Shell(guarded.cluster)


def kafka_python(address: str, topic: str, *, consume: bool) -> bytes | None:
    settings: dict[str, Any] = {"bootstrap_servers": address, **ALICE}
    if not consume:
        producer = KafkaProducer(**settings)
        try:
            producer.send(topic, b"hello").get(TIMEOUT_S)
        finally:
            producer.close()
        return None
    consumer = KafkaConsumer(topic, group_id=topic, auto_offset_reset="earliest", **settings)
    try:
        value: bytes | None = next(iter(consumer)).value
        return value
    finally:
        consumer.close()


def confluent(address: str, topic: str, *, consume: bool) -> bytes | None:
    credentials = {"sasl.mechanism": "PLAIN", "sasl.username": USER, "sasl.password": PASSWORD}
    settings = {"bootstrap.servers": address, "security.protocol": "SASL_PLAINTEXT", **credentials}
    if not consume:
        reports: list[Any] = []
        producer = Producer(settings)
        producer.produce(topic, b"hello", on_delivery=lambda error, _: reports.append(error))
        assert producer.flush(TIMEOUT_S) == 0
        if reports[0] is not None:
            raise KafkaException(reports[0])
        return None
    consumer = Consumer({**settings, "group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    try:
        while True:
            message = consumer.poll(1.0)
            if message is not None and message.error():
                raise KafkaException(message.error())
            if message is not None:
                value: bytes | None = message.value()
                return value
    finally:
        consumer.close()


def aiokafka(address: str, topic: str, *, consume: bool) -> bytes | None:
    settings: dict[str, Any] = {"bootstrap_servers": address, **ALICE}

    async def talk() -> bytes | None:
        if not consume:
            async with AIOKafkaProducer(**settings) as producer:
                await producer.send_and_wait(topic, b"hello")
            return None
        consumer = AIOKafkaConsumer(topic, group_id=topic, auto_offset_reset="earliest", **settings)
        try:
            await consumer.start()
            value: bytes | None = (await consumer.getone()).value
            return value
        finally:
            await consumer.stop()

    return asyncio.run(talk())


@pytest.mark.parametrize("client", [kafka_python, confluent, aiokafka], ids=lambda client: client.__name__)
def test_client_can_produce_and_consume_only_after_acls_are_added(
    guarded: SecuredBroker, shell: Shell, client: Callable[..., bytes | None]
) -> None:
    topic, address = guarded.cluster.kafka.topic(), guarded.addresses["SASL_PLAINTEXT"]
    with pytest.raises(Exception, match=r"(?i)topic.?authorization.?failed"):
        client(address, topic, consume=False)
    shell("acls", "add", "alice", "--producer", "--topic", topic)
    client(address, topic, consume=False)
    with pytest.raises(Exception, match=r"(?i)group.?authorization.?failed"):
        client(address, topic, consume=True)
    shell("acls", "add", "alice", "--consumer", "--topic", topic, "--group", topic)
    assert client(address, topic, consume=True) == b"hello"


def test_removing_read_acl_fails_a_running_consumer(guarded: SecuredBroker, shell: Shell) -> None:
    topic = guarded.cluster.kafka.topic()
    shell("acls", "add", "alice", "--consumer", "--topic", topic, "--group", topic)
    consumer = KafkaConsumer(
        bootstrap_servers=guarded.addresses["SASL_PLAINTEXT"], auto_offset_reset="earliest", **ALICE
    )
    try:
        consumer.assign([TopicPartition(topic, 0)])
        guarded.cluster.kafka.produce(topic, b"hello")
        assert next(iter(consumer)).value == b"hello"
        shell("acls", "remove", "alice", "--topic", topic)
        with pytest.raises(TopicAuthorizationFailedError):
            consumer.poll(TIMEOUT_S * 1000)
    finally:
        consumer.close()


def test_admin_client_creates_describes_and_deletes_acls(guarded: SecuredBroker) -> None:
    admin = AdminClient({"bootstrap.servers": guarded.cluster.bootstrap_servers})
    binding = AclBinding(
        ResourceType.TOPIC,
        "by-admin",
        ResourcePatternType.PREFIXED,
        "User:carol",
        "*",
        AclOperation.READ,
        AclPermissionType.ALLOW,
    )
    for result in admin.create_acls([binding]).values():
        result.result(TIMEOUT_S)
    wanted = AclBindingFilter(
        ResourceType.ANY,
        None,
        ResourcePatternType.ANY,
        "User:carol",
        None,
        AclOperation.ANY,
        AclPermissionType.ANY,
    )
    assert admin.describe_acls(wanted).result(TIMEOUT_S) == [binding]
    assert [removed.result(TIMEOUT_S) for removed in admin.delete_acls([wanted]).values()] == [[binding]]
    assert admin.describe_acls(wanted).result(TIMEOUT_S) == []


def test_acls_command_adds_lists_and_removes_acls(guarded: SecuredBroker, shell: Shell) -> None:
    shell("acls", "add", "dora", "--operation", "read", "--operation", "describe", "--group", "d", "--prefixed")
    shell("acls", "add", "--deny-principal", "User:dora", "--deny-host", "10.0.0.1", "--cluster")
    rows = shell.json("acls", "list", "dora")
    assert [" ".join(row.values()) for row in rows] == [
        "User:dora allow describe group d prefixed *",
        "User:dora allow read group d prefixed *",
        "User:dora deny all cluster kafka-cluster literal 10.0.0.1",
    ]
    assert shell.json("acls", "list", "--group", "dd", "--resource-pattern-type", "match") == rows[:2]
    assert shell.json("acls", "remove", "dora", "--operation", "read") == rows[1:2]
    assert shell.json("acls", "remove", "dora") == [rows[0], rows[2]]
    assert "describe_configs" in shell.fails("acls", "add", "dora", "--group", "d", "--operation", "fly")
    assert "is not a valid operation on a group" in shell.fails(
        "acls", "add", "dora", "--group", "d", "--operation", "write"
    )


def test_acl_option_sets_the_initial_acls(tmp_path: Path) -> None:
    process = ForkedBroker(
        ["up", "--oauth", "--port", "0", "--acl", "alice --producer --topic orders"],
        ready_file=str(tmp_path / "ready"),
        log_file=str(tmp_path / "log"),
    )
    process.start()
    try:
        ready = process.wait_ready(TIMEOUT_S)
        lines = Path(ready.clients["librdkafka"]).read_text().splitlines()
        producer = Producer(
            {"bootstrap.servers": ready.bootstrap_servers, **dict(line.split("=", 1) for line in lines)}
        )
        errors = dict[str, Any]()
        for topic in ("orders", "others"):
            producer.produce(
                topic, b"hello", on_delivery=lambda error, message: errors.update({message.topic(): error})
            )
        assert producer.flush(TIMEOUT_S) == 0
        assert errors["orders"] is None
        assert errors["others"].name() == "TOPIC_AUTHORIZATION_FAILED"
        assert "User:alice is denied DESCRIBE on topic 'others'" in process.tail()
    finally:
        process.stop()


@pytest.mark.java
def test_kafka_acl_command_adds_lists_and_removes_acls(guarded: SecuredBroker) -> None:
    tools = JavaTools()

    def acls(*arguments: str) -> str:
        return tools.run("AclCommand", "--bootstrap-server", guarded.cluster.bootstrap_servers, *arguments)

    try:
        credentials = ("--allow-principal", "User:eve")
        result = acls("--add", *credentials, "--producer", "--idempotent", "--topic", "e", "--transactional-id", "e")
        assert "operation=IDEMPOTENT_WRITE" in result
        acls("--add", *credentials, "--consumer", "--topic", "e", "--group", "*")
        acls("--add", "--deny-principal", "User:eve", "--deny-host", "10.0.0.1", "--operation", "Read", "--topic", "e",
             "--resource-pattern-type", "prefixed")  # fmt: skip
        listed = acls("--list", "--principal", "User:eve")
        assert listed.count("principal=User:eve") == 9
        assert "(principal=User:eve, host=10.0.0.1, operation=READ, permissionType=DENY)" in listed
        acls("--remove", "--force", *credentials, "--consumer", "--topic", "e", "--group", "*")
        acls("--remove", "--force", "--topic", "e", "--resource-pattern-type", "match")
        assert acls("--list", "--principal", "User:eve").count("principal=User:eve") == 3
    finally:
        tools.close()
