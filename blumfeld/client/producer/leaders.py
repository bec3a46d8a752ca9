"""Find the leaders to which a producer sends its batches.

A Metadata response describes all partitions of a topic, so one request per batch would cost time in the square of their
number. The partitions therefore share a response, but only briefly: a batch with acks=0 that reaches a former leader is
lost without an error, and only fresh metadata shows that a cluster has been restored.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.client.errors import check, no_such_partition
from blumfeld.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.messages.metadata import MetadataResponse

MAX_AGE_S: Final = 0.25


class Destination(NamedTuple):
    """The leader and topic ID to which a partition's batches are sent."""

    leader: int
    topic_id: bytes


class _Topic(NamedTuple):
    topic_id: bytes
    partitions: dict[int, MetadataResponse.Topic.Partition]
    expires_at: float


class Leaders:
    """The recent metadata of a producer's topics, with at most one lookup in flight for each topic."""

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster
        self._topics: dict[str, _Topic] = {}
        """In the order of expiry."""
        self._lookups: dict[str, asyncio.Future[_Topic | Exception]] = {}

    def update(self, metadata: MetadataResponse.Topic) -> None:
        """Store a topic's metadata, which must have been received just now, and discard what has expired."""
        name, now = metadata.name or "", self._cluster.env.clock.monotonic()
        partitions = {partition.partition_index: partition for partition in metadata.partitions}
        self.discard(name)
        self._topics[name] = _Topic(metadata.topic_id, partitions, now + MAX_AGE_S)
        while self._topics[oldest := next(iter(self._topics))].expires_at < now:
            del self._topics[oldest]

    def discard(self, name: str) -> None:
        """Discard a topic's metadata, because a request that relied on it has failed."""
        self._topics.pop(name, None)

    def known(self, name: str, index: int) -> Destination | None:
        """Return a partition's destination if recent metadata names its leader."""
        topic = self._topics.get(name)
        if topic is None or topic.expires_at < self._cluster.env.clock.monotonic():
            return None
        partition = topic.partitions.get(index)
        if partition is None or partition.error_code != ErrorCode.NONE:
            return None
        return Destination(partition.leader_id, topic.topic_id)

    async def look_up(self, name: str, index: int) -> Destination:
        """Return a partition's destination from a new Metadata response, without retrying.

        Raises the errors of `ClusterClient.topic_now`, and ValueError if the topic has no such partition.
        """
        topic = await self._shared_lookup(name)
        if index not in topic.partitions:
            raise no_such_partition(name, index, topic.partitions)
        partition = topic.partitions[index]
        check(partition.error_code, f"{name}-{index}")
        return Destination(partition.leader_id, topic.topic_id)

    async def _shared_lookup(self, name: str) -> _Topic:
        """Wait for the topic's lookup in flight. Send the request if there is none, or if its sender is cancelled."""
        while (lookup := self._lookups.get(name)) is not None:
            await asyncio.wait([lookup])
            if not lookup.cancelled():
                break
        else:
            lookup = self._lookups[name] = asyncio.get_running_loop().create_future()
            try:
                self.update(await self._cluster.topic_now(name, leading=()))
                lookup.set_result(self._topics[name])
            except Exception as error:  # noqa: BLE001  - each waiter raises it
                lookup.set_result(error)
            finally:
                del self._lookups[name]
                lookup.cancel()  # no effect if it has a result
        if isinstance(result := lookup.result(), Exception):
            raise result
        return result
