"""Records the sends, acknowledgements, consumed records and faults of a robustness run."""

from __future__ import annotations

import math
import threading
import time
from collections import Counter
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple

RecordPosition = tuple[str, int, int]
"""Topic, partition, offset."""


class Ack(NamedTuple):
    """An acknowledged record."""

    place: RecordPosition
    value: bytes
    time: float


class Fault(NamedTuple):
    """An injected fault. `until` is the time at which it was healed."""

    kind: str
    what: str
    since: float
    until: float


@dataclass
class ProducerHistory:
    """The history of one producer. Values are `name:partition:number`, numbered consecutively in each partition."""

    name: str
    topic: str
    exact: bool
    """True for an idempotent acks=all producer, False for acks=1."""
    sent: Counter[int] = field(default_factory=Counter)
    """The number of records sent to each partition."""
    acks: list[Ack] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)


@dataclass
class GroupHistory:
    """The records that one group consumed."""

    name: str
    seen: dict[RecordPosition, bytes] = field(default_factory=dict)
    duplicates: int = 0
    """The number of duplicate deliveries."""
    contradictions: list[str] = field(default_factory=list)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def saw(self, topic: str, partition: int, offset: int, value: bytes) -> None:
        """Record that a member consumed this record."""
        place = (topic, partition, offset)
        with self.lock:
            before = self.seen.setdefault(place, value)
            if before is value:
                return
            self.duplicates += 1
            if before != value:
                self.contradictions.append(f"{self.name} saw {before!r} and then {value!r} at {place}")


class CommittedReadHistory(GroupHistory):
    """The records that one read_committed group consumed, with the time of each first delivery."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.times: dict[RecordPosition, float] = {}

    def saw(self, topic: str, partition: int, offset: int, value: bytes) -> None:
        self.times.setdefault((topic, partition, offset), time.monotonic())
        super().saw(topic, partition, offset, value)


@dataclass
class Transaction:
    """A transaction from its client's point of view."""

    taken: tuple[tuple[int, int], ...]
    """The partition and offset of each input record."""
    committing: float = math.inf
    """The time at which the client first requested the commit."""
    committed: bool | None = None
    """The result that the client received, or None if it received none and resumed from the committed offsets."""
    left: bool = False
    """Whether the client abandoned the transaction, so that only its timeout can end it."""


@dataclass
class ProcessorHistory:
    """The history of one processor, which turns each record of `source` into one record of `target`."""

    name: str
    source: str
    target: str
    transactions: list[Transaction] = field(default_factory=list)
    setbacks: list[str] = field(default_factory=list)
    """The errors after which the processor restarted. They are informational, not violations."""
    failures: list[str] = field(default_factory=list)
    offsets: dict[int, int] = field(default_factory=dict)
    """The group's final committed offset for each input partition."""


class History:
    """The history of all clients and faults in one run."""

    def __init__(self) -> None:
        self.started = time.monotonic()
        self.ended = self.started
        self.producers: list[ProducerHistory] = []
        self.groups: list[GroupHistory] = []
        self.transformers: list[ProcessorHistory] = []
        self.readers: list[CommittedReadHistory] = []
        self.faults: list[Fault] = []
        self.broken: list[str] = []
        """Violations detected during the run, such as an unexpected broker exit."""

    def seconds_with_acks(self) -> float:
        """Return the fraction of the run's seconds that had at least one acks=all acknowledgement."""
        times = (ack.time for producing in self.producers if producing.exact for ack in producing.acks)
        seconds = {int(time - self.started) for time in times if self.started <= time < self.ended}
        return len(seconds) / max(int(self.ended - self.started), 1)

    def longest_outage(self) -> tuple[float, float]:
        """Return the length and start time of the longest gap between acks=all acknowledgements after set-up."""
        acks = (ack for producing in self.producers if producing.exact for ack in producing.acks)
        times = sorted(ack.time for ack in acks if ack.time >= self.started)
        return max(((b - a, a) for a, b in pairwise(times)), default=(0.0, self.started))

    def down_ms(self, since_ms: float, until_ms: float) -> float:
        """Return how much of an interval (Unix ms) falls into gaps of over a second between acks=all acks."""
        offset = time.time() - time.monotonic()
        times = sorted(ack.time + offset for producing in self.producers if producing.exact for ack in producing.acks)
        pauses = ((1000 * a, 1000 * b) for a, b in pairwise(times) if b - a > 1)
        return sum(max(min(b, until_ms) - max(a, since_ms), 0) for a, b in pauses)

    def acknowledged(self) -> int:
        return sum(len(p.acks) for p in self.producers)

    def transactions(self, *, committed: bool) -> int:
        """Return the number of transactions that clients saw committed, or aborted."""
        return sum(t.committed is committed for transformer in self.transformers for t in transformer.transactions)

    def kinds(self) -> Counter[str]:
        return Counter(fault.kind for fault in self.faults)
