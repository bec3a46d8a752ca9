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

    def is_at(self, place: Partition, offset: int, value: bytes, who: str) -> None:
        """Record that a value was acknowledged or consumed at an offset, and check it against the history."""
        if self._committed_value(place, offset) != value:
            raise Violation(f"{who} has {value!r} at {_name(place)}@{offset}, where it is not committed")
        known = self.records.setdefault(place, {}).setdefault(offset, value)
        if known != value:
            raise Violation(f"{who} has {value!r} at {_name(place)}@{offset}, where {known!r} was")
        first = self._places.setdefault(value, (place, offset))
        if first != (place, offset):
            raise Violation(
                f"{who} has {value!r} at {_name(place)}@{offset}, and it is at {_name(first[0])}@{first[1]}"
            )
        if value in self.refused:
            raise Violation(f"{value!r} was rejected ({self.refused[value]}), but {who} has it")

    def was_refused(self, value: bytes, why: str) -> None:
        """Record that a produce failed definitively, so that the value must never appear in the log."""
        self.refused[value] = why
        if value in self._places:
            raise Violation(f"{value!r} was rejected ({why}) after it had been seen in the log")

    def was_allocated(self, producer_id: int, who: str) -> None:
        """Record a new producer ID from InitProducerId."""
        if producer_id in self._producer_ids:
            raise Violation(f"{who} was given producer ID {producer_id}, which was allocated before")
        self._producer_ids.add(producer_id)

    def is_copied(self, source: Partition, offset: int, at: int, who: str) -> None:
        """Record that a read_committed consumer read the copy of a record, and check that there is only one copy."""
        first = self.copied.setdefault((source, offset), at)
        if first != at:
            raise Violation(f"{who} reads the copy of {_name(source)}@{offset} at {at}, and it was at {first}")

    # Share groups

    def is_taken(self, place: Partition, offset: int, deliveries: int, who: str) -> None:
        """Check that a delivered share group record was not already accepted."""
        done = self._done.get((place, offset))
        if done is not None and deliveries > done:
            raise Violation(
                f"{who} received {_name(place)}@{offset} in delivery {deliveries}, after it was accepted in "
                f"delivery {done}"
            )

    def is_done(self, place: Partition, offset: int, deliveries: int) -> None:
        """Record that the broker confirmed a record's acceptance."""
        self._done[place, offset] = deliveries

    # Groups

    def is_assigned(self, group: str, generation: int, place: Partition, member: str) -> None:
        """Record an assignment, and check that the partition has no other owner in the generation."""
        if not any(name == group for name, _ in self.committed):
            return  # An empty group without offsets is deleted, and its generations then restart.
        owner = self._owners.setdefault((group, generation, place), member)
        if owner != member:
            raise Violation(f"{_name(place)} belongs to {owner} and {member} in generation {generation} of {group}")

    def has_committed(self, group: str, place: Partition, offset: int) -> None:
        """Record an acknowledged offset commit."""
        self.committed[group, place] = max(offset, self.committed.get((group, place), 0))

    def check_committed(self, group: str, since: dict[Partition, int], found: dict[Partition, int]) -> None:
        """Check that the fetched offsets `found` are not below the commits `since` that preceded the fetch."""
        for place, offset in since.items():
            if found.get(place, 0) < offset:
                raise Violation(f"{group} had committed {offset} of {_name(place)}, and now has {found.get(place)}")

    def committed_by(self, group: str) -> dict[Partition, int]:
        """Return the acknowledged committed offsets of a group."""
        return {place: offset for (name, place), offset in self.committed.items() if name == group}

    # Final checks

    def check_log(self, place: Partition, log: dict[int, bytes]) -> None:
        """Check a partition's final log for lost, duplicated and reordered records."""
        for offset, value in self.records.get(place, {}).items():
            if log.get(offset) != value:
                raise Violation(f"{value!r} was at {_name(place)}@{offset}, and now there is {log.get(offset)!r}")
        last: dict[str, int] = {}
        for offset in sorted(log):
            self.is_at(place, offset, log[offset], "the log")
            sent = Sent.read(log[offset])
            if sent.number <= last.get(sent.producer, -1):
                raise Violation(
                    f"{log[offset]!r} at {_name(place)}@{offset} is out of order after number {last[sent.producer]}"
                )
            last[sent.producer] = sent.number


def _name(place: Partition) -> str:
    return f"{place[0]}-{place[1]}"
