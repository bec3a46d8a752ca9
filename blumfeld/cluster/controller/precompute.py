"""Runs expensive controller requests in a worker thread, so that they do not block the event loop.

Creating a topic with thousands of partitions is an example. The request handler and the computation of its metadata
delta are pure functions of an immutable metadata image, so they can run in any thread. The controller appends the
result only if its image has not changed in the meantime.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from blumfeld.cluster.metadata.delta import MetadataDelta
from blumfeld.cluster.metadata.versions import encode_record
from blumfeld.protocol.messages.metadata_log import decode_metadata_record

if TYPE_CHECKING:
    from collections.abc import Callable

    from blumfeld.cluster.controller.decision import ControllerState, Decision
    from blumfeld.protocol.schema import Request

EXPENSIVE_PARTITION_COUNT: Final = 250
"""The partition count above which a request is considered slow (about 5 ms)."""


class PrecomputedDecision(NamedTuple):
    """The result of a request handler, together with its encoded records and the metadata delta that they produce."""

    decision: Decision[Any]
    encoded: list[bytes]
    delta: MetadataDelta


def is_expensive(request: Any) -> bool:
    """Return whether a CreateTopics or CreatePartitions request asks for many partitions of a single topic.

    The number of topics is not checked, because brokers split requests for many topics.
    """
    return any(
        len(topic.assignments or ()) > EXPENSIVE_PARTITION_COUNT
        or getattr(topic, "num_partitions", getattr(topic, "count", 0)) > EXPENSIVE_PARTITION_COUNT
        for topic in request.topics
    )


def precompute_decision(
    decide: Callable[[ControllerState, Any], Decision[Any]], state: ControllerState, request: Request
) -> PrecomputedDecision:
    """Run a request handler, encode its metadata records, and build the metadata delta that they produce."""
    decision = decide(state, request)
    version = state.image.features.metadata_version
    encoded = [encode_record(record, version) for record in decision.records]
    return PrecomputedDecision(
        decision, encoded, MetadataDelta(state.image).replay_all(map(decode_metadata_record, encoded))
    )
