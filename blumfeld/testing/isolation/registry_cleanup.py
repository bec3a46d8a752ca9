"""Undo a test's changes to the schema registry of a shared cluster.

The registry's whole state is in its topic, so replacing the topic also undoes deletions and changes to compatibility
levels and modes. The registry process keeps running and never reuses a schema ID. It also still resolves the IDs of
the removed schemas, so an ID that a client has cached keeps referring to the same schema.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from blumfeld.client.errors import RequestFailed
from blumfeld.client.producing import Message
from blumfeld.protocol.errors import ErrorCode
from blumfeld.registry import SCHEMAS_TOPIC
from blumfeld.testing.helpers.subject_history import history_of
from blumfeld.testing.kafka import Kafka, connection_of, produce_unchanged

if TYPE_CHECKING:
    from blumfeld.client.consumer.consumer import Consumed


def save(kafka: Kafka) -> list[Consumed] | None:
    """Return the records of the registry's topic, or None if the topic does not exist."""
    connection = connection_of(kafka)
    records = (
        None
        if connection.run(connection.is_unknown(SCHEMAS_TOPIC))
        else kafka.consume(SCHEMAS_TOPIC, read_committed=True)
    )
    if connection.cluster and connection.cluster.registry:
        history_of(connection.cluster.registry.url).on_listed(_subjects(records or ()))
    return records


def _subjects(records: Sequence[Consumed]) -> set[str]:
    """Return the subjects whose last record is a schema rather than a deletion."""
    from blumfeld.registry.records import DELETE_SUBJECT, SCHEMA, Key

    subjects = set()
    for record in records:
        with suppress(Exception):  # a test can write anything to the topic
            key = Key.decode(record.key or b"")
            if key.keytype == SCHEMA and record.value is not None:
                subjects.add(key.subject)
            elif key.keytype in (SCHEMA, DELETE_SUBJECT):
                subjects.discard(key.subject)
    return subjects


def restore(kafka: Kafka, saved: Sequence[Consumed] | None) -> None:
    """Restore the schema registry's topic to the records that `save` returned.

    If `saved` is None, the topic is deleted.
    """
    current, connection = save(kafka), connection_of(kafka)
    if current == saved:
        return
    if current is not None:
        connection.run(connection.client.delete_topic(SCHEMAS_TOPIC))
    if saved is None:
        return
    from blumfeld.registry.store import REPLICATION_FACTOR, topic_configs

    replicas = min(REPLICATION_FACTOR, len(kafka.cluster.brokers))
    try:
        connection.run(connection.client.create_topic(SCHEMAS_TOPIC, 1, replicas, topic_configs(replicas)))
    except RequestFailed as error:
        if error.code != ErrorCode.TOPIC_ALREADY_EXISTS:  # a request to the registry also creates the topic
            raise
    if saved:
        messages = [Message(record.value, record.key) for record in saved]
        produce_unchanged(kafka, SCHEMAS_TOPIC, messages)
