"""Start, list and cancel partition reassignments (KIP-455)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.client.admin.topology import TopicPartition, by_topic
from blumfeld.client.errors import RequestFailed, check
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_partition_reassignments import AlterPartitionReassignmentsRequest
from blumfeld.protocol.messages.list_partition_reassignments import ListPartitionReassignmentsRequest

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

PARTITIONS_PER_REQUEST: Final = 1000
"""The maximum number of partitions per request. A controller rejects a request that writes over 10,000 records."""


class Move(NamedTuple):
    """The replicas of a partition before and after a reassignment."""

    source: tuple[int, ...]
    target: tuple[int, ...]

    @property
    def adding(self) -> tuple[int, ...]:
        return tuple(broker for broker in self.target if broker not in self.source)

    @property
    def removing(self) -> tuple[int, ...]:
        return tuple(broker for broker in self.source if broker not in self.target)


async def list_reassignments(cluster: ClusterClient) -> dict[TopicPartition, Move]:
    """Return the reassignments in progress."""

    async def attempt() -> dict[TopicPartition, Move]:
        response = await cluster.any_broker(ListPartitionReassignmentsRequest())
        check(response.error_code, "listing reassignments", response.error_message)
        moves = {
            TopicPartition(topic.name, partition.partition_index): Move(
                tuple(broker for broker in partition.replicas if broker not in partition.adding_replicas),
                tuple(broker for broker in partition.replicas if broker not in partition.removing_replicas),
            )
            for topic in response.topics
            for partition in topic.partitions
        }
        return dict(sorted(moves.items()))

    return await cluster.retry(attempt)


async def alter_reassignments(
    cluster: ClusterClient, targets: Mapping[TopicPartition, Sequence[int] | None]
) -> dict[TopicPartition, RequestFailed]:
    """Start moving each partition to its target replicas, or cancel its reassignment if the target is None.

    Returns:
        The error for each partition whose change the controller rejected. The changes to all other partitions are
        applied.

    Raises:
        RequestFailed: The cluster rejected a whole request.
    """
    errors: dict[TopicPartition, RequestFailed] = {}

    async def attempt(request: AlterPartitionReassignmentsRequest) -> None:
        response = await cluster.any_broker(request)
        check(response.error_code, "reassigning partitions", response.error_message)
        for topic in response.responses:
            for result in topic.partitions:
                if result.error_code not in (ErrorCode.NONE, ErrorCode.NO_REASSIGNMENT_IN_PROGRESS):
                    partition = TopicPartition(topic.name, result.partition_index)
                    errors[partition] = RequestFailed(result.error_code, str(partition), result.error_message)

    topic_type = AlterPartitionReassignmentsRequest.Topic

    def entry(topic: str, index: int) -> AlterPartitionReassignmentsRequest.Topic.Partition:
        target = targets[TopicPartition(topic, index)]
        return topic_type.Partition(partition_index=index, replicas=None if target is None else list(target))

    remaining = iter(targets)
    while batch := by_topic(islice(remaining, PARTITIONS_PER_REQUEST)):
        topics = [topic_type(name=name, partitions=[entry(name, index) for index in batch[name]]) for name in batch]
        await cluster.retry(partial(attempt, AlterPartitionReassignmentsRequest(topics=topics)))
    return errors
