"""The state that all clients of one cluster share, including the copies that `Kafka.with_timeout` returns."""

from __future__ import annotations

from typing import NamedTuple


class MissedCommit(NamedTuple):
    """The offsets that a group had committed for a topic, by partition, when a test stopped waiting for more."""

    group: str
    topic: str
    committed: dict[int, int]


class Scope:
    """The conditions under which the current test's reads, waits and assertions run.

    Attributes:
        missed_commit: The last commit that an assertion or wait gave up on, for the failure report.
        topics_checked_for_schemas: The topics for which `note_unused_schema` has asked the registry.
        group_aliases: The offsets that `commit_offsets` has copied to each group with the ID `str(member)`.
    """

    def __init__(self) -> None:
        self.missed_commit: MissedCommit | None = None
        self.topics_checked_for_schemas: set[str] = set()
        self.group_aliases: dict[str, set[tuple[tuple[str, int], int]]] = {}
