"""Questions to one broker about thousands of its partitions: where they end, how large they are.

Asked in pieces, one after the other: an answer holds up neither the broker nor this loop. What a broker does not know,
or does not tell us, is left out.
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
"""Partitions in one request; a topic that has more is asked about at once."""

Place: TypeAlias = tuple[str, Sequence[int]]
"""A topic, and some of its partitions."""


class Known(NamedTuple):
    """What a broker told of one partition: an offset, or a number of bytes."""

    topic: str
    partition: int
    number: int


async def offsets(
    cluster: ClusterClient, leader: int, places: Sequence[Place], timestamp: int, *, is_stable: bool = False
) -> AsyncGenerator[Known, None]:
    """The offset at `timestamp` (ms, EARLIEST or LATEST) of partitions that `leader` leads.

    `is_stable`: the end is where readers of committed records get to.
    """
    for piece in pieces(places):
        request = list_offsets_request(piece, timestamp, read_committed=is_stable)
        answer = await cluster.broker(leader, request)
        for topic in answer.topics:
            for partition in topic.partitions:
                if partition.error_code == ErrorCode.NONE:
                    yield Known(topic.name, partition.partition_index, partition.offset)


async def sizes(cluster: ClusterClient, broker: int, places: Sequence[Place]) -> AsyncGenerator[Known, None]:
    """The bytes of a broker's replicas. Raises RequestFailed where we may not know."""
    for piece in pieces(places):
        topics = [DescribeLogDirsRequest.Topic(topic=name, partitions=list(partitions)) for name, partitions in piece]
        answer = await cluster.broker(broker, DescribeLogDirsRequest(topics=topics))
        check(answer.error_code, f"sizes at broker {broker}")
        for directory in answer.results:
            for topic in directory.topics:
                for partition in topic.partitions:
                    if not partition.is_future_key:
                        yield Known(topic.name, partition.partition_index, partition.partition_size)


def pieces(places: Sequence[Place]) -> Iterator[list[Place]]:
    """Places in as many requests as it takes."""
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
