"""Write transaction markers to the partitions that this broker leads, and wait for their replication.

Both the local transaction coordinator and the WriteTxnMarkers handler use this module. Markers for `__consumer_offsets`
go through the group coordinator, because they make pending offsets visible.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol, TypeAlias

from blumfeld.cluster.replica.acknowledgement import PendingAppends
from blumfeld.cluster.replica.partition import ACKS_ALL
from blumfeld.concurrency.awaitables import maybe_await
from blumfeld.concurrency.time_slicing import yield_to_loop
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.internal_topics import OFFSETS_TOPIC

if TYPE_CHECKING:
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.cluster.replica.purgatory import Purgatory
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.config.kafka_config import Config
    from blumfeld.coordinator.txn.markers import Markers, TopicPartition
    from blumfeld.env.clock import Clock

NOT_READY: Final = frozenset(
    {ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.NOT_COORDINATOR}
)
"""The group coordinator errors that are reported to the transaction coordinator as NOT_LEADER_OR_FOLLOWER."""


class OffsetTransactions(Protocol):
    """The part of the group coordinator that completes transactional offset commits."""

    def end_transaction(self, partition: int, markers: Markers) -> ErrorCode | Awaitable[ErrorCode]:
        """Write a marker to a `__consumer_offsets` partition, committing or aborting the pending offsets."""
        ...


class MarkerWriter:
    """The writer of transaction markers to local partitions.

    Args:
        replicas: The local replicas.
        groups: The group coordinator.
        purgatory: Used to wait for replication.
        clock: Provides the markers' timestamps.
        config: Provides request.timeout.ms, which limits the wait for replication.
    """

    def __init__(
        self,
        replicas: ReplicaManager,
        groups: OffsetTransactions,
        purgatory: Purgatory,
        clock: Clock,
        config: Config,
    ) -> None:
        self._replicas = replicas
        self._groups = groups
        self._purgatory = purgatory
        self._clock = clock
        self._timeout_ms = config.int("request.timeout.ms")

    def write(self, markers: Markers) -> Errors | Awaitable[Errors]:
        """Write the marker to each partition and return the error codes.

        The result is available once every marker is replicated and flushed as required, or has failed.
        """
        remaining = deque(markers.partitions)
        reply = self._write_part(markers, remaining)
        return asyncio.ensure_future(self._write_rest(markers, remaining, reply)) if remaining else reply

    def _write_part(self, markers: Markers, remaining: deque[TopicPartition]) -> Errors | Awaitable[Errors]:
        """Take partitions from `remaining` and write their markers, until one of them rolls a segment.

        A roll can wait for the disk, and the markers of one transaction can roll thousands of logs.
        """
        writes = _MarkerWrites(self._replicas)
        batch = markers.batch(self._clock.time_ms())
        while remaining:
            topic_partition = remaining.popleft()
            partition = self._replicas.find_by_name(*topic_partition)
            if partition is None:
                writes.errors[topic_partition] = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            elif partition.topic == OFFSETS_TOPIC:
                self._end_offsets(topic_partition, markers, writes)
            else:
                active = partition.log.active
                self._append(topic_partition, partition, batch, markers.transaction_version, writes)
                if partition.log.active is not active:
                    break
        appended = writes.appends.wait(self._purgatory, self._timeout_ms)
        if appended is None and not writes.offsets:
            return writes.errors
        return asyncio.ensure_future(_finish(writes, appended))

    async def _write_rest(
        self, markers: Markers, remaining: deque[TopicPartition], first: Errors | Awaitable[Errors]
    ) -> Errors:
        """Write one part in each turn of the event loop, and merge the results of all parts."""
        replies = [first]
        errors: dict[TopicPartition, ErrorCode] = {}
        try:
            while remaining and not self._replicas.is_stopped:  # This task can outlive its request.
                replies.append(self._write_part(markers, remaining))
                await yield_to_loop()
            errors.update(dict.fromkeys(remaining, ErrorCode.NOT_LEADER_OR_FOLLOWER))
            for reply in replies:
                errors.update(await maybe_await(reply))
        finally:
            for reply in replies:
                if isinstance(reply, asyncio.Future):
                    reply.cancel()
        return errors

    def _append(
        self, topic_partition: TopicPartition, partition: Partition, batch: bytes, version: int, writes: _MarkerWrites
    ) -> None:
        clock = self._clock
        result = partition.append_as_leader(
            batch,
            acks=ACKS_ALL,
            now=clock.monotonic(),
            now_ms=clock.time_ms(),
            origin="coordinator",
            transaction_version=version,
        )
        writes.errors[topic_partition] = result.error
        if result.error is not ErrorCode.NONE:
            return
        self._replicas.notify_waiters(partition)
        writes.appends.add(partition, result.last_offset + 1, partial(writes.fail, topic_partition))

    def _end_offsets(self, topic_partition: TopicPartition, markers: Markers, writes: _MarkerWrites) -> None:
        reply = self._groups.end_transaction(topic_partition[1], markers)
        if isinstance(reply, ErrorCode):
            writes.errors[topic_partition] = _as_leader(reply)
        else:
            writes.offsets[topic_partition] = reply


Errors: TypeAlias = "Mapping[TopicPartition, ErrorCode]"
"""The result of the marker write in each partition."""


class _MarkerWrites:
    """The progress of one transaction's marker writes."""

    __slots__ = ("appends", "errors", "offsets")

    def __init__(self, replicas: ReplicaManager) -> None:
        errors: dict[TopicPartition, ErrorCode] = {}
        self.errors = errors
        self.appends: PendingAppends[Errors] = PendingAppends(replicas, ACKS_ALL, lambda: errors)
        self.offsets: dict[TopicPartition, Awaitable[ErrorCode]] = {}

    def fail(self, topic_partition: TopicPartition, error: ErrorCode, message: str | None) -> None:
        """Record that the marker in a partition cannot be acknowledged."""
        del message  # A WriteTxnMarkers response has no error messages.
        self.errors[topic_partition] = error


async def _finish(writes: _MarkerWrites, appended: Awaitable[Errors] | None) -> Errors:
    if appended is not None:
        await appended
    for topic_partition, reply in writes.offsets.items():
        writes.errors[topic_partition] = _as_leader(await reply)
    return writes.errors


def _as_leader(error: ErrorCode) -> ErrorCode:
    return ErrorCode.NOT_LEADER_OR_FOLLOWER if error in NOT_READY else error
