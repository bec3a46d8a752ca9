"""Predict the next heartbeat of each classic group member.

The prediction keeps a live member from expiring when a test advances the clock. The classic protocol does not send a
member's `heartbeat.interval.ms` to the broker, so this module measures the interval in real time. The module is used
only on brokers whose clock is adjustable.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable

    from blumfeld.protocol.messages.heartbeat import HeartbeatRequest
    from blumfeld.protocol.messages.sync_group import SyncGroupRequest

K = TypeVar("K")
V = TypeVar("V")

ASSUMED_INTERVAL_S: Final = 10.0
"""The default heartbeat interval, used until a member's interval has been measured.

It applies only if the member's session timeout allows it.
"""
SLACK_S: Final = 1.5
"""How late a member's heartbeat may arrive before the member no longer counts as alive.

The timers of librdkafka have a resolution of one second.
"""
MAX_ENTRIES: Final = 10_000


class _History(NamedTuple):
    """The heartbeat timing of one group member in one generation."""

    generation: int
    last_s: float
    heartbeats: int = 0
    longest_gap_s: float = 0.0


class HeartbeatTracker:
    """The recent heartbeats of classic members. `monotonic` returns the real time in seconds."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self._monotonic = monotonic
        self._members: dict[tuple[str, str], _History] = {}
        self._closed_s: dict[int, float] = {}

    def on_sync(self, request: SyncGroupRequest) -> None:
        """Record the time of a member's SyncGroup request, and restart the measurement of its heartbeat interval."""
        history = _History(request.generation_id, self._monotonic())
        _put(self._members, (request.group_id, request.member_id), history)

    def on_heartbeat(self, request: HeartbeatRequest) -> None:
        """Record an accepted heartbeat."""
        key, now_s = (request.group_id, request.member_id), self._monotonic()
        before = self._members.get(key)
        if before is None or before.generation != request.generation_id:
            before = _History(request.generation_id, now_s)
        gap_s = max(before.longest_gap_s, now_s - before.last_s)
        _put(self._members, key, _History(before.generation, now_s, before.heartbeats + 1, gap_s))

    def on_connection_closed(self, connection_id: int) -> None:
        """Record that a connection has closed, so that no more heartbeats are expected on it."""
        _put(self._closed_s, connection_id, self._monotonic())

    def next_heartbeat_ms(self, group_id: str, member_id: str, session_timeout_ms: int, connection_id: int) -> int:
        """Return the milliseconds within which a live member will send its next heartbeat.

        Return 0 if no heartbeat is expected.
        """
        now_s, session_s = self._monotonic(), session_timeout_ms / 1000
        history = self._members.get((group_id, member_id), _History(-1, now_s))
        if self._closed_s.get(connection_id, -1.0) >= history.last_s:
            return 0
        interval_s = history.longest_gap_s
        # Some clients send their first heartbeat at once, so only the second one shows the interval.
        if history.heartbeats < 2 and session_s > ASSUMED_INTERVAL_S:
            interval_s = max(interval_s, ASSUMED_INTERVAL_S)
        return max(round((history.last_s + min(interval_s + SLACK_S, session_s) - now_s) * 1000), 0)


def _put(entries: dict[K, V], key: K, value: V) -> None:
    """Store a value in a size-limited mapping, and evict the oldest entry if the mapping is full."""
    entries.pop(key, None)
    entries[key] = value
    if len(entries) > MAX_ENTRIES:
        del entries[next(iter(entries))]
