"""What clients were told and what they saw, and whether all of it can be true at once.

Owns no client and no cluster: told of each acknowledgement, record, assignment and commit, it raises `Violation` at the
first that contradicts an earlier one.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

Partition = tuple[str, int]


class Violation(AssertionError):
    """Something that must never be."""


class Sent(NamedTuple):
    """The value of a record: who sent it, and as which of its own."""

    producer: str
    number: int

    def __bytes__(self) -> bytes:
        return f"{self.producer} {self.number}".encode()

    @staticmethod
    def read(value: bytes) -> Sent:
        producer, _, number = value.decode().partition(" ")
        return Sent(producer, int(number))


class History:
    """Of one universe."""

    def __init__(self, committed_value: Callable[[Partition, int], bytes | None]) -> None:
        """`committed_value` returns the value that is committed at an offset, or None."""
        self._committed_value = committed_value
        self._producer_ids: set[int] = set()
        self.records: dict[Partition, dict[int, bytes]] = {}
        """What is known to be in the log, by offset: acknowledged, or read."""
        self.acknowledged = 0
        self.deleted_below: dict[Partition, int] = {}
        """The highest offset that a client has sent in a DeleteRecords request."""
        self.refused: dict[bytes, str] = {}
        self.committed: dict[tuple[str, Partition], int] = {}
        """The highest position that a group was told to be committed."""
        self.copied: dict[tuple[Partition, int], int] = {}
        """Where readers of committed records saw the copy of a record."""
        self._done: dict[tuple[Partition, int], int] = {}
        """Records that a share group was told to be done with, and the number of that delivery."""
        self._places: dict[bytes, tuple[Partition, int]] = {}
        self._owners: dict[tuple[str, int, Partition], str] = {}

    # --- records ------------------------------------------------------------------------------------------------

    def is_at(self, place: Partition, offset: int, value: bytes, who: str) -> None:
        """Somebody was told that a record is there, or has read it."""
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
            raise Violation(f"{value!r} was refused ({self.refused[value]}), and {who} has it")

    def was_refused(self, value: bytes, why: str) -> None:
        """A producer was told that a record is not in the log, and never will be."""
        self.refused[value] = why
        if value in self._places:
            raise Violation(f"{value!r} is refused ({why}), and was seen")

    def was_allocated(self, producer_id: int, who: str) -> None:
        """Record a new producer ID from InitProducerId."""
        if producer_id in self._producer_ids:
            raise Violation(f"{who} was given producer ID {producer_id}, which was allocated before")
        self._producer_ids.add(producer_id)

    def is_copied(self, source: Partition, offset: int, at: int, who: str) -> None:
        """A reader of committed records has read the copy of a record."""
        first = self.copied.setdefault((source, offset), at)
        if first != at:
            raise Violation(f"{who} reads the copy of {_name(source)}@{offset} at {at}, and it was at {first}")

    # --- share groups -------------------------------------------------------------------------------------------

    def is_taken(self, place: Partition, offset: int, deliveries: int, who: str) -> None:
        """A member of the share group was given a record."""
        done = self._done.get((place, offset))
        if done is not None and deliveries > done:
            raise Violation(f"{who} is given {_name(place)}@{offset} again ({deliveries}), which is done with ({done})")

    def is_done(self, place: Partition, offset: int, deliveries: int) -> None:
        """A member was told that its acceptance counts."""
        self._done[place, offset] = deliveries

    # --- groups -------------------------------------------------------------------------------------------------

    def is_assigned(self, group: str, generation: int, place: Partition, member: str) -> None:
        """A member was given a partition."""
        if not any(name == group for name, _ in self.committed):
            return  # an empty group without offsets is deleted, and its generations then start again
        owner = self._owners.setdefault((group, generation, place), member)
        if owner != member:
            raise Violation(f"{_name(place)} belongs to {owner} and {member} in generation {generation} of {group}")

    def has_committed(self, group: str, place: Partition, offset: int) -> None:
        """A member was told that a position is committed."""
        self.committed[group, place] = max(offset, self.committed.get((group, place), 0))

    def check_committed(self, group: str, since: dict[Partition, int], found: dict[Partition, int]) -> None:
        """What a group's coordinator says, and what had been committed when it was asked."""
        for place, offset in since.items():
            if found.get(place, 0) < offset:
                raise Violation(f"{group} had committed {offset} of {_name(place)}, and now has {found.get(place)}")

    def committed_by(self, group: str) -> dict[Partition, int]:
        """The positions that a group was told to have."""
        return {place: offset for (name, place), offset in self.committed.items() if name == group}

    # --- the end ------------------------------------------------------------------------------------------------

    def check_log(self, place: Partition, log: dict[int, bytes]) -> None:
        """All records of a partition in the end: nothing is lost or doubled, and each producer's are in order."""
        for offset, value in self.records.get(place, {}).items():
            if log.get(offset) != value:
                raise Violation(f"{value!r} was at {_name(place)}@{offset}, and now there is {log.get(offset)!r}")
        last: dict[str, int] = {}
        for offset in sorted(log):
            self.is_at(place, offset, log[offset], "the log")
            sent = Sent.read(log[offset])
            if sent.number <= last.get(sent.producer, -1):
                raise Violation(f"{log[offset]!r} at {_name(place)}@{offset} comes behind {last[sent.producer]}")
            last[sent.producer] = sent.number


def _name(place: Partition) -> str:
    return f"{place[0]}-{place[1]}"
