"""Tests third-party clients with every SASL mechanism, with and without TLS.

Each client produces in a transaction and consumes in a group. With a wrong password or token, it must get an
authentication error. All cases of one client run concurrently.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.abc import AbstractTokenProvider as AioTokenProvider
from aiokafka.helpers import create_ssl_context
from confluent_kafka import Consumer, KafkaError, Producer
from kafka import KafkaConsumer, KafkaProducer
from kafka.net.sasl.oauth import AbstractTokenProvider

from tests.guarded import MECHANISMS, PASSWORD, USER, Guarded, jaas
from tests.interop.clients.face import PATIENCE_S
from tests.interop.java_program import JavaProgram
from tests.interop.node import run_node

OAUTH = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLogin"


class Way(NamedTuple):
    """An authentication test case. `mechanism` is empty for a listener without SASL."""

    listener: str
    mechanism: str
    is_right: bool = True

    @property
    def password(self) -> str:
        return PASSWORD if self.is_right else "guess"


WAYS = [
    Way("SSL", ""),
    *(Way(listener, mechanism) for listener in ("SASL_PLAINTEXT", "SASL_SSL") for mechanism in MECHANISMS),
    *(Way("SASL_PLAINTEXT", mechanism, is_right=False) for mechanism in MECHANISMS),
]
REFUSALS = {
    "PLAIN": "Authentication failed: Invalid username or password",
    "SCRAM-SHA-256": "invalid credentials with SASL mechanism SCRAM-SHA-256",
    "SCRAM-SHA-512": "invalid credentials with SASL mechanism SCRAM-SHA-512",
    "OAUTHBEARER": '{"status":"invalid_token"}',
}


class Scene:
    """The secured broker, with the address and token for each case."""

    def __init__(self, guarded: Guarded) -> None:
        self.guarded = guarded
        self.ca = guarded.certificates.ca

    def address(self, way: Way) -> str:
        return self.guarded.addresses[way.listener]

    def token(self, way: Way) -> str:
        return self.guarded.token if way.is_right else f"{self.guarded.token[:-8]}AAAAAAAA"


@pytest.fixture(scope="module")
def scene(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    guarded = Guarded(tmp_path_factory.mktemp("guarded"))
    with guarded.cluster:
        yield Scene(guarded)


def in_threads(talk: Callable[[Scene, Way, str], str]) -> Callable[[Scene, list[str]], list[str]]:
    """Wrap a blocking client function so that it runs all cases in parallel threads."""

    def talks(scene: Scene, topics: list[str]) -> list[str]:
        with ThreadPoolExecutor(len(WAYS)) as pool:
            return list(pool.map(lambda way, topic: talk(scene, way, topic), WAYS, topics))

    return talks


@in_threads
def kafka_python(scene: Scene, way: Way, topic: str) -> str:
    class Tokens(AbstractTokenProvider):
        def token(self) -> str:
            return scene.token(way)

    settings: dict[str, Any] = {
        "bootstrap_servers": scene.address(way),
        "security_protocol": way.listener,
        "ssl_cafile": scene.ca,
    }
    if way.mechanism:
        settings |= {"sasl_mechanism": way.mechanism, "sasl_plain_username": USER, "sasl_plain_password": way.password}
        settings["sasl_oauth_token_provider"] = Tokens() if way.mechanism == "OAUTHBEARER" else None
    try:
        # kafka-python keeps retrying after an authentication failure
        patience = {} if way.is_right else {"bootstrap_timeout_ms": 2_000}
        producer = KafkaProducer(transactional_id=topic, **patience, **settings)
        producer.init_transactions()
    except Exception as error:
        return repr(error)
    producer.begin_transaction()
    producer.send(topic, b"hello")
    producer.commit_transaction()
    producer.close()
    consumer = KafkaConsumer(topic, group_id=topic, auto_offset_reset="earliest", **settings)
    value: bytes = next(iter(consumer)).value
    consumer.close()
    return value.decode()


@in_threads
def confluent(scene: Scene, way: Way, topic: str) -> str:
    errors: list[KafkaError] = []
    settings: dict[str, Any] = {
        "bootstrap.servers": scene.address(way),
        "security.protocol": way.listener,
        "ssl.ca.location": scene.ca,
        "log_level": 0,
        "error_cb": errors.append,
    }
    if way.mechanism == "OAUTHBEARER":
        settings |= {"sasl.mechanism": way.mechanism, "oauth_cb": lambda _: (scene.token(way), time.time() + 600)}
    elif way.mechanism:
        settings |= {"sasl.mechanism": way.mechanism, "sasl.username": USER, "sasl.password": way.password}
    producer = Producer({**settings, "transactional.id": topic})
    if not way.is_right:
        while not any(error.code() == KafkaError._AUTHENTICATION for error in errors):
            producer.poll(1)
        return str(errors)
    producer.init_transactions(PATIENCE_S)
    producer.begin_transaction()
    producer.produce(topic, b"hello")
    producer.commit_transaction(PATIENCE_S)
    consumer = Consumer({**settings, "group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    message = None
    while message is None:
        message = consumer.poll(1)
    consumer.close()
    return (message.value() or b"").decode()


def aiokafka(scene: Scene, topics: list[str]) -> list[str]:
    async def talk(way: Way, topic: str) -> str:
        class Tokens(AioTokenProvider):
            async def token(self) -> str:
                return scene.token(way)

        settings: dict[str, Any] = {"bootstrap_servers": scene.address(way), "security_protocol": way.listener}
        settings["ssl_context"] = create_ssl_context(cafile=scene.ca) if way.listener.endswith("SSL") else None
        if way.mechanism:
            who = {"sasl_plain_username": USER, "sasl_plain_password": way.password}
            settings |= {"sasl_mechanism": way.mechanism, **who}
            settings["sasl_oauth_token_provider"] = Tokens() if way.mechanism == "OAUTHBEARER" else None
        producer = AIOKafkaProducer(transactional_id=topic, **settings)
        try:
            await producer.start()
        except Exception as error:
            await producer.stop()
            return repr(error)
        async with producer.transaction():
            await producer.send_and_wait(topic, b"hello")
        await producer.stop()
        async with AIOKafkaConsumer(topic, group_id=topic, auto_offset_reset="earliest", **settings) as consumer:
            return ((await consumer.getone()).value or b"").decode()

    async def talks() -> list[str]:
        return await asyncio.gather(*map(talk, WAYS, topics))

    return asyncio.run(talks())


def kafkajs(scene: Scene, topics: list[str]) -> list[str]:
    def settings(way: Way, topic: str) -> dict[str, Any]:
        found: dict[str, Any] = {"broker": scene.address(way), "topic": topic}
        if way.listener.endswith("SSL"):
            found["authority"] = scene.ca
        if way.mechanism:
            found["sasl"] = {"mechanism": way.mechanism.lower(), "username": USER, "password": way.password}
        if way.mechanism == "OAUTHBEARER":
            found["token"] = scene.token(way)
        return found

    answers: list[str] = run_node("ways_in.js", [*map(settings, WAYS, topics)])
    return answers


def java(scene: Scene, topics: list[str]) -> list[str]:
    files = [scene.guarded.certificates.write(f"token-{i}", scene.token(way)) for i, way in enumerate(WAYS)]

    def settings(way: Way, topic: str, file: str) -> dict[str, str]:
        found = {"bootstrap.servers": scene.address(way), "security.protocol": way.listener, "topic": topic}
        if way.listener.endswith("SSL"):
            found |= {"ssl.truststore.type": "PEM", "ssl.truststore.location": scene.ca}
        if way.mechanism == "OAUTHBEARER":
            found["sasl.jaas.config"] = f"{OAUTH}Module required;"
            found["sasl.login.callback.handler.class"] = f"{OAUTH}CallbackHandler"
            found["sasl.oauthbearer.token.endpoint.url"] = f"file://{file}"
        elif way.mechanism:
            found["sasl.jaas.config"] = jaas(way.mechanism, username=USER, password=way.password)
        return {**found, "sasl.mechanism": way.mechanism} if way.mechanism else found

    allowed = ",".join(f"file://{file}" for file in files)
    program = JavaProgram("WaysIn.java", f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={allowed}")
    answers: list[str] = program.ask(*map(settings, WAYS, topics, files))
    program.close()
    return answers


SAY_NOTHING = {(aiokafka, "OAUTHBEARER"), (kafkajs, "OAUTHBEARER")}
"""These clients treat any OAUTHBEARER response as success, and only see the connection close."""


@pytest.mark.parametrize(
    "client",
    [kafka_python, confluent, aiokafka, kafkajs, pytest.param(java, marks=pytest.mark.java)],
    ids=["kafka-python", "confluent", "aiokafka", "kafkajs", "java"],
)
def test_client_authenticates_with_every_mechanism_and_listener(
    scene: Scene, client: Callable[[Scene, list[str]], list[str]], caplog: pytest.LogCaptureFixture
) -> None:
    answers = client(scene, [scene.guarded.cluster.kafka.topic() for _ in WAYS])
    for way, answer in zip(WAYS, answers, strict=True):
        if way.is_right:
            assert answer == "hello", way
        elif (client, way.mechanism) in SAY_NOTHING:
            assert answer != "hello", way
        else:  # the Python clients report the error in their logs
            assert REFUSALS[way.mechanism] in answer + caplog.text, (way, answer)
