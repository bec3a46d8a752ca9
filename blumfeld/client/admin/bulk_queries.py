"""Query one broker for the offsets or sizes of thousands of partitions.

Each query is split into sequential requests, so that no response blocks the broker or this event loop. Partitions for
which the broker returns an error or no data are omitted.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterator, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from blumfeld.client.errors import check
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_log_dirs import DescribeLogDirsRequest
from blumfeld.protocol.offsets import list_offsets_request

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient

PIECE: Final = 250
"""The maximum number of partitions per request. A larger topic is not split and gets a request of its own."""

Place: TypeAlias = tuple[str, Sequence[int]]
"""A topic name with some of the topic's partition indexes."""


class Known(NamedTuple):
    """An offset or a size in bytes that a broker reported for one partition."""

    topic: str
    partition: int
    number: int


async def offsets(
    cluster: ClusterClient, leader: int, places: Sequence[Place], timestamp: int, *, is_stable: bool = False
) -> AsyncGenerator[Known, None]:
    """Yield the offset at `timestamp` (ms, EARLIEST or LATEST) of each given partition that `leader` leads.

    If `is_stable` is true, LATEST is the last stable offset instead of the high watermark.
    """
    for piece in pieces(places):
        request = list_offsets_request(piece, timestamp, read_committed=is_stable)
        answer = await cluster.broker(leader, request)
        for topic in answer.topics:
            for partition in topic.partitions:
                if partition.error_code == ErrorCode.NONE:
                    yield Known(topic.name, partition.partition_index, partition.offset)


async def sizes(cluster: ClusterClient, broker: int, places: Sequence[Place]) -> AsyncGenerator[Known, None]:
    """Yield the size in bytes of each given replica on a broker. Raise RequestFailed if access is denied."""
    for piece in pieces(places):
        topics = [DescribeLogDirsRequest.Topic(topic=name, partitions=list(partitions)) for name, partitions in piece]
        answer = await cluster.broker(broker, DescribeLogDirsRequest(topics=topics))
        check(answer.error_code, f"describing replica sizes on broker {broker}")
        for directory in answer.results:
            for topic in directory.topics:
                for partition in topic.partitions:
                    if not partition.is_future_key:
                        yield Known(topic.name, partition.partition_index, partition.partition_size)


def pieces(places: Sequence[Place]) -> Iterator[list[Place]]:
    """Split the topics into batches of at most PARTITIONS_PER_REQUEST partitions, without splitting a topic."""
    piece: list[Place] = []
    count = 0
    for place in places:
        if piece and count + len(place[1]) > PIECE:
            yield piece
            piece, count = [], 0
        piece.append(place)
        count += len(place[1])
    if piece:
        yield piece
