"""Tracking of in-flight Raft requests: at most one per peer, with backoff after a failure.

A peer is identified by its node id or, for a bootstrap server with an unknown id, by its endpoint.

Invariant: each correlation id accepts at most one response. After `reset`, responses to earlier requests are ignored.
"""

from __future__ import annotations

from typing import NamedTuple, TypeAlias

from blumfeld.cluster.raft.core.messages import Request
from blumfeld.cluster.raft.core.voters import Endpoint

PeerKey: TypeAlias = int | Endpoint

MAX_BACKOFF_FACTOR = 5


class InFlight(NamedTuple):
    """A request that is waiting for its response."""

    peer: PeerKey
    request: Request
    deadline: float


class RequestManager:
    """The correlation ids, deadlines and backoffs of one replica's outgoing requests."""

    __slots__ = ("_backoff_until", "_busy", "_correlation_id", "_failures", "_in_flight", "_retry_backoff_ms")

    def __init__(self, retry_backoff_ms: int) -> None:
        self._retry_backoff_ms = retry_backoff_ms
        self._correlation_id = 0
        self._in_flight: dict[int, InFlight] = {}
        self._busy: dict[PeerKey, int] = {}
        self._backoff_until: dict[PeerKey, float] = {}
        self._failures: dict[PeerKey, int] = {}

    @property
    def any_in_flight(self) -> bool:
        return bool(self._in_flight)

    def is_ready(self, peer: PeerKey, now: float) -> bool:
        """Return whether a request may be sent to `peer` now.

        The result is False while a request to that peer is in flight or its retry backoff has not ended.
        """
        return peer not in self._busy and self._backoff_until.get(peer, 0) <= now

    def is_backing_off(self, peer: PeerKey, now: float) -> bool:
        return self._backoff_until.get(peer, 0) > now

    def sent(self, peer: PeerKey, request: Request, deadline: float) -> int:
        """Record a request as in flight and return its correlation id."""
        self._correlation_id += 1
        self._in_flight[self._correlation_id] = InFlight(peer, request, deadline)
        self._busy[peer] = self._correlation_id
        return self._correlation_id

    def complete(self, correlation_id: int) -> InFlight | None:
        """Remove and return the in-flight request with this correlation id.

        Return None if the request is no longer tracked.
        """
        in_flight = self._in_flight.pop(correlation_id, None)
        if in_flight is not None:
            del self._busy[in_flight.peer]
        return in_flight

    def succeeded(self, peer: PeerKey) -> None:
        self._failures.pop(peer, None)

    def failed(self, peer: PeerKey, now: float) -> None:
        """Delay the next request to `peer` after a failure.

        The delay grows with each consecutive failure: by default in steps of 20 ms, up to 100 ms.
        """
        failures = self._failures[peer] = min(self._failures.get(peer, 0) + 1, MAX_BACKOFF_FACTOR)
        self._backoff_until[peer] = now + self._retry_backoff_ms * failures

    def expire(self, now: float) -> None:
        """Fail the requests that are past their deadline."""
        for correlation_id, in_flight in list(self._in_flight.items()):
            if in_flight.deadline <= now:
                self.complete(correlation_id)
                self.failed(in_flight.peer, now)

    def reset(self) -> None:
        """Stop tracking all in-flight requests and clear all backoffs. Called after a role change."""
        self._in_flight.clear()
        self._busy.clear()
        self._backoff_until.clear()
        self._failures.clear()

    def next_deadline(self, now: float) -> float:
        """Return the earliest time at which a request expires or a backoff ends."""
        deadline = float("inf")
        for in_flight in self._in_flight.values():
            deadline = min(deadline, in_flight.deadline)
        for backoff_end in self._backoff_until.values():
            if backoff_end > now:
                deadline = min(deadline, backoff_end)
        return deadline

    def extend_deadlines(self, duration: float) -> None:
        """Extend the deadlines of in-flight requests by the time for which the event loop was blocked."""
        for correlation_id, in_flight in self._in_flight.items():
            self._in_flight[correlation_id] = in_flight._replace(deadline=in_flight.deadline + duration)
