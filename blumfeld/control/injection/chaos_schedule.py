"""Decide which client requests chaos mode affects, and how. This module does no I/O.

A stream is the sequence of requests of one API for one resource: a topic, a group or a transactional ID. The first
requests of a stream get the highest fault probability, because a typical test sends only a few requests.

Invariants:
- The scheduled effect depends only on the seed, the order in which the API's streams began, and the request's position
  in its stream, not counting the exempt retries described below. It does not depend on time or on resource names, which
  tests often generate randomly.
- `EFFECTS` lists five outcomes for each API. Over five runs with consecutive seeds, a stream's first request receives
  each of those outcomes.
- If a client's request receives a fault, that client's next request in the stream is never affected, so that a single
  retry succeeds.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from hashlib import sha256
from typing import Final

from blumfeld.env.entropy import SeededEntropy
from blumfeld.protocol.keys import ApiKey

MAX_STREAMS: Final = 1_000
"""The maximum number of request counters that the chaos schedule keeps.

There is one counter per API and resource, where a resource is a topic, group or transactional ID. The least recently
used counter is evicted first.
"""
MAX_CLIENTS_PER_STREAM: Final = 100
MIN_PROBABILITY: Final = 0.005


class Effect(Enum):
    """A failure that a correct Kafka application survives."""

    LOST_RESPONSE = "lost response"
    TIMEOUT_AFTER_WRITE = "timeout after write"
    NOT_ENOUGH_REPLICAS = "not enough replicas"
    LEADER_MOVE = "leader move"
    COORDINATOR_LOADING = "coordinator loading"
    REBALANCE = "rebalance"


_COMMIT_EFFECTS: Final = (Effect.REBALANCE, None, Effect.REBALANCE, Effect.COORDINATOR_LOADING, None)
EFFECTS: Final[Mapping[ApiKey, tuple[Effect | None, ...]]] = {
    ApiKey.PRODUCE: (
        Effect.LOST_RESPONSE,
        Effect.LEADER_MOVE,
        Effect.TIMEOUT_AFTER_WRITE,
        None,
        Effect.NOT_ENOUGH_REPLICAS,
    ),
    ApiKey.FETCH: (None, None, None, None, Effect.LEADER_MOVE),
    ApiKey.OFFSET_COMMIT: _COMMIT_EFFECTS,
    ApiKey.TXN_OFFSET_COMMIT: _COMMIT_EFFECTS,
    ApiKey.END_TXN: (None, Effect.COORDINATOR_LOADING, None, None, None),
}
"""The five equally likely outcomes of each API's requests in chaos mode. Each is a fault, or None for no fault."""


@dataclass(slots=True)
class _Stream:
    entropy: SeededEntropy
    first_effect: int
    requests: int = 0
    retrying: set[str] = field(default_factory=set)
    """The IDs of the clients whose previous request received an injected fault."""


class ChaosSchedule:
    """The sequence of faults that chaos mode injects on one broker, as determined by a random seed."""

    def __init__(self, seed: int) -> None:
        self._seed = seed
        self._streams: dict[tuple[ApiKey, str], _Stream] = {}
        self._stream_counts: Counter[ApiKey] = Counter()

    def next_effect(self, key: ApiKey, subject: str, client_id: str) -> Effect | None:
        """Return the fault that chaos mode should inject into a client's request, or None for no fault.

        `subject` is the request's topic, group or transactional ID. Each call advances the schedule for that API and
        subject.
        """
        stream, effects = self._stream(key, subject), EFFECTS[key]
        if client_id in stream.retrying:
            stream.retrying.remove(client_id)
            return None
        stream.requests += 1
        if stream.requests == 1:
            effect = effects[stream.first_effect % len(effects)]
        elif stream.entropy.random() < max(1 / stream.requests, MIN_PROBABILITY):
            effect = stream.entropy.choice(effects)
        else:
            effect = None
        if effect is not None:
            if len(stream.retrying) >= MAX_CLIENTS_PER_STREAM:
                stream.retrying.clear()
            stream.retrying.add(client_id)
        return effect

    def _stream(self, key: ApiKey, subject: str) -> _Stream:
        stream = self._streams.pop((key, subject), None)
        if stream is None:
            if len(self._streams) >= MAX_STREAMS:
                del self._streams[next(iter(self._streams))]
            number = self._stream_counts[key]
            self._stream_counts[key] += 1
            digest = sha256(f"{self._seed} {key.value} {number}".encode()).digest()
            stream = _Stream(SeededEntropy(int.from_bytes(digest, "big")), self._seed + number)
        self._streams[key, subject] = stream
        return stream
