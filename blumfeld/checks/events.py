"""Merge the brokers' events and describe the clients in them. `control/evidence/events.py` lists the events."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Final, Literal

from blumfeld.control.evidence.events import Event, Log, PartitionEvent
from blumfeld.control.evidence.libraries import named_events
from blumfeld.env.printable import printable as printable

Library = Literal["", "librdkafka", "aiokafka", "kafka-python", "kafkajs", "sarama", "franz-go", "java"]
SettingName = Literal[
    "idempotence",
    "acks",
    "retries",
    "earliest",
    "read_committed",
    "murmur2",
    "session.timeout.ms",
    "max.poll.interval.ms",
]

_LIBRARIES: Final[Mapping[Library, str]] = {
    "librdkafka": r"librdkafka|confluent-kafka|rdkafka|node-rdkafka|rust-rdkafka",
    "aiokafka": r"aiokafka",
    "kafka-python": r"kafka-python",
    "kafkajs": r"kafkajs",
    "sarama": r"sarama",
    "franz-go": r"kgo|franz-go",
    "java": r"apache-kafka-java",
}
"""The start of each library's software name in ApiVersions, or of its default client ID."""
_SETTINGS: Final[Mapping[SettingName, Mapping[Library, str]]] = {
    "idempotence": {
        "": "the producer to write idempotently, which needs retries and acknowledgement by all in-sync replicas",
        "java": "enable.idempotence=true and acks=all (remove any retries=0 or max.in.flight.requests.per.connection "
        "above 5)",
        "aiokafka": 'enable_idempotence=True and acks="all"',
        "kafka-python": 'enable_idempotence=True and acks="all" (remove any retries=0 or '
        "max_in_flight_requests_per_connection above 5)",
        "kafkajs": "idempotent: true in producer() and acks: -1 in send() (remove any retries: 0)",
        "sarama": "Producer.Idempotent = true and Producer.RequiredAcks = sarama.WaitForAll and "
        "Net.MaxOpenRequests = 1 (remove any Producer.Retry.Max = 0)",
        "franz-go": "kgo.RequiredAcks(kgo.AllISRAcks()) (remove any kgo.DisableIdempotentWrite or "
        "kgo.MaxProduceRequestsInflightPerBroker)",
    },
    "acks": {
        "": "the producer to wait for acknowledgement by all in-sync replicas",
        "java": "acks=all",
        "aiokafka": 'acks="all"',
        "kafka-python": 'acks="all"',
        "kafkajs": "acks: -1 in send()",
        "sarama": "Producer.RequiredAcks = sarama.WaitForAll",
        "franz-go": "kgo.RequiredAcks(kgo.AllISRAcks())",
    },
    "retries": {
        "": "the producer's number of retries",
        "java": "retries",
        "aiokafka": "request_timeout_ms",
        "kafka-python": "retries",
        "kafkajs": "retry.retries",
        "sarama": "Producer.Retry.Max",
        "franz-go": "kgo.RecordRetries",
    },
    "earliest": {
        "": "the consumer to start at the earliest offset",
        "java": "auto.offset.reset=earliest",
        "aiokafka": 'auto_offset_reset="earliest"',
        "kafka-python": 'auto_offset_reset="earliest"',
        "kafkajs": "fromBeginning: true in subscribe()",
        "sarama": "Consumer.Offsets.Initial = sarama.OffsetOldest",
        "franz-go": "kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()) (kgo.ConsumeResetOffset before franz-go 1.19)",
    },
    "read_committed": {
        "": "the consumer's isolation level so that it reads only committed records",
        "java": "isolation.level=read_committed",
        "aiokafka": 'isolation_level="read_committed"',
        "kafka-python": 'isolation_level="read_committed"',
        "kafkajs": "readUncommitted: false in consumer()",
        "sarama": "Consumer.IsolationLevel = sarama.ReadCommitted",
        "franz-go": "kgo.FetchIsolationLevel(kgo.ReadCommitted())",
    },
    "murmur2": {
        "": "a partitioner that hashes keys with murmur2",
        "java": "the default partitioner (remove any partitioner.class)",
        "librdkafka": "partitioner=murmur2_random",
        "aiokafka": "the default partitioner (remove any partitioner)",
        "kafka-python": "the default partitioner (remove any partitioner)",
        "kafkajs": "createPartitioner: Partitioners.DefaultPartitioner in producer()",
        "sarama": "Producer.Partitioner = sarama.NewMurmur2Partitioner (needs sarama 1.50)",
        "franz-go": "the default partitioner (remove any kgo.RecordPartitioner)",
    },
    "session.timeout.ms": {
        "": "the consumer's session timeout",
        "java": "session.timeout.ms",
        "librdkafka": "session.timeout.ms (and any lower max.poll.interval.ms)",
        "aiokafka": "session_timeout_ms",
        "kafka-python": "session_timeout_ms",
        "kafkajs": "sessionTimeout",
        "sarama": "Consumer.Group.Session.Timeout",
        "franz-go": "kgo.SessionTimeout",
    },
    # Only the Java consumer tells the broker that it exceeded this limit.
    "max.poll.interval.ms": {"": "the consumer's maximum time between polls", "java": "max.poll.interval.ms"},
}
"""Each setting as the libraries spell it, with the other settings without which the client would refuse to start.

librdkafka has Java's spelling unless it has an entry. The empty name describes the setting for any other library.
`tests/interop/test_advice.py` applies these texts to the real libraries.
"""


def in_order(logs: Iterable[Log]) -> list[Event]:
    """Return the events of several brokers in the order in which their requests arrived."""
    return sorted(named_events(list(logs)), key=lambda event: (event.at_ms, event.sequence))


def library(event: Event) -> Library:
    """Return the name of a client's library, or an empty string if it is unknown."""
    name = event.software or event.client_id
    return next((found for found, pattern in _LIBRARIES.items() if re.match(rf"({pattern})(?![a-z])", name)), "")


def setting(event: Event, name: SettingName) -> str:
    """Return a setting as the client's library spells it, or in words if the library is unknown."""
    spellings, found = _SETTINGS[name], library(event)
    return spellings.get(found) or spellings["java" if found == "librdkafka" else ""]


def client(event: Event) -> str:
    """Return a client's ID for use in a sentence."""
    return f"`{printable(event.client_id)}`" if event.client_id else "without a client ID"


def partition(event: PartitionEvent) -> str:
    """Return an event's partition in the form `orders-0`."""
    return f"{printable(event.topic)}-{event.partition}"


def offsets(start: int, end: int) -> str:
    """Describe the offsets from `start` up to `end` (exclusive)."""
    return f"offset {start}" if end - start <= 1 else f"offsets {start} to {end - 1}"
