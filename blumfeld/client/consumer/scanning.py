"""Search a topic forwards or backwards in time-limited pages, merging its partitions by timestamp.

The only state between pages is one offset per partition. The caller supplies the record predicate, an optional
pre-filter on raw batch bytes, and a function that converts matching records.

Invariants:
- For each partition, a page has all matching records between its start and end positions, so no record is repeated or
  skipped. Records are in timestamp order if each partition is.
- Every page advances unless the scan is complete. The first backward step is one offset, which always succeeds.
- Decoding yields to the event loop every few milliseconds. Memory is bounded by `limit` results per partition plus one
  fetch response.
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
"""The total fetch size that is divided among the partitions. A single batch may exceed its share."""
UNPACKED_BYTES: Final = 32 << 20
"""The decompressed size above which a batch is skipped."""
LONGEST_REST_S: Final = 0.005
"""The maximum delay between two large fetches from the same broker."""
EMPTY_ANSWERS: Final = 3
EMPTY_PAUSE_S: Final = 0.05
HELD_BACK: Final = 20
"""The number of consecutive throttled (empty) responses after which the scan fails."""
GROWTH: Final = 8
"""The maximum factor by which a backward step grows."""
OVERRUN: Final = 4
"""The multiple of the fetch size that a backward step may read before it is retried with a smaller step."""
_BEGINNING: Final = float("-inf")


class Extent(NamedTuple):
    """The leader, log start offset and end offset of a partition."""

    leader: int
    start: int
    end: int


class Topic(NamedTuple):
    """A topic to scan. A partition has no extent if its leader did not report its offsets."""

    name: str
    id: bytes
    partitions: int
    extents: Mapping[int, Extent]


async def look_up(cluster: ClusterClient, name: str) -> Topic:
    """Return a topic with the current offset range of each partition.

    A newly elected leader cannot report its end offset yet; its partition gets no extent instead of appearing empty.
    Raise ClientError or LinkError if the topic does not exist or no leader responds.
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
    """Return each partition's first offset at or after `time_ms`, or its end offset if there is none."""
    found = {partition: extent.end for partition, extent in topic.extents.items()}
    for leader in {extent.leader: None for extent in topic.extents.values()}:
        partitions = [partition for partition, extent in topic.extents.items() if extent.leader == leader]
        async for known in offsets(cluster, leader, [(topic.name, partitions)], time_ms):
            if known.number >= 0:
                found[known.partition] = known.number
    return found


class Piece(NamedTuple, Generic[T]):
    """The results of one scan step and the positions at which the scan continues."""

    found: list[T]
    positions: dict[int, int]
    passed: int
    """The number of offsets that were scanned for this page."""
    time_ms: int | None
    """The timestamp that the scan has reached, or None if the scan is complete or the time is unknown."""
    damage: list[str]
    """An error message for each batch that could not be decoded."""


class _Found(NamedTuple, Generic[T]):
    order: float
    again: int
    """The position from which a scan would return this record again."""
    kept: T


@dataclass(slots=True, eq=False)
class _Strand(Generic[T]):
    """The scan state of one partition."""

    partition: int
    extent: Extent
    position: int
    """The next offset to read in a forward scan; the exclusive upper bound in a backward scan."""
    order: float = _BEGINNING
    """A lower bound on the sort key of later results. The key is the timestamp, negated in a backward scan."""
    found: list[_Found[T]] = field(default_factory=list)
    step: int = 1
    """The number of offsets in the next backward step."""
    step_bytes: int = 1


@dataclass(slots=True, eq=False)
class _Read:
    """The matching records and statistics of one fetch response."""

    following: int
    found: list[Record] = field(default_factory=list)
    first: int | None = None
    """The base offset of the first batch."""
    times: list[int] = field(default_factory=list)
    """The timestamps of the first and last batch."""
    records: int = 0
    size: int = 0


class Scan(Generic[T]):
    """A scan of one topic. Use `async with` to close its connections.

    Args:
        keep: Converts a matching record into a result.
        is_wanted: Returns whether a record matches.
        may_match: Returns False if a batch payload cannot contain a match, so that decoding can be skipped.
        fetch_slots: A semaphore shared between scans to limit the number of fetch responses in memory.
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
        """The earliest time of the next fetch from each broker, which leaves the broker time for other clients."""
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
        """Return up to `limit` results from `positions` on, searching for about `seconds` (0 means one read).

        Raise ClientError or LinkError if a fetch fails.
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
                if not any(ready):  # Out of time: return the results in the best known order.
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
        """Read the next range of offsets in one partition."""
        if self._is_backward:
            await self._step_back(strand, fetch_bytes, most)
        else:
            read = await self._read(strand, strand.position, strand.position, strand.extent.end, fetch_bytes)
            strand.position = read.following
            self._take(strand, read.found, read.times[-1:], most)

    def _take(self, strand: _Strand[T], records: Sequence[Record], reached: list[int], most: int) -> None:
        """Store matching records in the given order. `reached` holds the timestamp scanned up to, if known."""
        sign, later = (-1, 1) if self._is_backward else (1, 0)
        for record in records:
            strand.order = max(strand.order, sign * record.timestamp)
            if len(strand.found) == most:  # This partition has filled a page; resume here later.
                strand.position = record.offset + later
                return
            kept = self._keep(Consumed(self._topic.name, strand.partition, *record))
            strand.found.append(_Found(strand.order, record.offset + later, kept))
        strand.order = max(strand.order, *(sign * time_ms for time_ms in reached), _BEGINNING)

    async def _step_back(self, strand: _Strand[T], fetch_bytes: int, most: int) -> None:
        """Read the offsets just below the position. Steps start small because the record size is unknown."""
        end, start = strand.position, strand.extent.start
        at = low = max(end - strand.step, start)
        reads: list[_Read] = []
        while at < end:
            least = start if not reads else at
            read = await self._read(strand, at, least, end, min(strand.step_bytes, fetch_bytes))
            if not reads and read.first is not None:
                low = max(min(low, read.first), start)  # A fetch returns whole batches.
            reads.append(read)
            at = read.following
            if at < end and sum(read.size for read in reads) > OVERRUN * fetch_bytes:
                strand.step = max(strand.step // GROWTH, 1)  # The records are larger here; use a smaller step.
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
        """Fetch once at `fetch_offset` and return the matches with offsets from `min_offset` up to `end`."""
        async with self._turns:
            return await self._read_now(strand, at, least, end, size)

    async def _read_now(self, strand: _Strand[T], at: int, least: int, end: int, size: int) -> _Read:
        answer = await self._fetch(strand, at, size)
        if answer.code == ErrorCode.OFFSET_OUT_OF_RANGE:  # Retention or truncation has removed the offset.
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
            raise ClientError(
                f"broker {strand.extent.leader} returned no complete batch for partition {strand.partition} at "
                f"offset {at}"
            )
        return read

    async def _open(self, batch: RecordBatch, wanted: range, read: _Read) -> None:
        """Add the matching records of a batch to `read`. Raise ProtocolError if the batch cannot be decoded."""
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
        """Fetch from an offset, retrying a few times before accepting an empty result."""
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
                    break  # A response without partitions means that a quota throttles this client.
            else:
                raise ClientError(
                    f"broker {leader} returned no data for {place[0]}-{place[1]}: the client is throttled by a quota"
                )
            (answer,) = answers
            if answer.code != ErrorCode.OFFSET_OUT_OF_RANGE:
                check(answer.code, f"fetching {place[0]}-{place[1]} at offset {at}")
            if len(answer.batches) > LEAST_FETCH_BYTES:
                now = self._clock.monotonic()
                self._rest_ends[leader] = now + min(now - asked, LONGEST_REST_S)
            if answer.batches or answer.code != ErrorCode.NONE:
                break
            await asyncio.sleep(EMPTY_PAUSE_S)
        return answer
