"""Start, list, cancel and throttle partition reassignments (KIP-455, KIP-73)."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.client.admin.configs import ConfigResourceType, Configs
from blumfeld.client.admin.topology import TopicPartition, by_topic, describe_brokers
from blumfeld.client.errors import RequestFailed, check
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.alter_partition_reassignments import AlterPartitionReassignmentsRequest
from blumfeld.protocol.messages.list_partition_reassignments import ListPartitionReassignmentsRequest

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

PARTITIONS_PER_REQUEST: Final = 1000
"""The maximum number of partitions per request. A controller rejects a request that writes over 10,000 records."""
_RATES: Final = ("leader.replication.throttled.rate", "follower.replication.throttled.rate")
_SENDERS: Final = "leader.replication.throttled.replicas"
_RECEIVERS: Final = "follower.replication.throttled.replicas"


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


async def set_throttle(cluster: ClusterClient, moves: Mapping[TopicPartition, Move], bytes_per_s: int) -> None:
    """Throttle the replication traffic of the reassignments in `moves` to `bytes_per_s` on each broker.

    This overwrites the lists of throttled replicas in each affected topic's config. `moves` must therefore also include
    the reassignments that are already in progress for those topics.
    """
    configs = Configs(cluster)
    copying = {partition: move for partition, move in moves.items() if move.adding}
    involved = {broker for move in copying.values() for broker in (*move.source, *move.target)}
    for broker in await _running_brokers(cluster, involved):
        await configs.change(ConfigResourceType.BROKER, str(broker), dict.fromkeys(_RATES, str(bytes_per_s)))
    for topic, indexes in by_topic(copying).items():
        topic_moves = [(index, copying[TopicPartition(topic, index)]) for index in indexes]
        replicas = {
            _SENDERS: ",".join(f"{index}:{broker}" for index, move in topic_moves for broker in move.source),
            _RECEIVERS: ",".join(f"{index}:{broker}" for index, move in topic_moves for broker in move.adding),
        }
        await configs.change(ConfigResourceType.TOPIC, topic, replicas)


async def remove_throttle(cluster: ClusterClient, topics: Iterable[str]) -> None:
    """Remove the replication throttle from the given topics and from all running brokers.

    A topic keeps its throttle while it is being reassigned. The brokers keep theirs while any reassignment is in
    progress.
    """
    configs = Configs(cluster)
    moving = by_topic(await list_reassignments(cluster))
    for topic in topics:
        if topic in moving:
            continue
        try:
            await configs.change(ConfigResourceType.TOPIC, topic, dict.fromkeys((_SENDERS, _RECEIVERS)))
        except RequestFailed as error:
            if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise
    for broker in () if moving else await _running_brokers(cluster):
        await configs.change(ConfigResourceType.BROKER, str(broker), dict.fromkeys(_RATES))


async def throttled_topics(cluster: ClusterClient, topics: Iterable[str]) -> list[str]:
    """Return the topics in `topics` that have throttled replicas in their config."""
    values = await Configs(cluster).describe_topics(topics, (_SENDERS, _RECEIVERS))
    return [topic for topic, configs in values.items() if any(configs.values())]


async def _running_brokers(cluster: ClusterClient, among: Collection[int] | None = None) -> list[int]:
    brokers = (await describe_brokers(cluster)).values()
    return [broker.id for broker in brokers if not broker.is_fenced and (among is None or broker.id in among)]
