"""Tests the prediction of a classic member's next heartbeat."""

from __future__ import annotations

from blumfeld.coordinator.group.heartbeat_tracker import MAX_ENTRIES, HeartbeatTracker
from blumfeld.protocol.messages.heartbeat import HeartbeatRequest


class Member:
    def __init__(self) -> None:
        self.now_s = 100.0
        self.tracker = HeartbeatTracker(lambda: self.now_s)

    def beat(self, after_s: float = 0, generation: int = 1, member_id: str = "m") -> None:
        self.now_s += after_s
        self.tracker.on_heartbeat(HeartbeatRequest(group_id="g", generation_id=generation, member_id=member_id))

    def next_ms(self, session_timeout_ms: int = 45_000) -> int:
        return self.tracker.next_heartbeat_ms("g", "m", session_timeout_ms, 7)


def test_interval_is_assumed_until_it_is_measured() -> None:
    member = Member()
    member.beat()
    assert (member.next_ms(), member.next_ms(10_000)) == (11_500, 1_500)
    member.beat(3)
    assert member.next_ms() == 4_500
    member.beat(20)
    member.now_s += 5
    assert member.next_ms() == 16_500
    member.beat(generation=2)
    assert member.next_ms() == 11_500


def test_no_heartbeat_is_expected_after_the_connection_closes() -> None:
    member = Member()
    member.beat()
    member.tracker.on_connection_closed(7)
    assert member.next_ms() == 0
    member.beat(1)
    assert member.next_ms() == 2_500


def test_oldest_member_is_evicted_at_the_limit() -> None:
    member = Member()
    member.beat()
    member.beat(1)
    for number in range(MAX_ENTRIES - 1):
        member.beat(member_id=str(number))
    assert member.next_ms() == 2_500
    member.beat(member_id="one more")
    assert member.next_ms() == 11_500
