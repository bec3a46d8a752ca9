"""The `clock` endpoints, with which a test freezes and advances a node's clock.

Record timestamps, group sessions, share group locks, transactions, retention, quotas and waiting fetches follow this
clock. Inter-node protocols, connections, and writes that wait for replicas use real time. After the clock jumps, each
group member gets enough real time to send its next heartbeat. A member that keeps sending heartbeats therefore keeps
its session, no matter how far the clock jumps.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from blumfeld.control.injection.fault_injector import is_fetch
from blumfeld.control.node import BadRequest
from blumfeld.env.clock import AdjustableClock

if TYPE_CHECKING:
    from blumfeld.control.node import Node

MAX_ADVANCE_S = 100 * 365 * 86_400.0


def show(node: Node) -> dict[str, Any]:
    """Return the node's current time, whether its clock is frozen, and its offset from real time."""
    clock = _clock(node)
    return {"time_ms": clock.time_ms(), "frozen": clock.is_frozen, "ahead_ms": clock.ahead_ms}


def freeze(node: Node, *, time_ms: int | None = None) -> dict[str, Any]:
    """Freeze the clock, at `time_ms` (Unix milliseconds) if given."""
    _clock(node).freeze(time_ms)
    return _after_change(node)


def advance(node: Node, *, seconds: float) -> dict[str, Any]:
    """Advance the clock and trigger the timeouts that expire as a result."""
    if not 0 <= seconds <= MAX_ADVANCE_S:
        raise BadRequest(f"the `seconds` argument must be between 0 and {MAX_ADVANCE_S:.0f}, got {seconds!r}")
    _clock(node).advance(seconds)
    if node.broker is not None:
        node.broker.purgatory.expire_matching(is_fetch, seconds)
    return _after_change(node)


def resume(node: Node) -> dict[str, Any]:
    """Reset the clock to real time and let it run."""
    _clock(node).unfreeze()
    return _after_change(node)


def _clock(node: Node) -> AdjustableClock:
    clock = node.member.env.clock
    assert isinstance(clock, AdjustableClock), "a node with a control port has an adjustable clock"
    return clock


def _after_change(node: Node) -> dict[str, Any]:
    if node.clock_moved is not None:
        node.clock_moved()
        node.logs.maintenance.poll(node.member.env.clock.time_ms())
    return show(node)
