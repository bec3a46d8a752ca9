"""Decide which client requests chaos mode affects, and how. This module does no I/O.

A stream is the sequence of requests of one API for one resource: a topic, a group or a transactional ID. The first
requests of a stream get the highest fault probability, because a typical test sends only a few requests.

Invariants:
- A seeded fault depends only on the seed, the order in which the API's streams began, and the request's position in its
  stream. It does not depend on time or on resource names, which tests often generate randomly.
- Over any three consecutive seeds, a stream's first request gets one disruptive fault, one rejection and no fault. In
  the last case, the second request gets the disruptive fault. This holds in whatever order the streams begin.
- The retry of a request that got a fault is neither affected nor counted. A request therefore keeps its occurrence
  number when a replay omits earlier faults.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable
from dataclasses import dataclass, field
from hashlib import sha256
from typing import Final, NamedTuple, TypeVar

from blumfeld.control.evidence.chaos_plan import ChaosPlan, FaultGroup, Kind, Selector
from blumfeld.env.entropy import SeededEntropy

MAX_STREAMS: Final = 1_000
"""The maximum number of streams that the schedule keeps. The least recently used stream is evicted first."""
MAX_REMEMBERED: Final = 200
"""The maximum number of connections, and of request contents, that a stream keeps to recognize retries."""
MIN_PROBABILITY: Final = 0.005
_DISRUPTION, _REJECTION, _NO_FAULT = _PHASES = range(3)

_Key = TypeVar("_Key")
_Value = TypeVar("_Value")


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """A request that chaos mode may affect, with the faults that Apache Kafka could cause for it."""

    api: str
    resource: str
    client_id: str
    connection: Hashable
    partition: int | None = None
    disruptions: tuple[Kind, ...] = ()
    """The faults after which work is done again: the request was applied, or its sender lost its partitions."""
    rejections: tuple[Kind, ...] = ()
    """The faults that reject the request with a retriable error."""
    group: FaultGroup = FaultGroup.RETRIES
    """The group of the faults other than a rebalance."""
    contents: tuple[Hashable, ...] = ()
    """Values that identify the request's batches or offsets, and that are the same in a retry."""
    is_doubtful: bool = False
    """Whether a fault may prove nothing, in which case the next request is also treated as the stream's first."""

    def group_of(self, kind: Kind) -> FaultGroup:
        """Return the group to which a kind of fault belongs if it affects this request."""
        return FaultGroup.REBALANCES if kind is Kind.REBALANCE else self.group


class Choice(NamedTuple):
    """A fault to inject, and the position of its request."""

    kind: Kind
    resource_number: int
    occurrence: int
    selector: Selector | None
    """The selector that chose the fault, in a replay."""


@dataclass(slots=True)
class _Stream:
    number: int
    entropy: SeededEntropy
    occurrences: int = 0
    positions: Counter[Hashable] = field(default_factory=Counter)
    """The number of requests by type of sender, so that a test's setup does not use up its service's first fault."""
    has_doubted: bool = False
    is_retrying: dict[Hashable, bool] = field(default_factory=dict)
    """Whether the previous request got a fault, for each connection."""
    disconnected: dict[Hashable, str] = field(default_factory=dict)
    """The client ID of each connection that a fault closed, until that client reconnects."""
    failed_contents: dict[Hashable, None] = field(default_factory=dict)

    def take_retry(self, target: Target) -> bool:
        """Return whether a request may be a retry. Client IDs alone cannot decide this, since clients share them."""
        is_retry = self.is_retrying.get(target.connection)
        if is_retry is None:
            closed = next((key for key, client in self.disconnected.items() if client == target.client_id), None)
            is_retry = self.disconnected.pop(closed, None) is not None
        remember(self.is_retrying, target.connection, False, MAX_REMEMBERED)
        return is_retry or any(content in self.failed_contents for content in target.contents)

    def expect_retry(self, target: Target, kind: Kind) -> None:
        self.is_retrying[target.connection] = True
        if kind is Kind.LOST_RESPONSE:
            remember(self.disconnected, target.connection, target.client_id, MAX_REMEMBERED)
        for content in target.contents:
            remember(self.failed_contents, content, None, MAX_REMEMBERED)


class ChaosSchedule:
    """The sequence of faults that chaos mode injects on one broker."""

    def __init__(self, plan: ChaosPlan) -> None:
        self._plan = plan
        self._streams: dict[tuple[str, str], _Stream] = {}
        self._stream_counts: Counter[str] = Counter()
        self._replay: dict[tuple[str, int], list[Selector]] = {}
        for selector in plan.replay or ():
            self._replay.setdefault((selector.api, selector.occurrence), []).append(selector)

    def choose(self, target: Target) -> Choice | None:
        """Count a request, and return the fault to inject into it, if any."""
        stream = self._stream(target)
        if stream.take_retry(target):
            return None
        stream.occurrences += 1
        if self._plan.replay is None:
            selector, kind = None, self._seeded_kind(stream, target)
        else:
            selector = self._replayed(stream, target)
            kind = None if selector is None else selector.kind
        if kind is None:
            return None
        stream.expect_retry(target, kind)
        return Choice(kind, stream.number, stream.occurrences, selector)

    def _replayed(self, stream: _Stream, target: Target) -> Selector | None:
        for selector in self._replay.get((target.api, stream.occurrences), ()):
            is_possible = selector.kind in (*target.disruptions, *target.rejections)
            if is_possible and selector.matches_resource(target.resource, stream.number):
                return selector
        return None

    def _seeded_kind(self, stream: _Stream, target: Target) -> Kind | None:
        sender = target.group, target.disruptions
        position = stream.positions[sender] + 1
        if position == 1 and target.is_doubtful and not stream.has_doubted:
            stream.has_doubted = True
        else:
            stream.positions[sender] = position
        turn, phase = divmod(self._plan.seed, len(_PHASES))
        if position == 2 and phase == _NO_FAULT:
            phase = _DISRUPTION
        elif position > 1:
            is_hit = stream.entropy.random() < max(1 / position, MIN_PROBABILITY)
            phase = stream.entropy.choice(_PHASES) if is_hit else _NO_FAULT
        if phase == _NO_FAULT:
            return None
        if phase == _DISRUPTION:
            wanted, others = target.disruptions, target.rejections
        else:
            wanted, others = target.rejections, target.disruptions
        kinds = self._selected(target, wanted) or (self._selected(target, others) if wanted else [])
        return kinds[(turn + stream.number + position) % len(kinds)] if kinds else None

    def _selected(self, target: Target, kinds: tuple[Kind, ...]) -> list[Kind]:
        return [kind for kind in kinds if self._plan.selects(kind, target.group_of(kind))]

    def _stream(self, target: Target) -> _Stream:
        key = target.api, target.resource
        stream = self._streams.get(key)
        if stream is None:
            self._stream_counts[target.api] += 1
            number = self._stream_counts[target.api]
            digest = sha256(f"{self._plan.seed} {target.api} {number}".encode()).digest()
            stream = _Stream(number, SeededEntropy(int.from_bytes(digest, "big")))
        remember(self._streams, key, stream, MAX_STREAMS)
        return stream


def remember(entries: dict[_Key, _Value], key: _Key, value: _Value, limit: int) -> None:
    """Store a value as the newest entry, and evict the oldest entry if there are more than `limit`."""
    entries.pop(key, None)
    entries[key] = value
    if len(entries) > limit:
        del entries[next(iter(entries))]
