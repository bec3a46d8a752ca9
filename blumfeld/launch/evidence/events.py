"""Merge the brokers' events and describe the clients in them. `control/evidence/events.py` lists the events."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Final, Literal

from blumfeld.control.evidence.events import Event, Log, PartitionEvent, from_json

Library = Literal["", "librdkafka", "aiokafka", "kafka-python", "kafkajs", "sarama", "franz-go", "java"]
SettingName = Literal["idempotence", "acks", "retries", "earliest", "read_committed", "murmur2", "session.timeout.ms"]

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
        "": "enable.idempotence=true",
        "aiokafka": "enable_idempotence=True",
        "kafka-python": "enable_idempotence=True",
        "kafkajs": "idempotent: true",
        "sarama": "Producer.Idempotent = true",
        "franz-go": "kgo.RequiredAcks(kgo.AllISRAcks()) without kgo.DisableIdempotentWrite()",
    },
    "acks": {
        "": "acks=all",
        "aiokafka": 'acks="all"',
        "kafka-python": 'acks="all"',
        "kafkajs": "acks: -1",
        "sarama": "Producer.RequiredAcks = sarama.WaitForAll",
        "franz-go": "kgo.RequiredAcks(kgo.AllISRAcks())",
    },
    "retries": {
        "": "retries",
        "aiokafka": "request_timeout_ms",
        "kafkajs": "retry.retries",
        "sarama": "Producer.Retry.Max",
        "franz-go": "kgo.RecordRetries",
    },
    "earliest": {
        "": "auto.offset.reset=earliest",
        "aiokafka": 'auto_offset_reset="earliest"',
        "kafka-python": 'auto_offset_reset="earliest"',
        "kafkajs": "fromBeginning: true",
        "sarama": "Consumer.Offsets.Initial = sarama.OffsetOldest",
        "franz-go": "kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())",
    },
    "read_committed": {
        "": "isolation.level=read_committed",
        "aiokafka": 'isolation_level="read_committed"',
        "kafka-python": 'isolation_level="read_committed"',
        "kafkajs": "readUncommitted: false",
        "sarama": "Consumer.IsolationLevel = sarama.ReadCommitted",
        "franz-go": "kgo.FetchIsolationLevel(kgo.ReadCommitted())",
    },
    "murmur2": {
        "": "the murmur2 partitioner",
        "librdkafka": "partitioner=murmur2_random",
        "kafkajs": "createPartitioner: Partitioners.DefaultPartitioner",
    },
    "session.timeout.ms": {
        "": "session.timeout.ms",
        "aiokafka": "session_timeout_ms",
        "kafka-python": "session_timeout_ms",
        "kafkajs": "sessionTimeout",
        "sarama": "Consumer.Group.Session.Timeout",
        "franz-go": "kgo.SessionTimeout",
    },
}
"""Each setting as the libraries spell it. The empty name stands for Apache Kafka's spelling."""


def in_order(logs: Iterable[Log]) -> list[Event]:
    """Return the events of several brokers in the order in which their requests arrived."""
    events = (event for log in logs for event in from_json(log))
    return sorted(events, key=lambda event: (event.at_ms, event.sequence))


def library(event: Event) -> Library:
    """Return the name of a client's library, or an empty string if it is unknown."""
    name = event.software or event.client_id
    return next((found for found, pattern in _LIBRARIES.items() if re.match(pattern, name)), "")


def setting(event: Event, name: SettingName) -> str:
    """Return a setting as the client's library spells it."""
    return _SETTINGS[name].get(library(event), _SETTINGS[name][""])


def printable(text: str) -> str:
    """Escape the control characters in a name that a client chose."""
    return text if text.isprintable() else repr(text)[1:-1]


def client(event: Event) -> str:
    """Return a client's ID for use in a sentence."""
    return f"`{printable(event.client_id)}`" if event.client_id else "without a client ID"


def partition(event: PartitionEvent) -> str:
    """Return an event's partition in the form `orders-0`."""
    return f"{printable(event.topic)}-{event.partition}"


def offsets(start: int, end: int) -> str:
    """Describe the offsets from `start` up to `end` (exclusive)."""
    return f"offset {start}" if end - start <= 1 else f"offsets {start} to {end - 1}"
