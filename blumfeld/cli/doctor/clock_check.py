"""The comparison of this machine's clock with the cluster's, for `blumfeld doctor`.

The only read-only response with a node's current time is DescribeQuorum, in which the active controller reports its own
time as the leader's last caught-up timestamp (KIP-836). The other nodes' clocks cannot be read without writing records.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from blumfeld.client.admin.nodes import quorum
from blumfeld.client.errors import ClientError, NodeConnectionError
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumRequest

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

TOLERANCE_MS: Final = 2_000
_RECHECK_S: Final = 0.05
_UNITS: Final = (("days", 86_400_000), ("hours", 3_600_000), ("minutes", 60_000), ("seconds", 1_000))


class ClockResult(NamedTuple):
    """The outcome of the clock check, what was found, and what to do about it."""

    status: Literal["ok", "warning", "unknown"]
    found: str
    fix: str = ""


async def check_clock(cluster: ClusterClient) -> ClockResult:
    """Compare the active controller's clock with this machine's."""
    try:
        if not await cluster.supports(DescribeQuorumRequest, 1):
            return not_checked("the cluster reports its time only in KRaft mode, from Apache Kafka 3.3")
        sent_ms = cluster.env.clock.time_ms()
        replicas = (await quorum(cluster)).replicas
        received_ms = cluster.env.clock.time_ms()
        if len(replicas) == 1 and 0 <= replicas[0].caught_up_ms < sent_ms - TOLERANCE_MS:
            # Blumfeld 0.2.0 reports the time of its last quorum event, which is old if no replica fetches from it.
            await asyncio.sleep(_RECHECK_S)
            again = (await quorum(cluster)).replicas
            if not again or again[0].caught_up_ms - replicas[0].caught_up_ms < _RECHECK_S * 1000 / 2:
                return not_checked("the time that the node reports does not advance, because it is idle or frozen")
    except (ClientError, NodeConnectionError, ProtocolError) as error:
        return not_checked(str(error))
    leader = next((replica for replica in replicas if replica.is_leader and replica.caught_up_ms >= 0), None)
    if leader is None:
        return not_checked("the active controller did not report its time")
    return compare(leader.node_id, leader.caught_up_ms, sent_ms, received_ms, is_only_node=len(replicas) == 1)


def compare(node_id: int, node_ms: int, sent_ms: int, received_ms: int, *, is_only_node: bool) -> ClockResult:
    """Judge the time `node_ms`, which a node read between this machine's times `sent_ms` and `received_ms`."""
    least_ms, most_ms = node_ms - received_ms, node_ms - sent_ms
    clock = f"the clock of node {node_id}" + ("" if is_only_node else ", the active controller,")
    others = "" if is_only_node else "; the other nodes' clocks cannot be read"
    if least_ms >= -TOLERANCE_MS and most_ms <= TOLERANCE_MS:
        return ClockResult("ok", f"{clock} is within {TOLERANCE_MS // 1000} seconds of this machine's{others}")
    if least_ms <= TOLERANCE_MS and most_ms >= -TOLERANCE_MS:
        return not_checked(f"the response took {received_ms - sent_ms} ms, which is too long for a comparison")
    ahead_ms = (least_ms + most_ms) / 2
    unit, size_ms = next((unit for unit in _UNITS if abs(ahead_ms) >= 2 * unit[1]), _UNITS[-1])
    direction, effect = (
        ("ahead of", "retention deletes this machine's records early")
        if ahead_ms > 0
        else ("behind", "brokers reject records that are more than message.timestamp.after.max.ms in their future")
    )
    return ClockResult(
        "warning",
        f"{clock} is {abs(ahead_ms) / size_ms:.1f} {unit} {direction} this machine's{others}",
        f"synchronize the clocks, because {effect}; if a test moved the brokers' clock, `blumfeld clock resume` "
        "restores it",
    )


def not_checked(reason: str) -> ClockResult:
    return ClockResult("unknown", f"could not compare the clocks: {reason}")
