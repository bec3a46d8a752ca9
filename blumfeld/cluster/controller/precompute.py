"""Long decisions, worked out ahead in a thread: the loop of the controller is not held by a topic of 4,000 partitions.

Owns what is long, and what is worked out. Deciders and deltas are pure functions of an image that never changes, so it
does not matter where they run. Nothing of it counts before the controller has appended it, and that only if it still
knows the same image.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from blumfeld.cluster.metadata.delta import MetadataDelta
from blumfeld.cluster.metadata.versions import encode_record
from blumfeld.protocol.messages.metadata_log import decode_metadata_record

if TYPE_CHECKING:
    from collections.abc import Callable

    from blumfeld.cluster.controller.decision import Decision, Turn
    from blumfeld.protocol.schema import Request

LONG: Final = 250
"""So many partitions of one topic take 5 ms."""


class Ahead(NamedTuple):
    """A decision with all that follows from it but the append."""

    decision: Decision[Any]
    encoded: list[bytes]
    delta: MetadataDelta


def is_long(request: Any) -> bool:
    """Whether a CreateTopics or CreatePartitions wants very many partitions of one topic.

    (Brokers ask for many topics in parts.)"""
    return any(
        len(topic.assignments or ()) > LONG or getattr(topic, "num_partitions", getattr(topic, "count", 0)) > LONG
        for topic in request.topics
    )


def work_out(decide: Callable[[Turn, Any], Decision[Any]], turn: Turn, request: Request) -> Ahead:
    """Decide, encode the records, and replay them as they will be read."""
    decision = decide(turn, request)
    version = turn.image.features.metadata_version
    encoded = [encode_record(record, version) for record in decision.records]
    return Ahead(decision, encoded, MetadataDelta(turn.image).replay_all(map(decode_metadata_record, encoded)))
