"""The status codes in StreamsGroupHeartbeat responses.

A status reports a problem with the topology, a delayed assignment or a request to shut down.
"""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.env.printable import join_first
from blumfeld.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatResponse

if TYPE_CHECKING:
    from collections.abc import Iterable

Status = StreamsGroupHeartbeatResponse.Status

NAMES_SHOWN = 3


class StatusCode(IntEnum):
    """A heartbeat status code, with Kafka's numeric values."""

    STALE_TOPOLOGY = 0
    MISSING_SOURCE_TOPICS = 1
    INCORRECTLY_PARTITIONED_TOPICS = 2
    MISSING_INTERNAL_TOPICS = 3
    SHUTDOWN_APPLICATION = 4
    ASSIGNMENT_DELAYED = 5
    MISSING_CLIENT_TAGS = 6


class Problem(NamedTuple):
    """The reason why a topology is not ready. Every heartbeat response repeats it until it is resolved."""

    code: StatusCode
    detail: str


def status(code: StatusCode, detail: str) -> Status:
    return Status(status_code=code, status_detail=detail)


def format_names(names: Iterable[str]) -> str:
    """Format the first few names in sorted order, followed by the number of omitted names."""
    return join_first(sorted(names), NAMES_SHOWN)
