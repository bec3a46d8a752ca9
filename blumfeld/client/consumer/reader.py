"""Read partitions without a group, up to fixed end offsets or without an end, while their logs may change."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from blumfeld.client.consumer.position import Cause, Jump, OnJump, Position, check_not_stale, reconcile_all, refuse_jump
from blumfeld.client.errors import NoBroker, NodeConnectionError, RequestFailed, check, no_such_partition
from blumfeld.concurrency.time_slicing import yield_to_loop
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.primitives import NO_LEADER

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Collection, Iterable, Iterator, Mapping

    from blumfeld.client.cluster import ClusterClient
    from blumfeld.client.consumer.consumer import Consumed, Consumer, FetchResult
    from blumfeld.client.consumer.membership import Partition
    from blumfeld.protocol.messages.metadata import MetadataResponse

RETRY_S: Final = 0.05


class Reader:
    """One read of some topics.

    Args:
        offsets: The next offsets by topic and partition. They are updated in place as records are read.
        stop_at: The end offsets (exclusive). The caller may lower them during the read.
        on_jump: Makes the reader follow its topics: it reads added partitions from their start, and continues after a
            log has changed. Without it, such a change raises LogChanged, and deleted records raise RequestFailed.
        selected: The partitions that the reader follows, or None for all.
        skips_offline: Makes a reader that follows go on while at least one partition is available. An offset may then
            be EARLIEST or LATEST, which is looked up when its partition is available.
    """

    def __init__(
        self,
        cluster: ClusterClient,
        consumer: Consumer,
        offsets: Mapping[str, dict[int, int]],
        *,
        stop_at: Mapping[str, Mapping[int, int]] | None = None,
        on_jump: OnJump | None = None,
        selected: Collection[int] | None = None,
        skips_offline: bool = False,
    ) -> None:
        self._cluster = cluster
        self._consumer = consumer
        self._offsets = offsets
        self._stop_at = stop_at
        self._on_jump = on_jump
        self._selected = selected
        self._skips_offline = skips_offline
        self._skipped: dict[Partition, Exception] = {}
        """The errors of the partitions that the current round of fetches skips."""
        self._checked: dict[str, dict[int, Position]] = {topic: {} for topic in offsets}
        """The log to which each offset refers."""
        self._out_of_range: dict[str, set[int]] = {topic: set() for topic in offsets}
        self._is_started = False
        """Whether a fetch has accepted the first offsets. Until then, one beyond the end is the caller's mistake."""

    async def batches(self) -> AsyncGenerator[list[Consumed], None]:
        """Yield lists of records, each of which holds what one fetch read from one partition.

        Raises:
            ValueError: A topic does not have one of the partitions.
        """
        while self._stop_at is None or any(map(self._unfinished, self._offsets)):
            results = await self._cluster.retry(self._fetch_from_leaders)
            for topic, partition, _, records, next_offset in results:
                end = next_offset if self._stop_at is None else min(next_offset, self._stop_at[topic][partition])
                if wanted := records if end == next_offset else [record for record in records if record.offset < end]:
                    yield wanted
                self._offsets[topic][partition] = end
            if not results and self._stop_at is None:
                await yield_to_loop()

    async def check_positions(self) -> None:
        """Tie the offsets to the current logs. Otherwise, that happens before the first fetch."""
        await self._cluster.retry(self._positions_by_leader)

    def _unfinished(self, topic: str) -> dict[int, int]:
        ends = None if self._stop_at is None else self._stop_at[topic]
        return {index: at for index, at in self._offsets[topic].items() if ends is None or at < ends.get(index, 0)}

    async def _positions_by_leader(self) -> dict[int, dict[Partition, Position]]:
        """Reconcile the positions with the current metadata, and return them."""
        by_leader: dict[int, dict[Partition, Position]] = {}
        self._skipped = {}
        for name in filter(self._unfinished, self._offsets):
            offsets, checked = self._unfinished(name), self._checked[name]
            topic = await self._cluster.topic(name, leading=() if self._skips_offline else offsets)
            leaders = {partition.partition_index: partition.leader_id for partition in topic.partitions}
            missing = [index for index in offsets if index not in leaders]
            if missing and (not checked or (self._selected and leaders.keys().isdisjoint(self._selected))):
                if checked:
                    await check_not_stale(self._cluster, topic, checked.values())
                raise no_such_partition(name, missing[0], leaders)
            if self._on_jump is not None:
                offsets = {index: 0 for index in self._selected or leaders if leaders.get(index, -1) >= 0} | offsets
            # A read with a fixed end needs the same log up to that end, not only up to its current offset.
            needed = offsets if self._stop_at is None else {index: self._stop_at[name][index] for index in offsets}
            positions = {index: checked.get(index, Position(0))._replace(offset=at) for index, at in needed.items()}
            if self._skips_offline:
                checked = await self._reconcile_available(topic, positions)
            else:
                checked = await reconcile_all(self._cluster, topic, positions, self._jump, self._out_of_range[name])
            self._checked[name], self._out_of_range[name] = checked, set()
            if self._stop_at is None:
                self._offsets[name].clear()
                self._offsets[name].update({index: position.offset for index, position in checked.items()})
            for index, position in checked.items():
                if (name, index) not in self._skipped:
                    current = position._replace(offset=self._offsets[name][index])
                    by_leader.setdefault(leaders[index], {})[name, index] = current
        return by_leader

    async def _reconcile_available(
        self, topic: MetadataResponse.Topic, positions: Mapping[int, Position]
    ) -> dict[int, Position]:
        """Reconcile the positions of each leader separately. Those of a skipped partition stay as they are."""
        name, leaders = topic.name or "", {each.partition_index: each.leader_id for each in topic.partitions}
        by_leader: dict[int | None, dict[int, Position]] = {}
        for index, position in positions.items():
            by_leader.setdefault(leaders.get(index), {})[index] = position
        checked: dict[int, Position] = {}
        for leader, led in by_leader.items():
            current = led
            with self._skipping([(name, index) for index in led]):
                check(ErrorCode.LEADER_NOT_AVAILABLE if leader == NO_LEADER else 0, f"{name}-{min(led)}")
                for time in {position.offset for position in led.values() if position.offset < 0}:
                    unstarted = [index for index in led.keys() & leaders.keys() if led[index].offset == time]
                    for index, offset in (await self._consumer.offsets_now(topic, unstarted, time)).items():
                        led[index] = Position(offset)
                current = await reconcile_all(self._cluster, topic, led, self._jump, self._out_of_range[name])
            checked |= current
        return checked

    @contextmanager
    def _skipping(self, partitions: Iterable[Partition]) -> Iterator[None]:
        """With `skips_offline`, skip partitions for this round if their lookup or fetch has a retriable error."""
        try:
            yield
        except (RequestFailed, NoBroker, NodeConnectionError) as error:
            if not (self._skips_offline and self._cluster.retry_timeout_s(error)):
                raise
            self._skipped |= dict.fromkeys(partitions, error)

    async def _jump(self, jump: Jump) -> int:
        if jump.cause is Cause.BEYOND_END and not self._is_started:
            check(ErrorCode.OFFSET_OUT_OF_RANGE, f"fetching {jump.topic}-{jump.partition} at {jump.old_offset}")
        return await (self._on_jump or refuse_jump)(jump)

    async def _fetch_from_leaders(self) -> list[FetchResult]:
        """Fetch once from each leader and return the results of the partitions that have advanced."""
        by_leader = await self._positions_by_leader()
        fetches = await asyncio.gather(*(self._fetch(leader, by_leader[leader]) for leader in sorted(by_leader)))
        if self._skipped and all(key in self._skipped for led in by_leader.values() for key in led):
            raise next(iter(self._skipped.values()))
        self._is_started = self._is_started or not any(self._out_of_range.values())
        return [result for results in fetches for result in results]

    async def _fetch(self, leader: int, positions: Mapping[Partition, Position]) -> list[FetchResult]:
        advanced, has_moved, is_following = [], False, self._on_jump is not None
        results: list[FetchResult] = []
        with self._skipping(positions):
            results = await self._consumer.fetch_at(leader, positions)
        for result in results:
            offset = positions[result.topic, result.partition].offset
            if result.code == ErrorCode.OFFSET_OUT_OF_RANGE and is_following:
                self._out_of_range[result.topic].add(result.partition)
            elif result.code.retriable and (is_following or result.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION):
                has_moved = True  # the next metadata shows whether the topic is missing or has been replaced
            else:
                check(result.code, f"fetching {result.topic}-{result.partition} at {offset}")
                advanced += [result] if result.next_offset > offset else []
        if has_moved:
            await asyncio.sleep(RETRY_S)
        return advanced
