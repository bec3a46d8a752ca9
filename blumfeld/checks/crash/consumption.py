"""Follow how far a service has fetched and committed each topic that it consumes. This module does no I/O."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from typing import Final

from blumfeld.checks.crash.verdict.record import Delivery, Partition
from blumfeld.control.evidence.events import Commit, Committed, Event, Position, Read

MAX_DELIVERIES: Final = 50_000


class Consumption:
    """The fetches and commits of one run.

    Args:
        usual_groups: For each topic, the groups that committed it in every clean run.
        has_random_groups: Whether other groups are taken to last only as long as their process.
    """

    def __init__(self, usual_groups: Mapping[str, frozenset[str]], *, has_random_groups: bool) -> None:
        self._usual_groups, self._has_random_groups = usual_groups, has_random_groups
        self.deliveries: list[Delivery] = []
        self.groups: dict[str, set[str]] = defaultdict(set)
        """The groups that have tried to commit each topic."""
        self.starts: dict[Partition, int] = {}
        """The lowest offset that was fetched from each partition since the service was last started."""
        self._fetched_ends: dict[Partition, int] = {}
        self._offsets: dict[tuple[str, Partition], int] = {}
        self._looked_up: set[str] = set()
        self._fetched: set[str] = set()

    @property
    def topics(self) -> set[str]:
        """The topics that the service consumes from a group's offsets."""
        return (self._looked_up & self._fetched) | self._usual_groups.keys() | self.groups.keys()

    def observe(self, event: Event) -> None:
        """Take note of a request of the service."""
        match event:
            case Position(topic=topic, partition=number):
                self.starts[topic, number] = min(event.offset, self.starts.get((topic, number), event.offset))
                self._fetched.add(topic)
            case Read(topic=topic, partition=number, error="") if len(self.deliveries) < MAX_DELIVERIES:
                self.deliveries.append(Delivery((topic, number), event.offset, event.end))
                self._fetched_ends[topic, number] = event.end
                if (topic, number) in self.starts:  # a consumer may seek back after its first fetch
                    self.starts[topic, number] = min(event.offset, self.starts[topic, number])
            case Commit():
                self.groups[event.topic].add(event.group)
            case Committed():
                self._looked_up.add(event.topic)

    def restart(self) -> None:
        """Discard what ended with the service's processes."""
        self.starts.clear()
        self._fetched_ends.clear()
        if self._has_random_groups:
            for topic, groups in self.groups.items():
                groups &= self._usual_groups.get(topic, frozenset())

    def update(self, group: str, offsets: Mapping[Partition, int]) -> list[Partition]:
        """Store a group's committed offsets, and return the partitions in which they have advanced."""
        advanced = [p for p, offset in offsets.items() if offset > self._offsets.get((group, p), 0)]
        self._offsets.update({(group, partition): offsets[partition] for partition in advanced})
        return advanced

    def position(self, partition: Partition) -> int:
        """Return the offset up to which all groups have committed a partition, or from which the service began."""
        usual = self._usual_groups.get(partition[0], frozenset())
        others = [self._offsets.get((group, partition), 0) for group in self.groups.get(partition[0], set()) - usual]
        if self._has_random_groups:  # each instance then reads everything, and one of them is enough
            others = sorted(others)[-1:]
        committed = min([*others, *(self._offsets.get((group, partition), 0) for group in usual)], default=0)
        return committed if len(usual) > 1 else max(committed, self.starts.get(partition, 0))

    def has_fetched(self, partition: Partition, end: int) -> bool:
        """Return whether the running service has received a partition's records up to `end`."""
        return max(self.position(partition), self._fetched_ends.get(partition, 0)) >= end
