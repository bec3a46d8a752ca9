"""The whole cluster at a glance: topics, brokers and groups, asked for in rounds that all browsers share.

A round asks in pieces, and each part of it rests ten times as long as it took: thousands of topics cost the brokers a
trickle, and nothing while nobody looks. Who leads what is told in every round, so a lost broker is seen at once. Pages
show what is known, at once: what is missing is None until its answer comes, and what cannot be had is named in `gaps`.

Owns its own connections: what pages ask does not wait behind a round. Invariant: what was known stays while brokers are
silent, and `failure` says since when and why.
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
"""Between rounds, at least."""
REST: Final = 10.0
"""How much longer than an answer takes it is kept."""
AGAIN_S: Final = 1.0
"""Until brokers that do not answer are asked again."""
FIRST_S: Final = 0.3
"""How long a page waits for the first answer, or for one that knows what was changed just now."""
ABSENCE_S: Final = 10.0
"""Who looks again after that wants to see what is, not what was."""
PATIENCE_S: Final = 2.0
PIECE_MS: Final = 3000
"""How long what is asked in pieces is tried again, and a broker may take for a piece."""
RECENT_S: Final = 300.0
"""How long ago offsets may have been added up for a rate that is one of now."""

Ask: TypeAlias = Callable[[int, list[Place]], AsyncIterator[Known]]


@dataclass(slots=True, eq=False)
class Topic:
    """One topic. Of its partitions there are the leaders (-1: none), where logs begin and end (-1: nobody knows)."""

    name: str
    id: bytes
    is_internal: bool
    replicas: int
    leaders: array[int]
    leaderless: int
    """Partitions that nobody leads: nothing is written or read there."""
    incomplete: int
    """Partitions of which a replica is not in sync."""
    starts: array[int]
    ends: array[int]
    records: int | None = None
    """By the offsets; what compaction and transactions took out is counted, too."""
    size: int | None = None
    """Bytes of one copy."""
    rate: float | None = None
    """Records that come in a second."""
    counted: tuple[float, int] | None = None
    """When ends were added up last, and to what."""
    lag: int | None = None
    """Of the group that is furthest behind; None: no group reads it."""
    groups: int = 0

    @property
    def partitions(self) -> int:
        """How many."""
        return len(self.leaders)


@dataclass(slots=True, eq=False)
class Broker:
    """One broker. Without a host it does not live, but has replicas."""

    id: int
    host: str = ""
    port: int = 0
    rack: str = ""
    leads: int = 0
    replicas: int = 0
    places: list[Place] = field(default_factory=list)
    """What it leads."""

    @property
    def is_alive(self) -> bool:
        """Whether the others hear of it."""
        return bool(self.host)


class Overview:
    """What is known of a cluster.

    Args:
        cluster: its client, whose links are this one's alone; closed with it.
    """

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster
        self._in_pieces = cluster.patient(PATIENCE_S, PIECE_MS)
        self._clock: Clock = cluster.env.clock
        self._rounds: asyncio.Task[None] | None = None
        self._wanted = asyncio.Event()
        self._told = asyncio.Event()
        """A round has ended, well or not, since something was changed by us, or somebody came."""
        self._looked_at = 0.0
        self._hurry = asyncio.Event()
        self._had: dict[str, float] = {}
        """When each part was known last."""
        self._due: dict[str, float] = {}
        """When it is asked for again."""
        self.topics: dict[str, Topic] = {}
        self.brokers: dict[int, Broker] = {}
        self.living = 0
        """Brokers."""
        self.of_users = 0
        """Topics that are not internal."""
        self.leaderless = 0
        self.incomplete = 0
        """Partitions; see `Topic`."""
        self.groups: dict[str, Summary] | None = None
        """None: nobody knows yet."""
        self.history = History()
        """Of their lags."""
        self.failure: Exception | None = None
        """Why there is nothing newer."""
        self.gaps: dict[str, str] = {}
        """What brokers do not tell, and why."""

    @property
    def is_known(self) -> bool:
        """Whether any broker ever answered."""
        return bool(self._had)

    @property
    def age_s(self) -> float | None:
        """How old the oldest part is that is shown."""
        return self._clock.monotonic() - min(self._had.values()) if self._had else None

    async def look(self) -> None:
        """Somebody looks: it is kept up to date from now on for a while. Waits a moment where there is nothing yet."""
        if self._rounds is None:
            self._rounds = asyncio.get_running_loop().create_task(self._run())
        self._wanted.set()
        now = self._clock.monotonic()
        if now - self._looked_at > ABSENCE_S:
            self._told.clear()
        self._looked_at = now
        if not self._told.is_set():
            with suppress(TimeoutError):  # the page shows what there is
                async with asyncio.timeout(FIRST_S):
                    await self._told.wait()

    def changed(self) -> None:
        """Something was changed by us: who looks next is to see it."""
        self._told.clear()
        self._hurry.set()

    async def close(self) -> None:
        """End the rounds and the connections."""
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
            except Exception as error:  # noqa: BLE001  pages tell it, and the next round may do better
                if not isinstance(error, TROUBLES):
                    _log.exception("a round of the overview failed")
                self.failure = error
                pause = AGAIN_S
            if not self._hurry.is_set():  # else this round may have begun before a change
                self._told.set()
            with suppress(TimeoutError):
                async with asyncio.timeout(pause):
                    await self._hurry.wait()

    async def _learn(self) -> float:
        """One round; how long to rest after it."""
        began = self._clock.monotonic()
        await self._take(await self._cluster.metadata())
        self._had["metadata"] = now = self._clock.monotonic()
        self.failure = None
        await self._fill("offsets", self._count)
        await self._fill("sizes", self._weigh)
        await self._fill("groups", self._follow)
        return max(PAUSE_S, REST * (now - began))

    async def _fill(self, what: str, ask: Callable[[], Awaitable[None]]) -> None:
        """One part, if it is time, or somebody waits for it."""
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
        """Topics and brokers as they are, with what else was known of them. Pages are answered meanwhile."""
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
        self.living = len(metadata.brokers)
        self.of_users = sum(not topic.is_internal for topic in topics.values())
        self.leaderless = sum(topic.leaderless for topic in topics.values())
        self.incomplete = sum(topic.incomplete for topic in topics.values())

    async def _everywhere(self, ask: Ask, take: Callable[[Topic, int, int], None]) -> list[BaseException]:
        """Ask each broker about what it leads, side by side; what went wrong with some concerns none of the others."""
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
        """Where logs begin and end, and how quickly they grow."""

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
        """Groups, and how far they are behind."""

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
    """A topic as it is now, with what was known of it before."""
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
        incomplete=sum(len(each.isr_nodes) < len(each.replica_nodes) for each in found.partitions),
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
