"""Read the cluster state that is needed to plan a reassignment, and wait for reassignments to complete."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

from blumfeld.client.admin import bulk_queries
from blumfeld.client.admin.nodes import describe_log_dirs
from blumfeld.client.admin.reassignments import Move, list_reassignments
from blumfeld.client.admin.topology import (
    Broker,
    PartitionState,
    TopicPartition,
    by_topic,
    describe_brokers,
    describe_partitions,
    partition_states,
)
from blumfeld.client.errors import ClientError, NodeConnectionError, RequestFailed
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.metadata import MetadataRequest

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

FIRST_POLL_S: Final = 0.05
MAX_POLL_S: Final = 1.0
BLOCKED_S: Final = 60.0
"""How long to keep waiting while all remaining reassignments are blocked.

This is longer than a broker restart, so that a restart does not end the wait.
"""


class ReassignmentIncomplete(ClientError):
    """Raised when partition reassignments have not completed as planned.

    `is_running` is true if the reassignments are still in progress in the cluster.
    """

    def __init__(self, message: str, *, is_running: bool) -> None:
        super().__init__(message)
        self.is_running = is_running


@dataclass(frozen=True, slots=True)
class Layout:
    """The brokers and replica assignments of a cluster, from which a reassignment is planned.

    A partition that is already being reassigned is listed with its target replicas.
    """

    brokers: dict[int, Broker]
    cordoned: frozenset[int]
    """Brokers whose log directories are all cordoned (KIP-1066), so that they accept no new replicas."""
    partitions: dict[TopicPartition, PartitionState]
    in_progress: dict[TopicPartition, Move]
    """All ongoing reassignments in the cluster, including those of partitions that were not selected."""

    @property
    def racks(self) -> dict[int, str | None]:
        return {broker.id: broker.rack for broker in self.brokers.values()}

    @property
    def destinations(self) -> list[int]:
        """The brokers that can receive replicas."""
        return [
            broker.id for broker in self.brokers.values() if not broker.is_fenced and broker.id not in self.cordoned
        ]

    def moves(self, targets: Mapping[TopicPartition, tuple[int, ...]]) -> dict[TopicPartition, Move]:
        """Return a `Move` from the current replicas to the target replicas for each partition in `targets`."""
        return {
            key: Move(
                self.in_progress[key].source if key in self.in_progress else self.partitions[key].replicas, target
            )
            for key, target in sorted(targets.items())
        }


async def read_layout(
    cluster: ClusterClient, topics: Iterable[str] | None = None, partition: int | None = None
) -> Layout:
    """Fetch the brokers, replica assignments and ongoing reassignments of a cluster.

    `topics` and `partition` select the partitions, as in `describe_partitions`.
    """
    brokers = await describe_brokers(cluster)
    in_progress = await list_reassignments(cluster)
    partitions = await describe_partitions(cluster, topics, partition)
    for key in in_progress.keys() & partitions.keys():
        partitions[key] = partitions[key]._replace(replicas=in_progress[key].target)
    cordoned = set()
    for broker in brokers.values():
        with suppress(
            ClientError, NodeConnectionError
        ):  # listing directories needs a permission that planning does not
            directories = [] if broker.is_fenced else await describe_log_dirs(cluster, broker.id)
            if directories and all(directory.is_cordoned for directory in directories):
                cordoned.add(broker.id)
    return Layout(brokers, frozenset(cordoned), partitions, in_progress)


async def replica_sizes(
    cluster: ClusterClient, replicas: Iterable[tuple[TopicPartition, int]]
) -> dict[tuple[TopicPartition, int], int]:
    """Return the size in bytes of each given replica, keyed by (partition, broker).

    Replicas whose broker reports no size are omitted.
    """
    by_broker: dict[int, list[TopicPartition]] = {}
    for partition, broker in replicas:
        by_broker.setdefault(broker, []).append(partition)
    sizes = {}
    for broker, partitions in by_broker.items():
        with suppress(ClientError, NodeConnectionError):
            async for topic, index, size in bulk_queries.sizes(cluster, broker, list(by_topic(partitions).items())):
                sizes[TopicPartition(topic, index), broker] = size
    return sizes


async def wait_for_reassignments(
    cluster: ClusterClient,
    moves: Mapping[TopicPartition, Move],
    *,
    timeout_s: float | None = None,
    on_poll: Callable[[Collection[TopicPartition]], Awaitable[None]] | None = None,
    on_brokers_down: Callable[[Collection[int]], None] | None = None,
) -> None:
    """Wait until the reassignments in `moves` have completed and every running broker reports the new replicas.

    Args:
        on_poll: Called after each poll with the partitions that are still moving.
        on_brokers_down: Called after each poll with the brokers that are down and that a move needs, if there are any.

    Raises:
        ReassignmentIncomplete: The timeout expired, the remaining moves are blocked by brokers that are down, or
            another client cancelled or replaced a move.
    """
    clock = cluster.env.clock
    started = last_unblocked = clock.monotonic()
    interval_s = FIRST_POLL_S
    while True:
        pending = {key: move for key, move in (await list_reassignments(cluster)).items() if key in moves}
        if on_poll is not None:
            await on_poll(pending)
        if not pending:
            break
        now = clock.monotonic()
        metadata = await cluster.retry(partial(cluster.metadata, by_topic(pending)))
        brokers = await describe_brokers(cluster)  # Metadata still lists a broker that was fenced just now.
        running = {broker.id for broker in brokers.values() if not broker.is_fenced}
        down = {broker for move in pending.values() for broker in _needed_brokers(move)} - running
        if down and on_brokers_down is not None:
            on_brokers_down(down)
        reason = _why_blocked(pending, running, partition_states(metadata))
        if reason is None:
            last_unblocked = now
        if now - last_unblocked > BLOCKED_S or (timeout_s is not None and now - started > timeout_s):
            raise ReassignmentIncomplete(
                f"{len(pending)} partition(s) are still being reassigned after {now - started:.0f} s"
                + (f": {reason}" if reason else ""),
                is_running=True,
            )
        await asyncio.sleep(interval_s)
        interval_s = min(interval_s * 1.5, MAX_POLL_S)
    await wait_for_metadata(cluster, {key: [move.target] for key, move in moves.items()})


def _needed_brokers(move: Move) -> tuple[int, ...]:
    """Return the brokers that must be in sync before the controller completes a move."""
    return move.target if len(move.target) < len(move.source) else move.adding


def _why_blocked(
    pending: Mapping[TopicPartition, Move], running: Collection[int], states: Mapping[TopicPartition, PartitionState]
) -> str | None:
    """Check whether all pending reassignments are blocked, and if so return the reason for one of them.

    Return None if at least one can make progress. A reassignment is blocked if its partition has no leader or if it
    needs a broker that is down.
    """
    reason = None
    for partition, move in pending.items():
        down = [broker for broker in _needed_brokers(move) if broker not in running]
        if partition in states and states[partition].is_offline:
            reason = f"{partition} has no leader to copy from, so its reassignment is blocked"
        elif down:
            reason = f"the reassignment of {partition} needs broker {down[0]}, which is down"
        else:
            return None
    return reason


async def wait_for_metadata(
    cluster: ClusterClient, expected: Mapping[TopicPartition, Collection[tuple[int, ...]]]
) -> None:
    """Wait until each running broker reports one of the expected replica lists for each partition.

    Without this wait, the next command could plan a reassignment from stale metadata. Raise ReassignmentIncomplete if a
    broker still reports other replicas when the client's timeout expires.
    """
    topics = [MetadataRequest.Topic(name=name) for name in by_topic(expected)]
    request = MetadataRequest(topics=topics, allow_auto_topic_creation=False)
    different: list[TopicPartition] = []

    async def attempt() -> None:
        responses = [await cluster.any_broker(request)]
        for broker in responses[0].brokers:
            with suppress(ClientError, NodeConnectionError):
                responses.append(await cluster.broker(broker.node_id, request))
        for response in responses:
            states = partition_states(response)
            different[:] = [key for key in expected if key in states and states[key].replicas not in expected[key]]
            if different:
                raise RequestFailed(ErrorCode.REQUEST_TIMED_OUT, "waiting for metadata")

    try:
        await cluster.retry(attempt)
    except RequestFailed:
        raise ReassignmentIncomplete(
            f"{len(different)} partition(s), such as {different[0]}, do not have the planned replicas:"
            " another client cancelled or replaced the reassignment",
            is_running=False,
        ) from None
