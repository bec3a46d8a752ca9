"""Track the consumer's positions, prefetch records, and return the records in order.

The fetcher has its own connections to the leaders, so that long polls do not delay other requests. It is independent of
groups: the caller provides the partitions and their starting offsets.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final

from blumfeld.client.consumer.consumer import Consumed, Consumer
from blumfeld.client.errors import ClientError, NoBroker, RequestFailed
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.rpc.node_client import Link, LinkError

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.client.consumer.membership import Partition

RETRY_S: Final = 0.05

Locate = Callable[[Collection["Partition"], bool], Awaitable[Mapping["Partition", int]]]
"""A callback that returns starting offsets for partitions. Its flag is true if the positions are out of range."""


@dataclass(slots=True, eq=False)
class _Reading:
    """The fetch state of one assigned partition."""

    position: int | None = None
    """The offset of the next record to return, or None if the position must be looked up."""
    fetched: deque[Consumed] = field(default_factory=deque)
    following: int = -1
    """The offset at which the next fetch starts."""
    is_asked: bool = False
    is_lost: bool = False
    """Whether the last fetch failed with OFFSET_OUT_OF_RANGE."""


class Reader:
    """A prefetching reader for a changing set of partitions.

    Args:
        locate: Returns the starting offsets of partitions.
        on_progress: Called when records or an error may be available.
    """

    def __init__(
        self, cluster: ClusterClient, locate: Locate, on_news: Callable[[], None], *, read_committed: bool
    ) -> None:
        self._cluster = cluster
        self._consumer = Consumer(cluster, read_committed=read_committed)
        self._locate = locate
        self._on_news = on_news
        self._readings: dict[Partition, _Reading] = {}
        self._leaders: dict[Partition, int] = {}
        self._epochs: dict[Partition, int] = {}
        """The leader epochs. Without them, a former leader with an empty log would report OFFSET_OUT_OF_RANGE."""
        self._connections: dict[int, Link] = {}
        self._topic_ids: dict[str, bytes] = {}
        self._tasks: dict[asyncio.Task[None], None] = {}  # An ordered set, for deterministic cancellation.
        self._failure: Exception | None = None

    @property
    def partitions(self) -> frozenset[Partition]:
        """The partitions that are being read."""
        return frozenset(self._readings)

    @property
    def positions(self) -> dict[Partition, int]:
        """The offset of the next record in each partition whose position is known."""
        return {place: reading.position for place, reading in self._readings.items() if reading.position is not None}

    def add(self, partitions: Collection[Partition]) -> None:
        """Start reading the given partitions."""
        for place in sorted(partitions):
            self._readings.setdefault(place, _Reading())

    def remove(self, partitions: Collection[Partition]) -> None:
        """Stop reading the given partitions and discard their buffered records."""
        for place in partitions:
            self._readings.pop(place, None)

    def seek(self, place: Partition, position: int) -> None:
        """Set the position of a partition and discard its buffered records."""
        self._readings[place] = _Reading(position, following=position)

    def take(self, limit: int) -> list[Consumed]:
        """Return up to `limit` buffered records and advance the positions. Raise any error of a background fetch."""
        if self._failure is not None:
            failure, self._failure = self._failure, None
            raise failure
        taken: list[Consumed] = []
        for place, reading in list(self._readings.items()):
            while reading.fetched and len(taken) < limit:
                taken.append(reading.fetched.popleft())
            if reading.position is not None:
                reading.position = reading.fetched[0].offset if reading.fetched else reading.following
            if taken and taken[-1].partition == place[1] and taken[-1].topic == place[0]:
                self._readings[place] = self._readings.pop(place)  # Serve the other partitions first next time.
        return taken

    def fetch(self) -> None:
        """Start background requests for the partitions that have no buffered records."""
        idle = {place: reading for place, reading in self._readings.items() if not reading.is_asked}
        unplaced = [place for place, reading in idle.items() if reading.position is None]
        if unplaced:
            self._ask(unplaced, partial(self._place, unplaced))
        wanted = [place for place, reading in idle.items() if reading.position is not None and not reading.fetched]
        by_leader: dict[int, list[Partition]] = {}
        for place in wanted:
            if place in self._leaders:
                by_leader.setdefault(self._leaders[place], []).append(place)
        for leader, places in by_leader.items():
            self._ask(places, partial(self._fetch, leader, places))
        unknown = [place for place in wanted if place not in self._leaders]
        if unknown:
            self._ask(unknown, partial(self._find, unknown))

    async def close(self) -> None:
        """Cancel the requests in flight and close the connections."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for leader in list(self._connections):
            self._disconnect(leader)

    # --- Background requests ---

    def _ask(self, places: Collection[Partition], work: Callable[[], Awaitable[None]]) -> None:
        readings = [self._readings[place] for place in places]
        for reading in readings:
            reading.is_asked = True
        task = asyncio.get_running_loop().create_task(self._asked(places, readings, work))
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)

    async def _asked(
        self, places: Collection[Partition], readings: list[_Reading], work: Callable[[], Awaitable[None]]
    ) -> None:
        try:
            await work()
        except (NoBroker, LinkError):
            self._forget(places)
            await asyncio.sleep(RETRY_S)
        except RequestFailed as error:
            self._forget(places)
            if error.code.retriable:
                await asyncio.sleep(RETRY_S)
            else:
                self._failure = error
        except (ClientError, ProtocolError, ValueError) as error:
            self._failure = error
        finally:
            for reading in readings:
                reading.is_asked = False
        self._on_news()

    def _forget(self, places: Collection[Partition]) -> None:
        for place in places:
            self._leaders.pop(place, None)

    def _disconnect(self, leader: int) -> None:
        connection = self._connections.pop(leader, None)
        if connection is not None:
            connection.close()

    async def _place(self, places: list[Partition]) -> None:
        readings = {place: self._readings[place] for place in places}
        for is_lost in (False, True):
            asked = [place for place, reading in readings.items() if reading.is_lost == is_lost]
            for place, position in (await self._locate(asked, is_lost)).items() if asked else ():
                reading = readings[place]
                if self._readings.get(place) is reading:
                    reading.position = reading.following = position
                    reading.is_lost = False

    async def _find(self, places: list[Partition]) -> None:
        """Look up the leaders of the given partitions."""
        wanted = set(places)
        for topic in (await self._cluster.metadata(sorted({topic for topic, _ in places}))).topics:
            self._topic_ids[topic.name or ""] = topic.topic_id
            for partition in topic.partitions:
                place = topic.name or "", partition.partition_index
                if place in wanted and partition.leader_id >= 0:
                    self._leaders[place], self._epochs[place] = partition.leader_id, partition.leader_epoch
                    wanted.discard(place)
        if wanted:
            await asyncio.sleep(RETRY_S)

    async def _fetch(self, leader: int, places: list[Partition]) -> None:
        readings = {place: self._readings[place] for place in places}
        positions = {place: reading.following for place, reading in readings.items()}
        topic_ids = {topic: self._topic_ids[topic] for topic, _ in places}
        epochs = {place: self._epochs[place] for place in places}
        has_moved = False
        connection = self._connections.get(leader)
        if connection is None:
            connection = self._connections[leader] = self._cluster.connection_to(leader)
        try:
            answer = await self._consumer.fetch(leader, topic_ids, positions, connection, epochs)
        except LinkError:
            self._disconnect(leader)  # The broker may come back at another address.
            raise
        for found in answer:
            place = found.topic, found.partition
            reading = readings[place]
            if self._readings.get(place) is not reading:
                continue  # The partition was removed or repositioned during the fetch.
            if found.code == ErrorCode.NONE:
                reading.fetched.extend(found.records)
                reading.following = found.following
                if not reading.fetched:
                    reading.position = found.following
            elif found.code == ErrorCode.OFFSET_OUT_OF_RANGE:
                reading.position, reading.is_lost = None, True
            elif found.code.retriable:
                self._forget([place])
                has_moved = True
            else:
                raise RequestFailed(found.code, f"fetching {found.topic}-{found.partition}")
        if has_moved:
            await asyncio.sleep(RETRY_S)
