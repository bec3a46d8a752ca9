"""Query one broker for the offsets or sizes of thousands of partitions.

Each query is split into sequential requests, so that no response blocks the broker or this event loop. Partitions for
which the broker returns an error or no data are omitted. `request_offsets` is a single request, and keeps the errors.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from blumfeld.client.errors import check
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_log_dirs import DescribeLogDirsRequest
from blumfeld.protocol.offsets import list_offsets_request

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.messages.list_offsets import ListOffsetsResponse

PARTITIONS_PER_REQUEST: Final = 250
"""The maximum number of partitions per request. A larger topic is not split and gets a request of its own."""

TopicPartitions: TypeAlias = tuple[str, Sequence[int]]
"""A topic name with some of the topic's partition indexes."""


class PartitionValue(NamedTuple):
    """An offset or a size in bytes that a broker reported for one partition."""

    topic: str
    partition: int
    number: int


async def list_offsets(
    cluster: ClusterClient,
    leader: int,
    topic_partitions: Sequence[TopicPartitions],
    timestamp: int,
    *,
    is_stable: bool = False,
) -> AsyncGenerator[PartitionValue, None]:
    """Query the broker whose ID is `leader`, and yield each given partition's offset at `timestamp`.

    `timestamp` is a time in ms, EARLIEST or LATEST. If `is_stable` is true, LATEST is the last stable offset instead of
    the high watermark.
    """
    for batch in split_requests(topic_partitions):
        results = await request_offsets(cluster, leader, batch, timestamp, read_committed=is_stable)
        for topic, entry in results:
            if entry.error_code == ErrorCode.NONE:
                yield PartitionValue(topic, entry.partition_index, entry.offset)


async def request_offsets(
    cluster: ClusterClient, leader: int, led: Iterable[TopicPartitions], timestamp: int, *, read_committed: bool = False
) -> list[tuple[str, ListOffsetsResponse.Topic.Partition]]:
    """Send one ListOffsets request, and return each partition's topic and result, which can be an error."""
    response = await cluster.broker(leader, list_offsets_request(led, timestamp, read_committed=read_committed))
    return [(topic.name, entry) for topic in response.topics for entry in topic.partitions]


async def sizes(
    cluster: ClusterClient, broker: int, topic_partitions: Sequence[TopicPartitions]
) -> AsyncGenerator[PartitionValue, None]:
    """Yield the size in bytes of each given replica on a broker. Raise RequestFailed if access is denied."""
    for batch in split_requests(topic_partitions):
        topics = [DescribeLogDirsRequest.Topic(topic=name, partitions=list(partitions)) for name, partitions in batch]
        response = await cluster.broker(broker, DescribeLogDirsRequest(topics=topics))
        check(response.error_code, f"describing replica sizes on broker {broker}")
        for directory in response.results:
            for topic in directory.topics:
                for partition in topic.partitions:
                    if not partition.is_future_key:
                        yield PartitionValue(topic.name, partition.partition_index, partition.partition_size)


def split_requests(topic_partitions: Sequence[TopicPartitions]) -> Iterator[list[TopicPartitions]]:
    """Split the topics into chunks of at most PARTITIONS_PER_REQUEST partitions, and yield one chunk per request.

    A topic is never split, so a topic that exceeds the limit forms a chunk of its own.
    """
    batch: list[TopicPartitions] = []
    count = 0
    for entry in topic_partitions:
        if batch and count + len(entry[1]) > PARTITIONS_PER_REQUEST:
            yield batch
            batch, count = [], 0
        batch.append(entry)
        count += len(entry[1])
    if batch:
        yield batch
