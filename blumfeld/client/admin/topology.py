"""The registered brokers of a cluster and the replica state of its partitions."""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.client.errors import RequestFailed, check, no_such_partition
from blumfeld.config.listeners import format_address
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_cluster import DescribeClusterRequest
from blumfeld.protocol.messages.unregister_broker import UnregisterBrokerRequest
from blumfeld.protocol.primitives import NO_LEADER

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.messages.metadata import MetadataResponse

_FENCED_BROKERS_VERSION: Final = 2


class TopicPartition(NamedTuple):
    """A partition of a topic."""

    topic: str
    partition: int

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"


class Broker(NamedTuple):
    """A registered broker. The controller fences a broker that has stopped or no longer sends heartbeats."""

    id: int
    host: str
    port: int
    rack: str | None = None
    is_fenced: bool = False

    @property
    def address(self) -> str:
        return format_address(self.host, self.port)


class PartitionState(NamedTuple):
    """The leader, replicas and ISR of a partition. The first replica is the preferred leader."""

    leader: int
    replicas: tuple[int, ...]
    isr: tuple[int, ...]
    is_internal: bool = False

    @property
    def is_offline(self) -> bool:
        return self.leader == NO_LEADER


async def describe_brokers(cluster: ClusterClient) -> dict[int, Broker]:
    """Return the registered brokers by ID. Apache Kafka before 4.0 does not report fenced brokers."""

    async def attempt() -> dict[int, Broker]:
        metadata = await cluster.metadata([])
        brokers = {
            broker.node_id: Broker(broker.node_id, broker.host, broker.port, broker.rack) for broker in metadata.brokers
        }
        if await cluster.supports(DescribeClusterRequest, _FENCED_BROKERS_VERSION):
            request = DescribeClusterRequest(include_cluster_authorized_operations=False, include_fenced_brokers=True)
            response = await cluster.any_broker(request)
            check(response.error_code, "describing the cluster", response.error_message)
            for broker in response.brokers:
                brokers[broker.broker_id] = Broker(
                    broker.broker_id, broker.host, broker.port, broker.rack, broker.is_fenced
                )
        return dict(sorted(brokers.items()))

    return await cluster.retry(attempt)


async def describe_partitions(
    cluster: ClusterClient, topics: Iterable[str] | None = None, partition: int | None = None
) -> dict[TopicPartition, PartitionState]:
    """Return the state of partitions, sorted by topic and index.

    Args:
        topics: The topics to describe. None selects all topics, including internal ones.
        partition: Describe only this partition of each topic.

    Raises:
        RequestFailed: A topic does not exist, or access to it is denied.
        ValueError: A topic does not have `partition`.
    """
    names = None if topics is None else list(dict.fromkeys(topics))

    async def attempt() -> MetadataResponse:
        metadata = await cluster.metadata(names)
        for topic in metadata.topics if names is not None else ():
            is_missing = topic.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            check(topic.error_code, f"topic {topic.name}", "no such topic" if is_missing else None)
        return metadata

    metadata = await cluster.retry(attempt)
    states = partition_states(metadata)
    if partition is None:
        return states
    for topic in metadata.topics:
        if (topic.name, partition) not in states:
            raise no_such_partition(topic.name or "", partition, [entry.partition_index for entry in topic.partitions])
    return {key: state for key, state in states.items() if key.partition == partition}


async def check_coordinators(cluster: ClusterClient, topic: str, what: str) -> None:
    """Wait until every partition of an internal topic has a leader, or else raise RequestFailed about `what`.

    No broker lists the groups or transactions of a partition without a leader, and none reports an error for it.
    """

    async def attempt() -> None:
        for key, state in partition_states(await cluster.metadata([topic])).items():
            if state.is_offline:
                raise RequestFailed(ErrorCode.COORDINATOR_NOT_AVAILABLE, what, f"{key} has no leader")

    await cluster.retry(attempt)


def partition_states(metadata: MetadataResponse) -> dict[TopicPartition, PartitionState]:
    """Extract the state of every partition from a Metadata response."""
    states = {
        TopicPartition(topic.name or "", partition.partition_index): PartitionState(
            partition.leader_id, tuple(partition.replica_nodes), tuple(partition.isr_nodes), topic.is_internal
        )
        for topic in metadata.topics
        for partition in topic.partitions
    }
    return dict(sorted(states.items()))


def by_topic(partitions: Iterable[TopicPartition]) -> dict[str, list[int]]:
    """Group partition indexes by topic."""
    grouped: dict[str, list[int]] = {}
    for topic, index in partitions:
        grouped.setdefault(topic, []).append(index)
    return grouped


def by_leader(
    topics: Iterable[MetadataResponse.Topic], only: Container[tuple[str, int]] | None = None
) -> dict[int, dict[str, list[int]]]:
    """Group the indexes of all partitions, or of those in `only`, by leader and topic. Omit offline partitions."""
    grouped: dict[int, dict[str, list[int]]] = {}
    for topic in topics:
        name = topic.name or ""
        for partition in topic.partitions:
            if partition.leader_id >= 0 and (only is None or (name, partition.partition_index) in only):
                grouped.setdefault(partition.leader_id, {}).setdefault(name, []).append(partition.partition_index)
    return grouped


async def unregister_broker(cluster: ClusterClient, broker_id: int) -> None:
    """Unregister a broker from the cluster. Do nothing if the broker is not registered."""

    async def attempt() -> None:
        response = await cluster.any_broker(UnregisterBrokerRequest(broker_id=broker_id))
        if response.error_code != ErrorCode.BROKER_ID_NOT_REGISTERED:
            check(response.error_code, f"unregistering broker {broker_id}", response.error_message)

    async def check_unregistered() -> None:
        if broker_id in await describe_brokers(cluster):
            raise RequestFailed(
                ErrorCode.REQUEST_TIMED_OUT, f"unregistering broker {broker_id}", "the broker is still registered"
            )

    await cluster.retry(attempt)
    await cluster.retry(check_unregistered)
