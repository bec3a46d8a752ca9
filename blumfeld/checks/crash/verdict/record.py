"""The plain record of one run. An input is given as its index in the list of all inputs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import pairwise
from typing import Literal

from blumfeld.checks.crash.verdict.content import Content

Partition = tuple[str, int]
FaultKind = Literal["error", "stop", "second-instance"]


@dataclass(frozen=True, slots=True)
class Fed:
    """A record in an input topic. `index` is None for an odd record that replaces no input."""

    source: str
    partition: Partition
    offset: int
    content: Content
    index: int | None
    is_odd: bool = False


@dataclass(frozen=True, slots=True, order=True)
class Delivery:
    """A fetch that returned the offsets from `start` up to `end` (exclusive). The service may not have handled them."""

    partition: Partition
    start: int
    end: int


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The effects at one moment, with the inputs that were fed and committed by then."""

    effects: Sequence[Content]
    fed: frozenset[int]
    committed: frozenset[int] = frozenset()


@dataclass(frozen=True)
class RunRecord:
    """What went into a run, and what came out.

    Attributes:
        effects: The effects after the service has stopped.
        commits: For each partition, the offset from which the service would continue.
        groups: The number of groups that commit each topic, if it is not 1.
        faults: The kinds of fault that the service met. After an `error`, it may retry or write a dead letter.
        idle: In a clean run, the effects that existed before any input.
        snapshots: The effects after each step of a clean run, or at each stop of a run with faults.
        consumed: The topics that the service consumes besides its input, such as retry topics. In the first
            clean run, also the tables from which it deletes rows.
        backlog: Those of them in which records are not committed.
        excused: The inputs that an odd record may affect. A tombstone can delete the effects of its key.
        behaviour: How the run ended if the service did not finish, such as "exited 6 times".
        grace_s: The time after SIGTERM at which the service had to be killed, or None if it exited.
        ended_s: The Unix time at the end of the run.
    """

    inputs: Sequence[Fed]
    effects: Sequence[Content]
    deliveries: Sequence[Delivery] = ()
    commits: Mapping[Partition, int] = field(default_factory=dict)
    groups: Mapping[str, int] = field(default_factory=dict)
    faults: frozenset[FaultKind] = frozenset()
    idle: Sequence[Content] = ()
    snapshots: Sequence[Snapshot] = ()
    consumed: frozenset[str] = frozenset()
    backlog: frozenset[str] = frozenset()
    excused: frozenset[int] = frozenset()
    behaviour: str = "made no progress"
    grace_s: float | None = None
    ended_s: float = 0.0

    @cached_property
    def fed(self) -> dict[int, Fed]:
        """The record of each input that was fed."""
        return {record.index: record for record in self.inputs if record.index is not None}

    @cached_property
    def committed(self) -> frozenset[int]:
        """The inputs that the service will not read again."""
        return frozenset(index for index, fed in self.fed.items() if fed.offset < self.commits.get(fed.partition, 0))

    @cached_property
    def fetches(self) -> Counter[int]:
        """How often each input was fetched."""
        return Counter(
            index
            for index, fed in self.fed.items()
            for delivery in self.deliveries
            if delivery.partition == fed.partition and delivery.start <= fed.offset < delivery.end
        )

    @cached_property
    def redeliveries(self) -> Counter[int]:
        """How often each input may have been handled again. A redelivery in any other topic counts for all inputs."""
        counts = Counter({i: self.fetches[i] - self.groups.get(fed.partition[0], 1) for i, fed in self.fed.items()})
        topics = {fed.partition[0] for fed in self.inputs}
        others = sorted(delivery for delivery in self.deliveries if delivery.partition[0] not in topics)
        if any(one.partition == two.partition and two.start < one.end for one, two in pairwise(others)):
            counts.update(self.fed.keys())
        return +counts

    @property
    def has_errors(self) -> bool:
        """Whether the service was given an error or an odd record."""
        return "error" in self.faults

    @property
    def has_new_process(self) -> bool:
        """Whether the service was restarted, or got a second instance."""
        return not self.faults.isdisjoint(("stop", "second-instance"))

    def may_repeat(self, inputs: Sequence[int]) -> bool:
        """Return whether a redelivery or a retry may have applied one of these inputs again."""
        return self.has_errors or any(index in self.redeliveries for index in inputs)
