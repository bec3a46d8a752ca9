"""Wraps the share consumers of librdkafka and the Java client in one interface."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Protocol

from blumfeld.protocol.messages.incremental_alter_configs import IncrementalAlterConfigsRequest
from blumfeld.testing import Kafka
from tests.cluster_e2e.helpers import wait_for_configs
from tests.helpers.raw import Raw
from tests.helpers.waiting import wait_until
from tests.interop.java_shares import DeliveredRecord, JavaShares

GROUP = 32
SET = 0


class Member(Protocol):
    """A share consumer that acknowledges explicitly or implicitly, depending on its configuration."""

    def poll(self, timeout_ms: int = 500) -> list[DeliveredRecord]: ...

    def acknowledge(self, kind: str, *values: str) -> None:
        """Acknowledge the records with these values as ACCEPT, RELEASE or REJECT."""
        ...

    def commit(self) -> dict[str, str]:
        """Commit the acknowledgements and return the errors by partition."""
        ...

    def close(self) -> None: ...


class Confluent:
    """A factory for librdkafka share consumers."""

    name = "confluent-kafka"

    def __init__(self) -> None:
        self._members: list[ConfluentMember] = []

    def member(self, servers: str, group: str, *topics: str, **settings: object) -> Member:
        self._members.append(ConfluentMember(servers, group, topics, settings))
        return self._members[-1]

    def close(self) -> None:
        for member in self._members:
            member.close()


class ConfluentMember:
    """A confluent-kafka `ShareConsumer`."""

    def __init__(self, servers: str, group: str, topics: Iterable[str], settings: dict[str, object]) -> None:
        from confluent_kafka import ShareConsumer

        own = {name.replace("_", "."): value for name, value in settings.items()}
        self._consumer = ShareConsumer({"bootstrap.servers": servers, "group.id": group, **own})
        self._consumer.subscribe(list(topics))
        self._taken: dict[str, Any] = {}
        self._is_closed = False

    def poll(self, timeout_ms: int = 500) -> list[DeliveredRecord]:
        found = []
        for message in self._consumer.poll(timeout_ms / 1000):
            assert message.error() is None, message.error()
            value = message.value().decode()
            self._taken[value] = message
            found.append(DeliveredRecord(value, message.partition(), message.offset(), message.delivery_count()))
        return found

    def acknowledge(self, kind: str, *values: str) -> None:
        from confluent_kafka import AcknowledgeType

        for value in values:
            self._consumer.acknowledge(self._taken[value], getattr(AcknowledgeType, kind))

    def commit(self) -> dict[str, str]:
        errors = self._consumer.commit_sync(60.0)
        return {f"{place.topic}-{place.partition}": str(error) for place, error in errors.items() if error}

    def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._consumer.close()


class Java(JavaShares):
    """A factory for Java share consumers."""

    name = "Java"


SHARES = (Confluent, Java)


def set_group_config(servers: str, group: str, **configs: object) -> None:
    """Set group configs and wait for them to take effect. Underscores in names stand for dots."""
    resource = IncrementalAlterConfigsRequest.Resource(resource_type=GROUP, resource_name=group, configs=[])
    for name, value in configs.items():
        resource.configs.append(
            IncrementalAlterConfigsRequest.Resource.Config(
                name=name.replace("_", "."), config_operation=SET, value=str(value)
            )
        )
    address = servers.split(",")[0]
    with Raw(address) as broker:
        [result] = broker.ask(IncrementalAlterConfigsRequest(resources=[resource], validate_only=False), 1).responses
    assert not result.error_code, result.error_message
    wait_for_configs(address, GROUP, group, {config.name: config.value for config in resource.configs})


def add_dead_letter_queue(kafka: Kafka, group: str, queue: str) -> None:
    """Create the topic `queue`, and make a share group copy the records that it rejects to it."""
    kafka.topic(queue, partitions=1, config={"errors.deadletterqueue.group.enable": "true"})
    set_group_config(
        kafka.bootstrap_servers,
        group,
        share_auto_offset_reset="earliest",
        errors_deadletterqueue_topic_name=queue,
        errors_deadletterqueue_copy_record_enable="true",
    )


def wait_for_dead_letter(kafka: Kafka, queue: str, value: str) -> dict[str, bytes | None]:
    """Wait until a dead letter queue has a record with `value`, and return that record's headers."""
    found = wait_until(
        lambda: [record for record in kafka.consume(queue) if record.value == value.encode()],
        f"{value!r} is in {queue}",
        timeout_s=60,
    )
    return dict(found[0].headers)


def take(member: Member, count: int, timeout_s: float = 60) -> list[DeliveredRecord]:
    """Poll until at least `count` records have arrived, without acknowledging them explicitly."""
    taken: list[DeliveredRecord] = []

    def has_enough() -> bool:
        taken.extend(member.poll())
        return len(taken) >= count

    wait_until(has_enough, f"{count} records arrive", timeout_s=timeout_s, interval_s=0, details=lambda: taken)
    return taken
