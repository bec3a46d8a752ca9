"""Collect the gaps of a report, and describe each in a sentence. This module does no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from blumfeld.client.admin.topology import TopicPartition
from blumfeld.protocol.primitives import NO_LEADER

NO_LEADER_CAUSE: Final = "there is no leader"
MAX_NAMED: Final = 20
"""The maximum number of partitions that one line names."""


class GapList:
    """The parts of a report that could not be read, with their causes.

    Attributes:
        has_failed: Whether a lookup was denied or has run out of retries. A gap that was only noted does not count.
    """

    def __init__(self) -> None:
        self._gaps: dict[tuple[str, str], set[TopicPartition]] = {}
        """The affected partitions, if any, by subject and cause."""
        self.has_failed = False

    def note(self, subject: str, cause: str, partitions: Iterable[TopicPartition] = ()) -> None:
        """Add a gap. With `partitions`, it is the `subject` of each of them."""
        self._gaps.setdefault((subject, cause), set()).update(partitions)

    def note_denied(self, subject: str, right: str, partitions: Iterable[TopicPartition] = ()) -> None:
        """Add a gap for a lookup that has failed because the user lacks a right, such as "Read on the topic"."""
        self.has_failed = True
        self.note(subject, f"not authorized. The user needs {right}", partitions)

    def note_unanswered(self, subject: str, leaders: Mapping[tuple[str, int], int]) -> None:
        """Add a gap for each partition in `leaders`, for which a lookup elsewhere has returned nothing."""
        for key, leader in leaders.items():
            cause = NO_LEADER_CAUSE if leader == NO_LEADER else f"broker {leader} did not answer"
            self.note(subject, cause, [TopicPartition(*key)])

    def lines(self) -> list[str]:
        """Return a sentence for each gap."""
        lines = []
        for (subject, cause), partitions in self._gaps.items():
            names = first_names(sorted(partitions))
            lines.append(f"Cannot read {subject}{names and f' of {names}'}: {cause.rstrip('.')}.")
        return lines


def first_names(names: Sequence[object]) -> str:
    """Join the first `MAX_NAMED` names, and count the others."""
    more = f" and {len(names) - MAX_NAMED:,} more" if len(names) > MAX_NAMED else ""
    return ", ".join(map(str, names[:MAX_NAMED])) + more
