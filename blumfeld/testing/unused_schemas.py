"""Note if a client without a registry produces JSON to a topic that has a schema in its cluster's registry."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from blumfeld.registry import SCHEMAS_TOPIC
from blumfeld.testing.helpers.arguments import Message
from blumfeld.testing.helpers.notices import note

if TYPE_CHECKING:
    from blumfeld.testing.connection import Connection

_TIMEOUT_S: Final = 1.0


def note_unused_schema(connection: Connection, topic: str, messages: Sequence[object]) -> None:
    """Check the records that a test is about to produce. The registry is asked once for each topic and test."""
    cluster, checked = connection.cluster, connection.scope.topics_checked_for_schemas
    if cluster is None or cluster.registry is None or topic in checked or not cluster.is_serving:
        return
    values = (each.value for each in messages if isinstance(each, Message))
    if all(isinstance(value, bytes | bytearray | memoryview | None) for value in values):
        return
    checked.add(topic)
    with suppress(Exception):  # a note must not change the test's result
        if connection.run(connection.is_unknown(SCHEMAS_TOPIC)):  # a request would make the registry create it
            return
        if f"{topic}-value" in cluster.registry._client.with_timeout(_TIMEOUT_S).subjects():
            note(
                f"it produced plain JSON or text to {topic}, which has a schema in the registry, so the service may "
                "have skipped its input. Request the fixture kafka_registry, or pass bytes if that is intended.",
                "unused schema",
            )
