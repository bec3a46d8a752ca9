"""The check of `blumfeld doctor` that every voter of the metadata quorum follows the active controller.

A rolling upgrade stops the next node as soon as `doctor` succeeds, so an earlier fetch proves nothing: the voter may
have stopped since. A voter passes only if it catches up while `doctor` runs. A follower fetches at least every 500 ms,
in Apache Kafka too, whatever `controller.quorum.fetch.timeout.ms` is.

Invariant: a timestamp is compared only with others of the same response, because the controller's clock can differ from
this machine's, and a test can freeze or move it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Container
from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.cli.doctor.replication_checks import Problem
from blumfeld.client.admin.nodes import request_quorum
from blumfeld.client.admin.topology import describe_brokers
from blumfeld.client.errors import ClientError, NodeConnectionError, RequestFailed, check
from blumfeld.config.listeners import format_address
from blumfeld.protocol.messages.describe_quorum import DescribeQuorumRequest, DescribeQuorumResponse
from blumfeld.protocol.primitives import ZERO_UUID

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

CHECK: Final = "voter"
MIN_WAIT_S: Final = 2.0
"""The default fetch timeout. With a shorter `--timeout`, a healthy voter could be between two fetches."""
MAX_FETCH_WAIT_MS: Final = 500
"""How long a leader holds a fetch. Apache Kafka renews the fetch's timestamp if an append ends that wait."""
RECHECK_INTERVAL_S: Final = 0.1
NEVER: Final = -1

_Replica: TypeAlias = DescribeQuorumResponse.Topic.Partition.ReplicaState


class QuorumState:
    """One DescribeQuorum response, which was requested `elapsed_ms` after the checks of the cluster began."""

    def __init__(self, response: DescribeQuorumResponse, elapsed_ms: float) -> None:
        partition = response.topics[0].partitions[0]
        self.voters = {voter.replica_id: voter for voter in partition.current_voters}
        self._leader_id = partition.leader_id
        self._observers = partition.observers
        self._nodes = response.nodes
        # The leader reports its current time as its own. It is an observer while it is being removed.
        replicas = {observer.replica_id: observer for observer in partition.observers} | self.voters
        now_ms = replicas[self._leader_id].last_caught_up_timestamp if self._leader_id in replicas else NEVER
        self.has_timestamps = now_ms != NEVER
        self._start_ms = now_ms - elapsed_ms

    def following(self) -> set[int]:
        """Return the leader, and the voters that have caught up with it since the checks began."""
        recent = (node for node, voter in self.voters.items() if self._is_recent(voter.last_caught_up_timestamp))
        return {self._leader_id, *recent}

    def _is_recent(self, timestamp_ms: int) -> bool:
        return timestamp_ms != NEVER and timestamp_ms >= self._start_ms

    def _has_fetched(self, replica: _Replica) -> bool:
        """Return whether a replica has sent a fetch since the checks began."""
        timestamp_ms = replica.last_fetch_timestamp
        return timestamp_ms != NEVER and timestamp_ms > self._start_ms + MAX_FETCH_WAIT_MS

    def problem_of(self, node: int, brokers: Container[int], options: str) -> Problem:
        """Explain why a voter does not follow. `brokers` has the IDs of the registered brokers, including dead ones."""
        voter, remove = self.voters[node], f"`blumfeld quorum --remove {node} {options}`"
        start = f"start node {node} with its earlier settings, or check its output if it is running"
        if self._has_new_disk(voter):
            replace = f"run {remove}, and then `blumfeld quorum --add {node}@{self._address_of(node)} {options}`"
            is_running = any(self._has_fetched(observer) for observer in self._observers if observer.replica_id == node)
            return Problem(
                CHECK,
                f"node {node} has a new disk, so it is only an observer, and the quorum still counts its lost voter",
                replace if is_running else f"{start}; after that, {replace}",
            )
        if self._has_fetched(voter):
            return Problem(
                CHECK,
                f"voter {node} has not caught up with the active controller",
                f"wait while node {node} catches up; if it does not, check that node's output for the cause",
            )
        found = f"voter {node} does not follow the active controller"
        if voter.replica_directory_id == ZERO_UUID:
            remove += ", which needs a dynamic quorum (kraft.version 1)"
        fix = f"{start}; if the node is permanently gone, run: {remove}"
        if node not in brokers and any(other in brokers for other in self.voters):
            found += "; it is not a registered broker, so it may have been decommissioned"
            return Problem(CHECK, found, fix, caveat="warning")
        return Problem(CHECK, found, fix)

    def _has_new_disk(self, voter: _Replica) -> bool:
        """Return whether the voter's node has last fetched with another directory.

        The order matters, because the leader lists a directory that was lost earlier as an observer for minutes.
        """
        return any(
            observer.replica_id == voter.replica_id and observer.last_fetch_timestamp > voter.last_fetch_timestamp
            for observer in self._observers
        )

    def _address_of(self, node_id: int) -> str:
        listeners = (listener for node in self._nodes if node.node_id == node_id for listener in node.listeners)
        return next((format_address(end.host, end.port) for end in listeners), "HOST:PORT")


async def check_voters(
    cluster: ClusterClient, started_at: float, options: str, reported: Collection[int] = ()
) -> list[Problem]:
    """Return a problem for each voter that does not catch up with the active controller within the client's timeout.

    Args:
        cluster: The client.
        started_at: The monotonic time from which a voter's progress counts.
        options: Appended to each suggested command, so that it reaches the same cluster.
        reported: The nodes to skip, because `doctor` already reports that they are down.
    """
    try:
        if not await cluster.supports(DescribeQuorumRequest, 0):
            return []  # the cluster has no quorum, or does not reveal that it has one
        state, missing = await _wait_for_voters(cluster, started_at, reported)
        if not missing:
            return []
        if not state.has_timestamps:
            found = "could not check the voters: the controller reports no timestamps, as before Apache Kafka 3.3"
            return [Problem(CHECK, found, "", caveat="unknown")]
        brokers = await describe_brokers(cluster)
    except (ClientError, NodeConnectionError) as error:
        found = f"could not check the voters: {error}"
        if (
            isinstance(error, RequestFailed) and not error.code.retriable
        ):  # as without the right to describe the cluster
            return [Problem(CHECK, found, "", caveat="unknown")]
        return [Problem(CHECK, found, "check the controllers' logs, or allow more time with --timeout")]
    return [state.problem_of(node, brokers, options) for node in sorted(missing)]


async def _wait_for_voters(
    cluster: ClusterClient, started_at: float, skipped: Collection[int]
) -> tuple[QuorumState, set[int]]:
    """Wait until every voter has been seen to follow. Return the last state, and the voters that have not."""
    now = cluster.env.clock.monotonic

    async def read_state() -> QuorumState:
        elapsed_ms = (now() - started_at) * 1000
        response = await request_quorum(cluster)
        partition = response.topics[0].partitions[0]
        check(partition.error_code, "describing the metadata quorum", partition.error_message)
        return QuorumState(response, elapsed_ms)

    deadline = now() + max(cluster.timeout_s, MIN_WAIT_S)
    following: set[int] = set()  # kept between responses, because a new leader knows of no earlier fetch
    while True:
        is_last = now() >= deadline
        state = await cluster.retry(read_state)
        following |= state.following()
        missing = state.voters.keys() - following - set(skipped)
        if not missing or not state.has_timestamps or is_last:
            return state, missing
        await asyncio.sleep(RECHECK_INTERVAL_S)
