"""Moves a cluster under load from plaintext to SASL_SSL in three rolling restarts, as in the security guide."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest
from confluent_kafka import Consumer

from bench.steady import SteadyProducer
from blumfeld.testing import Kafka
from tests.helpers.certificates import Certificates
from tests.helpers.waiting import wait_until
from tests.launch.trio import NODES, Trio, plain_users, voters_known_at

TIMEOUT_S = 90.0
PROTOCOLS = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,BROKERS:SASL_SSL,CONTROLLER_SECURE:SASL_SSL"


def voters_listen(trio: Trio) -> dict[int, set[str]]:
    """Return the listener names of each voter."""
    known = voters_known_at(trio.ports[1, "PLAINTEXT"])
    return {node: {address.partition("://")[0] for address in addresses} for node, addresses in known.items()}


class Reader:
    """A group member that consumes continuously in a background thread."""

    def __init__(self, servers: str, topic: str) -> None:
        self.values: list[int] = []
        self._ends = threading.Event()
        self._thread = threading.Thread(target=self._run, args=(servers, topic), daemon=True)
        self._thread.start()

    def _run(self, servers: str, topic: str) -> None:
        consumer = Consumer(
            {"bootstrap.servers": servers, "group.id": "readers", "auto.offset.reset": "earliest", "log_level": 0}
        )
        consumer.subscribe([topic])
        while not self._ends.is_set():
            message = consumer.poll(0.2)
            if message is not None and not message.error():
                self.values.append(int(message.value()))
        consumer.close()

    def stop(self) -> None:
        self._ends.set()
        self._thread.join(TIMEOUT_S)


@pytest.mark.full
def test_plaintext_cluster_is_secured_by_rolling_restarts(tmp_path: Path) -> None:
    secrets = plain_users("node", "secret", node="secret")
    security = {
        **Certificates(tmp_path).server_properties(),
        "listener.security.protocol.map": PROTOCOLS,
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "sasl.mechanism.controller.protocol": "PLAIN",
        "listener.name.brokers.plain.sasl.jaas.config": secrets,
        "listener.name.controller_secure.plain.sasl.jaas.config": secrets,
    }
    with Trio(tmp_path, ("PLAINTEXT", "CONTROLLER"), {}) as trio:
        trio.format()
        trio.start()
        trio.wait_ready()
        servers = trio.addresses("PLAINTEXT")
        with Kafka(servers, timeout_s=TIMEOUT_S) as kafka:
            topic = kafka.topic(partitions=1)
            with SteadyProducer(servers, topic) as producer:
                reader = Reader(servers, topic)
                # 1. Add the secure listeners.
                trio.properties = {**security, "inter.broker.listener.name": "PLAINTEXT"}
                trio.listeners = ("PLAINTEXT", "CONTROLLER", "BROKERS", "CONTROLLER_SECURE")
                trio.roll()
                both = {key: {"CONTROLLER", "CONTROLLER_SECURE"} for key in NODES}
                wait_until(lambda: voters_listen(trio) == both, "the voters have both listeners", timeout_s=TIMEOUT_S)
                # 2. Switch inter-node traffic to the secure listeners.
                trio.properties["inter.broker.listener.name"] = "BROKERS"
                trio.listeners = ("PLAINTEXT", "CONTROLLER_SECURE", "CONTROLLER", "BROKERS")
                trio.roll()
                # 3. Remove the plaintext controller listener.
                trio.listeners = ("PLAINTEXT", "CONTROLLER_SECURE", "BROKERS")
                trio.roll()
                secure = {key: {"CONTROLLER_SECURE"} for key in NODES}
                wait_until(
                    lambda: voters_listen(trio) == secure,
                    "the voters have only the secure listener",
                    timeout_s=TIMEOUT_S,
                )
                producer.wait_for_acks(100)
            assert not producer.failed
            assert producer.acknowledged == list(range(len(producer.acknowledged)))
            wait_until(
                lambda: len(set(reader.values)) == len(producer.acknowledged),
                "all records are consumed",
                timeout_s=TIMEOUT_S,
            )
            reader.stop()
            stored = [int(record.value or b"") for record in kafka.consume(topic)]
            assert stored == producer.acknowledged, "records were lost, duplicated or reordered"
            wait_until(lambda: sorted(kafka.isr(topic)) == list(NODES), "all replicas are in sync", timeout_s=TIMEOUT_S)
        assert all("Cannot authenticate with another node" not in trio.log(node) for node in NODES)
