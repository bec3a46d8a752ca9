"""Find the source of a dead letter in the headers that share groups, Spring Kafka and Kafka Connect add to it."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

SHARE_GROUP: Final = "share group"
SPRING: Final = "Spring Kafka"
CONNECT: Final = "Kafka Connect"

_WRITERS: Final = {
    "__dlq.errors.topic": SHARE_GROUP,
    "__connect.errors.topic": CONNECT,
    "kafka_dlt-original-topic": SPRING,
    "kafka_original-topic": SPRING,  # @RetryableTopic
}
"""The writer of each topic header. The names of its other two headers end in `partition` and `offset` instead."""
ADDED_HEADERS: Final = {
    SHARE_GROUP: ("__dlq.errors.",),
    CONNECT: ("__connect.errors.",),
    SPRING: (
        *("kafka_dlt-", "kafka_original-", "kafka_exception-", "kafka_key-exception-"),
        *("retry_topic-", "springDeserializerException"),
    ),
}
"""The prefixes of the headers that each writer adds to a record that failed."""
_SPRING_NUMBER: Final = re.compile("(?:kafka_(?:dlt-)?original|retry_topic)-(partition|offset|timestamp|attempts)")


class Source(NamedTuple):
    """The position of the record that a dead letter stands for, and the kind of software that wrote the letter."""

    topic: str
    partition: int
    offset: int
    writer: str


def readable_header(name: str, data: bytes) -> bytes:
    """Return a header's value, as decimal text if it is one of the binary numbers that Spring Kafka adds."""
    found = _SPRING_NUMBER.fullmatch(name)
    is_number = found is not None and len(data) == (4 if found[1] in ("partition", "attempts") else 8)
    return b"%d" % int.from_bytes(data, "big", signed=True) if is_number else data


def source_of(headers: Sequence[tuple[str, bytes | None]]) -> Source | None:
    """Return the source that a record's headers name, or None if they name no valid source.

    A record that failed several times can have several sets of headers. The last set describes the latest failure.
    """
    name = next((name for name, _ in reversed(headers) if name in _WRITERS), None)
    if name is None:
        return None
    values, writer, prefix = dict(headers), _WRITERS[name], name.removesuffix("topic")
    topic, partition, offset = (values.get(prefix + part) or b"" for part in ("topic", "partition", "offset"))
    if writer == SPRING:  # a Java int and long; the other writers use decimal text
        if (len(partition), len(offset)) != (4, 8):
            return None
        partition, offset = (b"%d" % int.from_bytes(data, "big", signed=True) for data in (partition, offset))
    if not re.fullmatch(rb"[A-Za-z0-9._-]{1,249} [0-9]{1,10} [0-9]{1,19}", b" ".join((topic, partition, offset))):
        return None
    return Source(topic.decode(), int(partition), int(offset), writer)
