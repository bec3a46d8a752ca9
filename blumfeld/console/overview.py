"""A cached overview of the cluster's topics, brokers and groups, refreshed in the background for all browsers.

The overview has three parts besides the metadata: offsets, sizes and groups. Each part is fetched in batches, and is
then cached for ten times as long as a fetch takes. The load on the brokers therefore stays low even with thousands of
topics. No refresh runs while no page is open. Metadata is fetched in every refresh, so a failed broker shows up
promptly. Pages render the cached data immediately: a value is None until it has been fetched, and `gaps` lists the
parts that could not be fetched. An offset or size that a refresh does not get is unknown, and so is each total of it.

The overview has its own connections, so page requests never wait behind a refresh.

Invariant: cached data is kept while no broker is reachable; `failure` holds the error and `age_s` the data's age.
"""

from __future__ import annotations

import asyncio
import logging
from array import array
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

from blumfeld.client.admin.bulk_queries import PartitionValue, TopicPartitions, list_offsets, sizes
from blumfeld.client.admin.gaps import Gaps
from blumfeld.client.admin.group_report import GroupReport, ReportedGroup
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.consumer.consumer import EARLIEST, LATEST
from blumfeld.concurrency import budgets
from blumfeld.concurrency.time_slicing import yield_to_loop
from blumfeld.console.failures import CLUSTER_ERRORS
from blumfeld.console.history import LagHistory
from blumfeld.console.progress import Progress

if TYPE_CHECKING:
    from blumfeld.env.clock import Clock
    from blumfeld.protocol.messages.metadata import MetadataResponse

_log = logging.getLogger(__name__)

MIN_INTERVAL_S: Final = 4.0
"""The minimum interval between refreshes."""
REST_FACTOR: Final = 10.0
"""The ratio of a result's cache lifetime to the time that it usually takes to fetch."""
RETRY_DELAY_S: Final = 1.0
"""The delay before retrying a failed refresh."""
PAGE_WAIT_S: Final = 0.3
"""How long a page waits for the cluster overview to be refreshed.

This applies to the first refresh and to the refresh that follows a change.
"""
IDLE_S: Final = 10.0
"""The idle time after which the cached overview is considered stale.

If no page was viewed for this long, the next page waits for a refresh.
"""
RETRY_TIMEOUT_S: Final = 2.0
BATCH_TIMEOUT_MS: Final = 3000
"""The timeout of the broker requests for one batch of partitions or groups.

`RETRY_TIMEOUT_S` limits how long a failed batch is retried.
"""
MAX_RATE_WINDOW_S: Final = 300.0
"""The maximum age of the previous end offset sample from which a produce rate is computed."""

PartitionQuery: TypeAlias = Callable[[int, list[TopicPartitions]], AsyncIterator[PartitionValue]]


@dataclass(slots=True, eq=False)
class Topic:
    """A topic's summary.

    `leaders`, `starts` and `ends` hold each partition's leader ID, start offset and end offset. The value -1 means that
    the partition has no leader or that the offset is unknown.
    """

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
    last_end_sample: tuple[float, int] | None = None
    """The previous measurement from which the produce rate is computed: its time and the sum of the end offsets."""
    lag: int | None = None
    """The largest lag of any group on this topic, or None if that is unknown or no group consumes it."""
    readers: list[ReportedGroup] = field(default_factory=list)
    """The groups that have a committed offset or an assignment in this topic."""

    @property
    def groups(self) -> int:
        """The number of groups that read the topic."""
        return len(self.readers)

    @property
    def partitions(self) -> int:
        """The number of partitions."""
        return len(self.leaders)


@dataclass(slots=True, eq=False)
class Broker:
    """A broker's summary. `host` is empty for an offline broker that still has replicas assigned to it."""

    id: int
    host: str = ""
    port: int = 0
    rack: str = ""
    leads: int = 0
    replicas: int = 0
    led_partitions: list[TopicPartitions] = field(default_factory=list)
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
        self._batch_client = cluster.with_timeouts(RETRY_TIMEOUT_S, BATCH_TIMEOUT_MS)
        self._clock: Clock = cluster.env.clock
        self._refresh_task: asyncio.Task[None] | None = None
        self._refresh_requested = asyncio.Event()
        self._is_fresh = asyncio.Event()
        """An event that is set while the cached data is fresh.

        A finished refresh sets the event. It is cleared when the data becomes stale.
        """
        self._last_view_at = 0.0
        self._invalidated = asyncio.Event()
        self._fetched_at: dict[str, float] = {}
        """The time of the last successful fetch of each part of the overview, such as offsets or groups."""
        self._due_at: dict[str, float] = {}
        """The time at which each part of the overview is due to be fetched again."""
        self._last_duration_s: dict[str, float] = {}
        """How long the last successful fetch of each part took."""
        self.topics: dict[str, Topic] = {}
        self.brokers: dict[int, Broker] = {}
        self.online_broker_count = 0
        """The number of online brokers."""
        self.user_topic_count = 0
        """The number of topics that are not internal."""
        self.leaderless = 0
        self.under_replicated = 0
        """The number of under-replicated partitions in the cluster."""
        self.internal_leaderless = 0
        self.internal_under_replicated = 0
        """How many of those partitions belong to internal topics, which the list of topics hides."""
        self.groups: dict[str, ReportedGroup] | None = None
        """The groups by ID, or None until they have been fetched."""
        self.has_all_groups = False
        """Whether `groups` has the groups of every coordinator, and the user may describe each of them."""
        self.group_gaps: list[str] = []
        """A sentence about each group or lag that the last refresh could not read."""
        self.silent_brokers: list[int] = []
        """The brokers that the metadata lists, but that do not accept a connection."""
        self.history = LagHistory()
        self.progress = Progress()
        self.failure: Exception | None = None
        """The error of the last refresh, or None if it succeeded."""
        self.gaps: dict[str, str] = {}
        """The error message for each part of the overview that could not be fetched."""

    @property
    def is_known(self) -> bool:
        """Whether any refresh has ever succeeded."""
        return bool(self._fetched_at)

    @property
    def age_s(self) -> float | None:
        """The age in seconds of the oldest data in the overview, or None if nothing is cached."""
        return self._clock.monotonic() - min(self._fetched_at.values()) if self._fetched_at else None

    async def ensure_fresh(self) -> None:
        """Request a background refresh of the overview. This is called for every page view.

        If the cached data is missing or stale, wait up to `PAGE_WAIT_S` seconds for the refresh.
        """
        if self._refresh_task is None:
            self._refresh_task = asyncio.get_running_loop().create_task(self._run())
        self._refresh_requested.set()
        now = self._clock.monotonic()
        if now - self._last_view_at > IDLE_S:
            self._is_fresh.clear()
        self._last_view_at = now
        if not self._is_fresh.is_set():
            with suppress(TimeoutError):  # render the page with the cached data
                async with asyncio.timeout(PAGE_WAIT_S):
                    await self._is_fresh.wait()

    def invalidate(self) -> None:
        """Mark the cached data as stale after the console changed the cluster, and refresh it early."""
        self._is_fresh.clear()
        self._invalidated.set()

    async def close(self) -> None:
        """Stop refreshing and close the connections."""
        if self._refresh_task is not None:
            self._refresh_task.cancel()
            await asyncio.wait({self._refresh_task})
        await self._cluster.close()

    async def _run(self) -> None:
        while True:
            await self._refresh_requested.wait()
            self._refresh_requested.clear()
            self._invalidated.clear()
            try:
                delay_s = await self._refresh()
            except Exception as error:  # noqa: BLE001  pages show the error, and the next refresh retries
                if not isinstance(error, CLUSTER_ERRORS):
                    _log.exception("Failed to refresh the cluster overview")
                self.failure = error
                delay_s = RETRY_DELAY_S
            if not self._invalidated.is_set():  # otherwise this refresh may predate a change
                self._is_fresh.set()
            with suppress(TimeoutError):
                async with asyncio.timeout(delay_s):
                    await self._invalidated.wait()

    async def _refresh(self) -> float:
        """Refresh the overview once and return the number of seconds to wait before the next refresh."""
        started_at = self._clock.monotonic()
        await self._apply_metadata(await self._cluster.metadata())
        self._fetched_at["metadata"] = now = self._clock.monotonic()
        self.failure = None
        await self._refresh_part("offsets", self._refresh_offsets)
        await self._refresh_part("sizes", self._refresh_sizes)
        await self._refresh_part("groups", self._refresh_groups)
        return max(MIN_INTERVAL_S, self._lifetime_s("metadata", now - started_at))

    def _lifetime_s(self, part: str, duration_s: float) -> float:
        """Record how long a fetch of this part took, and return how long to cache its result.

        The shorter of the last two fetches counts. A single slow fetch usually means that a broker has stalled or
        failed, which is when pages most need current data.
        """
        previous_s = self._last_duration_s.get(part, 0.0)
        self._last_duration_s[part] = duration_s
        return REST_FACTOR * min(previous_s, duration_s)

    async def _refresh_part(self, part: str, fetch: Callable[[], Awaitable[None]]) -> None:
        """Refresh one part of the overview: the offsets, the sizes or the groups.

        The part is fetched only if its cached data has expired or a page is waiting for fresh data.
        """
        started_at = self._clock.monotonic()
        if started_at < self._due_at.get(part, started_at) and self._is_fresh.is_set():
            return
        try:
            await fetch()
        except CLUSTER_ERRORS as error:
            self.gaps[part] = str(error)
            self._fetched_at.pop(part, None)
        else:
            self.gaps.pop(part, None)
            self._fetched_at[part] = now = self._clock.monotonic()
            self._due_at[part] = now + self._lifetime_s(part, now - started_at)

    async def _apply_metadata(self, metadata: MetadataResponse) -> None:
        """Rebuild the topics and brokers from a Metadata response, keeping their cached statistics."""
        brokers = {
            item.node_id: Broker(item.node_id, item.host, item.port, item.rack or "") for item in metadata.brokers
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
                    brokers[leader].led_partitions.append((topic.name, partitions))
            for item in found.partitions:
                for replica in item.replica_nodes:
                    if replica not in brokers:
                        brokers[replica] = Broker(replica)
                    brokers[replica].replicas += 1
        self.topics, self.brokers = topics, dict(sorted(brokers.items()))
        self.online_broker_count = len(metadata.brokers)
        self.user_topic_count = sum(not topic.is_internal for topic in topics.values())
        self.leaderless = sum(topic.leaderless for topic in topics.values())
        self.under_replicated = sum(topic.under_replicated for topic in topics.values())
        internal = [topic for topic in topics.values() if topic.is_internal]
        self.internal_leaderless = sum(topic.leaderless for topic in internal)
        self.internal_under_replicated = sum(topic.under_replicated for topic in internal)

    async def _query_leaders(
        self, fetch: PartitionQuery, store: Callable[[Topic, int, int], None]
    ) -> list[BaseException]:
        """Call `fetch` concurrently for each online broker and the partitions that it leads.

        Pass each partition's result to `store`, and return the exceptions of the calls that failed.
        """
        topics = self.topics

        async def query_broker(broker: Broker) -> None:
            async for name, partition, number in fetch(broker.id, broker.led_partitions):
                topic = topics.get(name)
                if topic is not None and partition < topic.partitions:
                    store(topic, partition, number)

        results = await asyncio.gather(
            *(query_broker(item) for item in self.brokers.values() if item.is_alive), return_exceptions=True
        )
        return [result for result in results if result is not None]

    async def _refresh_offsets(self) -> None:
        """Fetch the start and end offsets, and update each topic's record count and produce rate."""

        topics = self.topics
        starts, ends = ({name: array("q", [-1]) * topic.partitions for name, topic in topics.items()} for _ in range(2))

        async def query(timestamp: int, offsets: dict[str, array[int]]) -> list[BaseException]:
            def store(topic: Topic, partition: int, offset: int) -> None:
                offsets[topic.name][partition] = offset

            return await self._query_leaders(partial(list_offsets, self._batch_client, timestamp=timestamp), store)

        failures = [*await query(EARLIEST, starts), *await query(LATEST, ends)]
        now = self._clock.monotonic()
        for name, topic in topics.items():
            topic.starts, topic.ends = starts[name], ends[name]
            if min(topic.ends, default=0) < 0 or min(topic.starts, default=0) < 0:
                topic.records = topic.rate = topic.last_end_sample = None
                continue
            total = sum(topic.ends)
            topic.records = total - sum(topic.starts)
            if topic.last_end_sample is not None:
                elapsed = now - topic.last_end_sample[0]
                topic.rate = (
                    max(total - topic.last_end_sample[1], 0) / elapsed if 0 < elapsed < MAX_RATE_WINDOW_S else None
                )
            topic.last_end_sample = now, total
        if failures:
            raise failures[0]

    async def _refresh_sizes(self) -> None:
        found: dict[str, list[int]] = {name: [] for name in self.topics}

        def add(topic: Topic, _: int, number: int) -> None:
            found[topic.name].append(number)

        topics = self.topics
        failures = await self._query_leaders(
            lambda broker, led_partitions: sizes(self._batch_client, broker, led_partitions), add
        )
        for name, topic in topics.items():
            topic.size = sum(found[name]) if len(found[name]) == topic.partitions else None
        if failures:
            raise failures[0]

    async def _refresh_groups(self) -> None:
        """Fetch the groups and update the lag of each group and topic."""

        gaps = Gaps(self._batch_client, RETRY_TIMEOUT_S)

        def known_ends(partitions: Collection[tuple[str, int]]) -> dict[tuple[str, int], int | None]:
            ends: dict[tuple[str, int], int | None] = {}
            for name, index in partitions:
                if (topic := self.topics.get(name)) is not None and index < topic.partitions:
                    ends[name, index] = topic.ends[index] if topic.ends[index] >= 0 else None
                    if topic.ends[index] < 0:
                        gaps.note_unanswered("the end offset", {(name, index): topic.leaders[index]})
            return ends

        report = GroupReport(gaps)
        found = await report.summaries(known_ends=known_ends)
        await report.note_if_unlisted()
        self.has_all_groups = report.is_complete and not report.denied
        self.group_gaps = gaps.lines()
        self.silent_brokers = sorted(gaps.silent_brokers)
        self.groups = {group.group_id: replace(group, committed={}) for group in found}  # pages need no offsets
        self.history.add(self._clock.monotonic(), {group.group_id: group.known_lag() for group in found})
        await self.progress.refresh(self._batch_client, found, self.topics)
        readers: dict[str, list[ReportedGroup]] = {}
        for group in self.groups.values():
            for name in group.topics:
                readers.setdefault(name, []).append(group)
        for name, topic in self.topics.items():
            topic.readers = readers.get(name, [])
            lags = [group.known_lag([name]) for group in topic.readers if name in group.lags]
            is_known = self.has_all_groups and None not in lags
            topic.lag = max((lag or 0 for lag in lags), default=None) if is_known else None


def _topic(found: MetadataResponse.Topic, before: Topic | None) -> Topic:
    """Build a topic's summary from its metadata.

    The statistics are copied from the previous summary, `before`, unless the topic ID has changed.
    """
    count = len(found.partitions)
    leaders = array("i", [-1]) * count
    for item in found.partitions:
        if item.partition_index < count:
            leaders[item.partition_index] = item.leader_id
    topic = Topic(
        name=found.name or "",
        id=found.topic_id,
        is_internal=found.is_internal,
        replicas=max((len(item.replica_nodes) for item in found.partitions), default=0),
        leaders=leaders,
        leaderless=sum(leader < 0 for leader in leaders),
        under_replicated=sum(len(item.isr_nodes) < len(item.replica_nodes) for item in found.partitions),
        starts=array("q", [-1]) * count,
        ends=array("q", [-1]) * count,
    )
    if before is not None and before.id == topic.id:
        topic.starts[: before.partitions] = before.starts[:count]
        topic.ends[: before.partitions] = before.ends[:count]
        topic.records, topic.size = before.records, before.size
        topic.rate, topic.last_end_sample = before.rate, before.last_end_sample
        topic.lag, topic.readers = before.lag, before.readers
        for index in (index for index, leader in enumerate(leaders) if leader < 0) if topic.leaderless else ():
            topic.starts[index] = topic.ends[index] = -1
            topic.records = topic.size = topic.rate = None
    return topic
