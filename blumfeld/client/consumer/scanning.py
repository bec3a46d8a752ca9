"""Records of a topic that somebody looks for, in the order of their times: read in pieces that end soon.

Forwards or backwards, partitions merged. Nothing is kept between pieces but where to go on, which is small and plain.
Knows nothing of what is looked for: it is told which records are, perhaps which bytes need not be opened, and what to
keep of a record.

Invariants
- Of each partition, a piece gives all that is wanted between where it began and where it says to go on; no record is
  given twice or left out. Their order is that of time, as far as records of one partition are in that order.
- A piece passes over something, unless all is read: who goes on comes to the end. Its first step backwards is one
  offset, which always succeeds.
- Records are opened for a few milliseconds at a time; then others have their turn. What is kept of them is bounded by
  `most` for each partition; beside it there is one answer of a broker.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from types import TracebackType
from typing import TYPE_CHECKING, Final, Generic, NamedTuple, TypeVar

from blumfeld.client.admin.bulk_queries import offsets
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Answer, Consumed, Consumer
from blumfeld.client.errors import ClientError, check
from blumfeld.concurrency import budgets
from blumfeld.concurrency.time_slicing import TimeSlice
from blumfeld.protocol.batch import RecordBatch, iterate_batches
from blumfeld.protocol.compression import decompress
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.records import Record, read_records

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.rpc.node_client import Link

T = TypeVar("T")

FETCH_BYTES: Final = 512 << 10
LEAST_FETCH_BYTES: Final = 32 << 10
ALL_BYTES: Final = 8 << 20
"""What first answers of all partitions come to, at most; single records may be larger."""
UNPACKED_BYTES: Final = 32 << 20
"""A compressed batch that unpacks to more is not opened."""
LONGEST_REST_S: Final = 0.005
"""Of a broker between two large answers."""
EMPTY_ANSWERS: Final = 3
EMPTY_PAUSE_S: Final = 0.05
HELD_BACK: Final = 20
"""Answers of which a quota leaves nothing, one after the other, until we give up."""
GROWTH: Final = 8
"""How much larger a step backwards is than the one before, at most."""
OVERRUN: Final = 4
"""How much more than one answer a step backwards may read before a smaller one is tried."""
_BEGINNING: Final = float("-inf")


class Extent(NamedTuple):
    """One partition: who leads it, and its first and next offset."""

    leader: int
    start: int
    end: int


class Topic(NamedTuple):
    """What there is to read. Partitions without an extent have nobody who answers."""

    name: str
    id: bytes
    partitions: int
    extents: Mapping[int, Extent]


async def look_up(cluster: ClusterClient, name: str) -> Topic:
    """A topic as it is now. Raises ClientError, LinkError: where no leader answers, too.

    A leader that was elected just now does not tell the end yet: its partition has no extent, rather than no records.
    """
    found = await cluster.topic(name, leading=())
    led: dict[int, list[int]] = {}
    for each in found.partitions:
        if each.leader_id >= 0:
            led.setdefault(each.leader_id, []).append(each.partition_index)

    async def of(leader: int, partitions: list[int]) -> dict[int, Extent]:
        places = [(name, partitions)]
        starts = {known.partition: known.number async for known in offsets(cluster, leader, places, EARLIEST)}
        ends = {known.partition: known.number async for known in offsets(cluster, leader, places, LATEST)}
        return {
            partition: Extent(leader, starts[partition], end) for partition, end in ends.items() if partition in starts
        }

    answers = await asyncio.gather(*(of(*each) for each in led.items()), return_exceptions=True)
    extents: dict[int, Extent] = {}
    failures = []
    for answer in answers:
        if isinstance(answer, BaseException):
            failures.append(answer)
        else:
            extents |= answer
    if failures and not extents:
        raise failures[0]
    return Topic(name, found.topic_id, len(found.partitions), dict(sorted(extents.items())))


async def positions_at(cluster: ClusterClient, topic: Topic, time_ms: int) -> dict[int, int]:
    """Where each partition has its first record of that time or later; its end where there is none, and at LATEST."""
    found = {partition: extent.end for partition, extent in topic.extents.items()}
    for leader in {extent.leader: None for extent in topic.extents.values()}:
        partitions = [partition for partition, extent in topic.extents.items() if extent.leader == leader]
        async for known in offsets(cluster, leader, [(topic.name, partitions)], time_ms):
            if known.number >= 0:
                found[known.partition] = known.number
    return found


class Piece(NamedTuple, Generic[T]):
    """What was found, and where to go on."""

    found: list[T]
    positions: dict[int, int]
    passed: int
    """Offsets between where it began and there."""
    time_ms: int | None
    """How far it came; None at the end, or where nobody knows."""
    damage: list[str]
    """What could not be opened, and why."""


class _Found(NamedTuple, Generic[T]):
    order: float
    again: int
    """The position that gives it again."""
    kept: T


@dataclass(slots=True, eq=False)
class _Strand(Generic[T]):
    """One partition on the way."""

    partition: int
    extent: Extent
    position: int
    """Forwards, the next offset; backwards, what is below comes next."""
    order: float = _BEGINNING
    """Nothing that comes is before this: a time, negative when we go backwards."""
    found: list[_Found[T]] = field(default_factory=list)
    step: int = 1
    """Backwards: how many offsets are taken next."""
    step_bytes: int = 1


@dataclass(slots=True, eq=False)
class _Read:
    """What one answer of a leader had."""

    following: int
    found: list[Record] = field(default_factory=list)
    first: int | None = None
    """Where its first batch begins."""
    times: list[int] = field(default_factory=list)
    """Of its first and its last batch."""
    records: int = 0
    size: int = 0


class Scan(Generic[T]):
    """Reads one topic; `async with` closes its connections.

    Args:
        keep: what is kept of a record.
        is_wanted: whether it is looked for.
        may_match: whether records whose bytes these are have to be opened for that.
        turns: shared by scans that are not to have more than so many answers in memory at once.
    """

    def __init__(
        self,
        cluster: ClusterClient,
        topic: Topic,
        keep: Callable[[Consumed], T],
        is_wanted: Callable[[Record], bool] | None = None,
        may_match: Callable[[bytes], bool] | None = None,
        *,
        is_backward: bool = False,
        turns: asyncio.Semaphore | None = None,
    ) -> None:
        self._cluster = cluster
        self._clock = cluster.env.clock
        self._consumer = Consumer(cluster)
        self._topic = topic
        self._keep = keep
        self._is_wanted = is_wanted
        self._may_match = may_match
        self._is_backward = is_backward
        self._turns = turns or asyncio.Semaphore()
        self._links: dict[int, Link] = {}
        self._rest_ends: dict[int, float] = {}
        """When a broker may be asked again: it has as much time for others as for us."""
        self._damage: list[str] = []
        self._time_slice = TimeSlice(self._clock.monotonic, budgets.SCAN_SLICE_S)

    async def __aenter__(self) -> Scan[T]:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for link in self._links.values():
            link.close()

    async def piece(self, positions: Mapping[int, int], most: int, seconds: float) -> Piece[T]:
        """Up to `most` records from `positions` on, or what is found in so much time; 0: in one answer of a broker.

        Raises ClientError, LinkError.
        """
        has_read = False
        deadline = self._clock.monotonic() + seconds
        self._damage = []
        strands: list[_Strand[T]] = [
            _Strand(partition, extent, min(max(positions[partition], extent.start), extent.end))
            for partition, extent in self._topic.extents.items()
            if partition in positions
        ]
        began = {strand.partition: strand.position for strand in strands}
        fetch_bytes = min(FETCH_BYTES, max(LEAST_FETCH_BYTES, ALL_BYTES // max(len(strands), 1)))
        while True:
            ahead = [strand for strand in strands if self._has_more(strand)]
            reached = min((strand.order for strand in ahead), default=float("inf"))
            ready = [bisect_right(strand.found, reached, key=lambda found: found.order) for strand in strands]
            if not ahead or sum(ready) >= most:
                break
            if has_read and self._clock.monotonic() >= deadline:
                if not any(ready):  # in the order of time as far as we know
                    ready = [len(strand.found) for strand in strands]
                break
            await self._advance(min(ahead, key=lambda strand: strand.order), fetch_bytes, most)
            has_read = True
        merged = sorted(
            (found.order, strand.partition, number, found.kept)
            for strand, count in zip(strands, ready, strict=True)
            for number, found in enumerate(strand.found[:count])
        )[:most]
        given = dict.fromkeys(began, 0)
        for _, partition, _, _ in merged:
            given[partition] += 1
        to_come = []
        for strand in strands:
            left = strand.found[given[strand.partition] :]
            if left:
                strand.position, strand.order = left[0].again, left[0].order
            if self._has_more(strand):
                to_come.append(strand.order)
        positions = {**positions, **{strand.partition: strand.position for strand in strands}}
        passed = sum(abs(strand.position - began[strand.partition]) for strand in strands)
        reached = abs(min(to_come, default=_BEGINNING))
        time_ms = None if reached == float("inf") else int(reached)
        return Piece([kept for *_, kept in merged], positions, passed, time_ms, self._damage)

    def _has_more(self, strand: _Strand[T]) -> bool:
        if self._is_backward:
            return strand.position > strand.extent.start
        return strand.position < strand.extent.end

    async def _advance(self, strand: _Strand[T], fetch_bytes: int, most: int) -> None:
        """Read what comes next in one partition."""
        if self._is_backward:
            await self._step_back(strand, fetch_bytes, most)
        else:
            read = await self._read(strand, strand.position, strand.position, strand.extent.end, fetch_bytes)
            strand.position = read.following
            self._take(strand, read.found, read.times[-1:], most)

    def _take(self, strand: _Strand[T], records: Sequence[Record], reached: list[int], most: int) -> None:
        """Keep what was found, in this order. `reached`: the time up to which all is read, if it is known."""
        sign, later = (-1, 1) if self._is_backward else (1, 0)
        for record in records:
            strand.order = max(strand.order, sign * record.timestamp)
            if len(strand.found) == most:  # others have their turn before there is more of this one
                strand.position = record.offset + later
                return
            kept = self._keep(Consumed(self._topic.name, strand.partition, *record))
            strand.found.append(_Found(strand.order, record.offset + later, kept))
        strand.order = max(strand.order, *(sign * time_ms for time_ms in reached), _BEGINNING)

    async def _step_back(self, strand: _Strand[T], fetch_bytes: int, most: int) -> None:
        """Read some offsets below the position: few at first, as nobody knows how large records are."""
        end, start = strand.position, strand.extent.start
        at = low = max(end - strand.step, start)
        reads: list[_Read] = []
        while at < end:
            least = start if not reads else at
            read = await self._read(strand, at, least, end, min(strand.step_bytes, fetch_bytes))
            if not reads and read.first is not None:
                low = max(min(low, read.first), start)  # a batch comes whole
            reads.append(read)
            at = read.following
            if at < end and sum(read.size for read in reads) > OVERRUN * fetch_bytes:
                strand.step = max(strand.step // GROWTH, 1)  # records are larger there: not so many at once
                return
        strand.position = low
        records = [record for read in reads for record in read.found]
        self._take(strand, records[::-1], [read.times[0] for read in reads if read.times][:1], most)
        size, count = sum(read.size for read in reads), sum(read.records for read in reads)
        average = size // count + 1 if count else 0
        strand.step = max(strand.step, end - low) * GROWTH
        if average:
            strand.step = max(min(strand.step, fetch_bytes // average), 1)
        strand.step_bytes = strand.step * average or fetch_bytes

    async def _read(self, strand: _Strand[T], at: int, least: int, end: int, size: int) -> _Read:
        """What one fetch gives of the offsets from `least` to `end`."""
        async with self._turns:
            return await self._read_now(strand, at, least, end, size)

    async def _read_now(self, strand: _Strand[T], at: int, least: int, end: int, size: int) -> _Read:
        answer = await self._fetch(strand, at, size)
        if answer.code == ErrorCode.OFFSET_OUT_OF_RANGE:  # the log begins later by now, or ends earlier
            return _Read(min(answer.log_start, end) if answer.log_start > at else end)
        read = _Read(end if not answer.batches else at)
        self._time_slice.restart()
        for batch in iterate_batches(answer.batches, torn_tail=True):
            if read.first is None:
                read.first = batch.base_offset
            read.following = min(max(batch.next_offset, read.following), end)
            if batch.base_offset >= end:
                break
            read.size += batch.length
            read.records += batch.record_count
            if batch.is_control or not batch.record_count:
                continue
            read.times[1:] = [batch.max_timestamp if batch.max_timestamp >= 0 else batch.base_timestamp]
            try:
                await self._open(batch, range(least, end), read)
            except ProtocolError as error:
                self._damage.append(
                    f"partition {strand.partition}, offsets {batch.base_offset} to {batch.last_offset}: {error}"
                )
        if read.following <= at:
            raise ClientError(f"broker {strand.extent.leader} sends no whole batch of {strand.partition} at {at}")
        return read

    async def _open(self, batch: RecordBatch, wanted: range, read: _Read) -> None:
        """Take what is looked for of a batch. Raises ProtocolError."""
        largest = max(UNPACKED_BYTES, batch.length)
        if self._time_slice.is_over:
            await self._time_slice.yield_to_loop()
        if self._may_match is not None and not self._may_match(bytes(decompress(batch.codec, batch.payload, largest))):
            return
        for number, record in enumerate(read_records(batch, largest)):
            if record.offset in wanted and (self._is_wanted is None or self._is_wanted(record)):
                read.found.append(record)
            if number % budgets.SCAN_RECORDS == 0 and self._time_slice.is_over:
                await self._time_slice.yield_to_loop()

    async def _fetch(self, strand: _Strand[T], at: int, size: int) -> Answer:
        """What the leader has from an offset on: nothing, if it says so several times."""
        leader, place = strand.extent.leader, (self._topic.name, strand.partition)
        link = self._links.get(leader)
        if link is None:
            link = self._links[leader] = self._cluster.connection_to(leader)
        topic_ids = {self._topic.name: self._topic.id}
        await asyncio.sleep(max(self._rest_ends.get(leader, 0.0) - self._clock.monotonic(), 0))
        for _ in range(EMPTY_ANSWERS):
            for _ in range(HELD_BACK):
                asked = self._clock.monotonic()
                answers = await self._consumer.ask(
                    leader, topic_ids, {place: at}, link, max_wait_ms=0, partition_max_bytes=size
                )
                if answers:
                    break  # else a quota has us wait: the leader says nothing, and takes our next request later
            else:
                raise ClientError(f"broker {leader} sends nothing of {place[0]}-{place[1]}: a quota holds us back")
            (answer,) = answers
            if answer.code != ErrorCode.OFFSET_OUT_OF_RANGE:
                check(answer.code, f"reading {place[0]}-{place[1]} at {at}")
            if len(answer.batches) > LEAST_FETCH_BYTES:
                now = self._clock.monotonic()
                self._rest_ends[leader] = now + min(now - asked, LONGEST_REST_S)
            if answer.batches or answer.code != ErrorCode.NONE:
                break
            await asyncio.sleep(EMPTY_PAUSE_S)
        return answer
