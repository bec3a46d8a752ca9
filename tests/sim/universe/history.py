"""Checks that the observations of all clients are consistent with each other.

Clients report each acknowledgement, record, assignment and commit. The first report that contradicts an earlier one
raises `Violation`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

Partition = tuple[str, int]


class Violation(AssertionError):
    """A violated invariant."""


class Sent(NamedTuple):
    """A record value, made of the producer's name and a sequence number."""

    producer: str
    number: int

    def __bytes__(self) -> bytes:
        return f"{self.producer} {self.number}".encode()

    @staticmethod
    def read(value: bytes) -> Sent:
        producer, _, number = value.decode().partition(" ")
        return Sent(producer, int(number))


class History:
    """The client observations of one simulation."""

    def __init__(self, committed_value: Callable[[Partition, int], bytes | None]) -> None:
        """`committed_value` returns the value that is committed at an offset, or None."""
        self._committed_value = committed_value
        self._producer_ids: set[int] = set()
        self.records: dict[Partition, dict[int, bytes]] = {}
        """The acknowledged or consumed value at each offset of each partition."""
        self.acknowledged = 0
        self.deleted_below: dict[Partition, int] = {}
        """The highest offset that a client has sent in a DeleteRecords request."""
        self.refused: dict[bytes, str] = {}
        self.committed: dict[tuple[str, Partition], int] = {}
        """The highest acknowledged offset commit of each group and partition."""
        self.copied: dict[tuple[Partition, int], int] = {}
        """The offset at which read_committed consumers saw the copy of each input record."""
        self._done: dict[tuple[Partition, int], int] = {}
        """The delivery count of each share group record at the time its acceptance was confirmed."""
        self._places: dict[bytes, tuple[Partition, int]] = {}
        self._owners: dict[tuple[str, int, Partition], str] = {}

    # Records

    def is_at(self, topic_partition: Partition, offset: int, value: bytes, label: str) -> None:
        """Record that a value was acknowledged or consumed at an offset, and check it against the history."""
        if self._committed_value(topic_partition, offset) != value:
            raise Violation(f"{label} has {value!r} at {_name(topic_partition)}@{offset}, where it is not committed")
        known = self.records.setdefault(topic_partition, {}).setdefault(offset, value)
        if known != value:
            raise Violation(f"{label} has {value!r} at {_name(topic_partition)}@{offset}, where {known!r} was")
        first = self._places.setdefault(value, (topic_partition, offset))
        if first != (topic_partition, offset):
            raise Violation(
                f"{label} has {value!r} at {_name(topic_partition)}@{offset}, and it is at {_name(first[0])}@{first[1]}"
            )
        if value in self.refused:
            raise Violation(f"{value!r} was rejected ({self.refused[value]}), but {label} has it")

    def was_refused(self, value: bytes, why: str) -> None:
        """Record that a produce failed definitively, so that the value must never appear in the log."""
        self.refused[value] = why
        if value in self._places:
            raise Violation(f"{value!r} was rejected ({why}) after it had been seen in the log")

    def was_allocated(self, producer_id: int, label: str) -> None:
        """Record a new producer ID from InitProducerId."""
        if producer_id in self._producer_ids:
            raise Violation(f"{label} was given producer ID {producer_id}, which was allocated before")
        self._producer_ids.add(producer_id)

    def is_copied(self, source: Partition, offset: int, at: int, label: str) -> None:
        """Record that a read_committed consumer read the copy of a record, and check that there is only one copy."""
        first = self.copied.setdefault((source, offset), at)
        if first != at:
            raise Violation(f"{label} reads the copy of {_name(source)}@{offset} at {at}, and it was at {first}")

    # Share groups

    def is_taken(self, topic_partition: Partition, offset: int, deliveries: int, label: str) -> None:
        """Check that a delivered share group record was not already accepted."""
        done = self._done.get((topic_partition, offset))
        if done is not None and deliveries > done:
            raise Violation(
                f"{label} received {_name(topic_partition)}@{offset} in delivery {deliveries}, after it was "
                f"accepted in delivery {done}"
            )

    def is_done(self, topic_partition: Partition, offset: int, deliveries: int) -> None:
        """Record that the broker confirmed a record's acceptance."""
        self._done[topic_partition, offset] = deliveries

    # Groups

    def is_assigned(self, group: str, generation: int, topic_partition: Partition, member: str) -> None:
        """Record an assignment, and check that the partition has no other owner in the generation."""
        if not any(name == group for name, _ in self.committed):
            return  # An empty group without offsets is deleted, and its generations then restart.
        owner = self._owners.setdefault((group, generation, topic_partition), member)
        if owner != member:
            raise Violation(
                f"{_name(topic_partition)} belongs to {owner} and {member} in generation {generation} of {group}"
            )

    def has_committed(self, group: str, topic_partition: Partition, offset: int) -> None:
        """Record an acknowledged offset commit."""
        self.committed[group, topic_partition] = max(offset, self.committed.get((group, topic_partition), 0))

    def check_committed(self, group: str, since: dict[Partition, int], found: dict[Partition, int]) -> None:
        """Check that the fetched offsets `found` are not below the commits `since` that preceded the fetch."""
        for topic_partition, offset in since.items():
            if found.get(topic_partition, 0) < offset:
                raise Violation(
                    f"{group} had committed {offset} of {_name(topic_partition)}, and now has "
                    f"{found.get(topic_partition)}"
                )

    def committed_by(self, group: str) -> dict[Partition, int]:
        """Return the acknowledged committed offsets of a group."""
        return {topic_partition: offset for (name, topic_partition), offset in self.committed.items() if name == group}

    # Final checks

    def check_log(self, topic_partition: Partition, log: dict[int, bytes]) -> None:
        """Check a partition's final log for lost, duplicated and reordered records."""
        for offset, value in self.records.get(topic_partition, {}).items():
            if log.get(offset) != value:
                raise Violation(
                    f"{value!r} was at {_name(topic_partition)}@{offset}, and now there is {log.get(offset)!r}"
                )
        last: dict[str, int] = {}
        for offset in sorted(log):
            self.is_at(topic_partition, offset, log[offset], "the log")
            sent = Sent.read(log[offset])
            if sent.number <= last.get(sent.producer, -1):
                raise Violation(
                    f"{log[offset]!r} at {_name(topic_partition)}@{offset} is out of order after number "
                    f"{last[sent.producer]}"
                )
            last[sent.producer] = sent.number


def _name(topic_partition: Partition) -> str:
    return f"{topic_partition[0]}-{topic_partition[1]}"
