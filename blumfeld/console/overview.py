"""A cached overview of the cluster's topics, brokers and groups, refreshed in the background for all browsers.

Offsets, sizes and groups are fetched in batches, and each of these parts then rests ten times as long as it took.
Thousands of topics therefore cause little broker load, and none while no page is open. Metadata is fetched in every
refresh, so a failed broker shows up promptly. Pages render the cached data immediately: a value is None until it has
been fetched, and `gaps` lists the parts that could not be fetched.

The overview has its own connections, so page requests never wait behind a refresh.

Invariant: cached data is kept while brokers are unreachable; `failure` holds the error and `age_s` the data's age.
"""

from __future__ import annotations

import asyncio
import logging
from array import array
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.client.admin.bulk_queries import Known, Place, offsets, sizes
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST
from blumfeld.client.groups import Groups, Summary
from blumfeld.concurrency import budgets
from blumfeld.concurrency.time_slicing import yield_to_loop
from blumfeld.console.failures import TROUBLES
from blumfeld.console.history import History

if TYPE_CHECKING:
    from blumfeld.env.clock import Clock
    from blumfeld.protocol.messages.metadata import MetadataResponse

_log = logging.getLogger(__name__)

PAUSE_S: Final = 4.0
"""The minimum interval between refreshes."""
REST: Final = 10.0
"""The ratio of the time that a result is cached to the time that it took to fetch."""
AGAIN_S: Final = 1.0
"""The delay before retrying a failed refresh."""
FIRST_S: Final = 0.3
"""How long a page waits for the first refresh, or for the refresh that follows a change."""
ABSENCE_S: Final = 10.0
"""The idle time after which the next page waits for fresh data instead of showing the cached data."""
PATIENCE_S: Final = 2.0
PIECE_MS: Final = 3000
"""The broker timeout of one batch. `RETRY_TIMEOUT_S` limits the retries of a batch."""
RECENT_S: Final = 300.0
"""The maximum age of the previous end offset sample from which a produce rate is computed."""

Ask: TypeAlias = Callable[[int, list[Place]], AsyncIterator[Known]]


@dataclass(slots=True, eq=False)
class Topic:
    """A topic's summary. `leaders`, `starts` and `ends` are indexed by partition; -1 means no leader or unknown."""

    name: str
    id: bytes
    is_internal: bool
    replicas: int
    leaders: array[int]
    leaderless: int
    """The number of partitions without a leader."""
    under_replicated: int
    """The number of under-replicated partitions."""
    starts: array[int]
    ends: array[int]
    records: int | None = None
    """The record count estimated from offsets, which includes compacted records and transaction markers."""
    size: int | None = None
    """The size in bytes of the leader replicas."""
    rate: float | None = None
    """The produce rate in records per second."""
    counted: tuple[float, int] | None = None
    """The time and value of the last sum of the end offsets."""
    lag: int | None = None
    """The largest lag of any group on this topic, or None if no group consumes it."""
    groups: int = 0

    @property
    def partitions(self) -> int:
        """The number of partitions."""
        return len(self.leaders)


@dataclass(slots=True, eq=False)
class Broker:
    """A broker's summary. A broker without a host is offline but still has replicas assigned."""

    id: int
    host: str = ""
    port: int = 0
    rack: str = ""
    leads: int = 0
    replicas: int = 0
    places: list[Place] = field(default_factory=list)
    """The partitions that this broker leads, grouped by topic."""

    @property
    def is_alive(self) -> bool:
        """Whether the cluster metadata lists this broker as online."""
        return bool(self.host)


class Overview:
    """The cached state of a cluster's topics, brokers and groups.

    Args:
        cluster: A client for the overview's exclusive use. `close` closes it.
    """

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster
        self._in_pieces = cluster.patient(PATIENCE_S, PIECE_MS)
        self._clock: Clock = cluster.env.clock
        self._rounds: asyncio.Task[None] | None = None
        self._wanted = asyncio.Event()
        self._told = asyncio.Event()
        """Set once a refresh has succeeded or failed since the last change or idle period."""
        self._looked_at = 0.0
        self._hurry = asyncio.Event()
        self._had: dict[str, float] = {}
        """The time of each part's last successful fetch."""
        self._due: dict[str, float] = {}
        """The time at which each part is next due to be fetched."""
        self.topics: dict[str, Topic] = {}
        self.brokers: dict[int, Broker] = {}
        self.online_broker_count = 0
        """The number of online brokers."""
        self.user_topic_count = 0
        """The number of topics that are not internal."""
        self.leaderless = 0
        self.under_replicated = 0
        """The number of under-replicated partitions in the cluster."""
        self.groups: dict[str, Summary] | None = None
        """The groups by ID, or None until they have been fetched."""
        self.history = History()
        self.failure: Exception | None = None
        """The error of the last refresh, or None if it succeeded."""
        self.gaps: dict[str, str] = {}
        """The error message of each part that could not be fetched."""

    @property
    def is_known(self) -> bool:
        """Whether any refresh has ever succeeded."""
        return bool(self._had)

    @property
    def age_s(self) -> float | None:
        """The age of the oldest cached part, or None if nothing is cached."""
        return self._clock.monotonic() - min(self._had.values()) if self._had else None

    async def look(self) -> None:
        """Request a background refresh for a page view, and wait briefly if the cached data is missing or stale."""
        if self._rounds is None:
            self._rounds = asyncio.get_running_loop().create_task(self._run())
        self._wanted.set()
        now = self._clock.monotonic()
        if now - self._looked_at > ABSENCE_S:
            self._told.clear()
        self._looked_at = now
        if not self._told.is_set():
            with suppress(TimeoutError):  # render the page with the cached data
                async with asyncio.timeout(FIRST_S):
                    await self._told.wait()

    def changed(self) -> None:
        """Mark the cached data as stale after the console changed the cluster, and refresh it early."""
        self._told.clear()
        self._hurry.set()

    async def close(self) -> None:
        """Stop refreshing and close the connections."""
        if self._rounds is not None:
            self._rounds.cancel()
            await asyncio.wait({self._rounds})
        await self._cluster.close()

    async def _run(self) -> None:
        while True:
            await self._wanted.wait()
            self._wanted.clear()
            self._hurry.clear()
            try:
                pause = await self._learn()
            except Exception as error:  # noqa: BLE001  pages show the error, and the next refresh retries
                if not isinstance(error, TROUBLES):
                    _log.exception("Failed to refresh the cluster overview")
                self.failure = error
                pause = AGAIN_S
            if not self._hurry.is_set():  # otherwise this refresh may predate a change
                self._told.set()
            with suppress(TimeoutError):
                async with asyncio.timeout(pause):
                    await self._hurry.wait()

    async def _learn(self) -> float:
        """Refresh the overview once and return the number of seconds to wait before the next refresh."""
        began = self._clock.monotonic()
        await self._take(await self._cluster.metadata())
        self._had["metadata"] = now = self._clock.monotonic()
        self.failure = None
        await self._fill("offsets", self._count)
        await self._fill("sizes", self._weigh)
        await self._fill("groups", self._follow)
        return max(PAUSE_S, REST * (now - began))

    async def _fill(self, what: str, ask: Callable[[], Awaitable[None]]) -> None:
        """Fetch one part of the overview if it is due or a page is waiting for fresh data."""
        began = self._clock.monotonic()
        if began < self._due.get(what, began) and self._told.is_set():
            return
        try:
            await ask()
        except TROUBLES as error:
            self.gaps[what] = str(error)
            self._had.pop(what, None)
        else:
            self.gaps.pop(what, None)
            self._had[what] = now = self._clock.monotonic()
            self._due[what] = now + REST * (now - began)

    async def _take(self, metadata: MetadataResponse) -> None:
        """Rebuild the topics and brokers from a Metadata response, keeping their cached statistics."""
        brokers = {
            each.node_id: Broker(each.node_id, each.host, each.port, each.rack or "") for each in metadata.brokers
        }
        topics = {}
        for number, found in enumerate(metadata.topics):
            if number % budgets.CONSOLE_TOPICS == 0:
                await yield_to_loop()
            if found.name is None:
                continue
            topic = _topic(found, self.topics.get(found.name))
            topics[topic.name] = topic
            led: dict[int, list[int]] = {}
            for partition, leader in enumerate(topic.leaders):
                led.setdefault(leader, []).append(partition)
            for leader, partitions in led.items():
                if leader in brokers:
                    brokers[leader].leads += len(partitions)
                    brokers[leader].places.append((topic.name, partitions))
            for each in found.partitions:
                for replica in each.replica_nodes:
                    if replica not in brokers:
                        brokers[replica] = Broker(replica)
                    brokers[replica].replicas += 1
        self.topics, self.brokers = topics, dict(sorted(brokers.items()))
        self.online_broker_count = len(metadata.brokers)
        self.user_topic_count = sum(not topic.is_internal for topic in topics.values())
        self.leaderless = sum(topic.leaderless for topic in topics.values())
        self.under_replicated = sum(topic.under_replicated for topic in topics.values())

    async def _everywhere(self, ask: Ask, take: Callable[[Topic, int, int], None]) -> list[BaseException]:
        """Query all online brokers concurrently about the partitions that they lead, and return the errors."""
        topics = self.topics

        async def one(broker: Broker) -> None:
            async for name, partition, number in ask(broker.id, broker.places):
                topic = topics.get(name)
                if topic is not None and partition < topic.partitions:
                    take(topic, partition, number)

        answers = await asyncio.gather(
            *(one(each) for each in self.brokers.values() if each.is_alive), return_exceptions=True
        )
        return [answer for answer in answers if answer is not None]

    async def _count(self) -> None:
        """Fetch the start and end offsets, and update each topic's record count and produce rate."""

        def ends(topic: Topic, partition: int, offset: int) -> None:
            topic.ends[partition] = offset

        def starts(topic: Topic, partition: int, offset: int) -> None:
            topic.starts[partition] = offset

        topics = self.topics
        failures = [
            *await self._everywhere(lambda broker, places: offsets(self._in_pieces, broker, places, EARLIEST), starts),
            *await self._everywhere(lambda broker, places: offsets(self._in_pieces, broker, places, LATEST), ends),
        ]
        now = self._clock.monotonic()
        for topic in topics.values():
            if min(topic.ends, default=0) < 0 or min(topic.starts, default=0) < 0:
                topic.records = topic.rate = topic.counted = None
                continue
            total = sum(topic.ends)
            topic.records = total - sum(topic.starts)
            if topic.counted is not None:
                elapsed = now - topic.counted[0]
                topic.rate = max(total - topic.counted[1], 0) / elapsed if 0 < elapsed < RECENT_S else None
            topic.counted = now, total
        if failures:
            raise failures[0]

    async def _weigh(self) -> None:
        weights = dict.fromkeys(self.topics, 0)

        def add(topic: Topic, _: int, number: int) -> None:
            weights[topic.name] += number

        topics = self.topics
        failures = await self._everywhere(lambda broker, places: sizes(self._in_pieces, broker, places), add)
        if failures:
            raise failures[0]
        for name, topic in topics.items():
            topic.size = weights[name]

    async def _follow(self) -> None:
        """Fetch the groups and update the lag of each group and topic."""

        def end(name: str, partition: int) -> int | None:
            topic = self.topics.get(name)
            if topic is None or partition >= topic.partitions or topic.ends[partition] < 0:
                return None
            return topic.ends[partition]

        found = await Groups(self._in_pieces).summaries(end)
        self.groups = {group.group_id: group for group in found}
        self.history.add(self._clock.monotonic(), {group.group_id: group.lag for group in found})
        lags: dict[str, list[int]] = {}
        for group in found:
            for name, lag in group.lags.items():
                lags.setdefault(name, []).append(lag)
        for name, topic in self.topics.items():
            theirs = lags.get(name, ())
            topic.lag, topic.groups = max(theirs, default=None), len(theirs)


def _topic(found: MetadataResponse.Topic, before: Topic | None) -> Topic:
    """Build a topic's summary from its metadata, keeping the statistics of `before` if the topic ID is the same."""
    count = len(found.partitions)
    leaders = array("i", [-1]) * count
    for each in found.partitions:
        if each.partition_index < count:
            leaders[each.partition_index] = each.leader_id
    topic = Topic(
        name=found.name or "",
        id=found.topic_id,
        is_internal=found.is_internal,
        replicas=max((len(each.replica_nodes) for each in found.partitions), default=0),
        leaders=leaders,
        leaderless=sum(leader < 0 for leader in leaders),
        under_replicated=sum(len(each.isr_nodes) < len(each.replica_nodes) for each in found.partitions),
        starts=array("q", [-1]) * count,
        ends=array("q", [-1]) * count,
    )
    if before is not None and before.id == topic.id:
        topic.starts[: before.partitions] = before.starts[:count]
        topic.ends[: before.partitions] = before.ends[:count]
        topic.records, topic.size = before.records, before.size
        topic.rate, topic.counted = before.rate, before.counted
        topic.lag, topic.groups = before.lag, before.groups
    return topic
