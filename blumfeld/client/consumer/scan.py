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

from blumfeld.client.admin.bulk_queries import list_offsets
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer, RawFetchResult
from blumfeld.client.errors import ClientError, check
from blumfeld.concurrency import budgets
from blumfeld.concurrency.time_slicing import TimeSlice
from blumfeld.protocol.batch import RecordBatch, iterate_batches
from blumfeld.protocol.compression import decompress
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.records import Record, read_records

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.rpc.node_client import NodeClient

T = TypeVar("T")

FETCH_BYTES: Final = 512 << 10
MIN_FETCH_BYTES: Final = 32 << 10
TOTAL_FETCH_BYTES: Final = 8 << 20
"""The total fetch size that is divided among the partitions. A single batch may exceed its share."""
MAX_DECOMPRESSED_BYTES: Final = 32 << 20
"""The decompressed size above which a batch is skipped."""
MAX_FETCH_DELAY_S: Final = 0.005
"""The maximum delay between two large fetches from the same broker."""
MAX_EMPTY_RESPONSES: Final = 3
EMPTY_BACKOFF_S: Final = 0.05
MAX_THROTTLED_RESPONSES: Final = 20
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


async def describe_topic(cluster: ClusterClient, name: str) -> Topic:
    """Return a topic with the current offset range of each partition.

    A newly elected leader cannot report its end offset yet; its partition gets no extent instead of appearing empty.
    Raise ClientError or LinkError if the topic does not exist or no leader responds.
    """
    metadata = await cluster.topic(name, leading=())
    by_leader: dict[int, list[int]] = {}
    for entry in metadata.partitions:
        if entry.leader_id >= 0:
            by_leader.setdefault(entry.leader_id, []).append(entry.partition_index)

    async def extents_of(leader: int, partitions: list[int]) -> dict[int, Extent]:
        topics = [(name, partitions)]
        starts = {result.partition: result.number async for result in list_offsets(cluster, leader, topics, EARLIEST)}
        ends = {result.partition: result.number async for result in list_offsets(cluster, leader, topics, LATEST)}
        return {
            partition: Extent(leader, starts[partition], end) for partition, end in ends.items() if partition in starts
        }

    results = await asyncio.gather(*(extents_of(*entry) for entry in by_leader.items()), return_exceptions=True)
    extents: dict[int, Extent] = {}
    failures = []
    for outcome in results:
        if isinstance(outcome, BaseException):
            failures.append(outcome)
        else:
            extents |= outcome
    if failures and not extents:
        raise failures[0]
    return Topic(name, metadata.topic_id, len(metadata.partitions), dict(sorted(extents.items())))


async def positions_at(cluster: ClusterClient, topic: Topic, time_ms: int) -> dict[int, int]:
    """Return each partition's first offset at or after `time_ms`, or its end offset if there is none."""
    positions = {partition: extent.end for partition, extent in topic.extents.items()}
    for leader in {extent.leader: None for extent in topic.extents.values()}:
        partitions = [partition for partition, extent in topic.extents.items() if extent.leader == leader]
        async for result in list_offsets(cluster, leader, [(topic.name, partitions)], time_ms):
            if result.number >= 0:
                positions[result.partition] = result.number
    return positions


class ScanPage(NamedTuple, Generic[T]):
    """The results of one scan step and the positions at which the scan continues."""

    found: list[T]
    positions: dict[int, int]
    passed: int
    """The number of offsets that were scanned for this page."""
    time_ms: int | None
    """The timestamp that the scan has reached, or None if the scan is complete or the time is unknown."""
    damage: list[str]
    """An error message for each batch that could not be decoded."""


class _Match(NamedTuple, Generic[T]):
    order: float
    resume_position: int
    """The position from which a scan would return this record again."""
    kept: T


@dataclass(slots=True, eq=False)
class _PartitionScan(Generic[T]):
    """The scan state of one partition."""

    partition: int
    extent: Extent
    position: int
    """The next offset to read in a forward scan; the exclusive upper bound in a backward scan."""
    order: float = _BEGINNING
    """A lower bound on the sort key of later results. The key is the timestamp, negated in a backward scan."""
    found: list[_Match[T]] = field(default_factory=list)
    step: int = 1
    """The number of offsets in the next backward step."""
    step_bytes: int = 1


@dataclass(slots=True, eq=False)
class _ReadResult:
    """The matching records and statistics of one fetch response."""

    next_offset: int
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
        fetch_slots: asyncio.Semaphore | None = None,
    ) -> None:
        self._cluster = cluster
        self._clock = cluster.env.clock
        self._consumer = Consumer(cluster)
        self._topic = topic
        self._keep = keep
        self._is_wanted = is_wanted
        self._may_match = may_match
        self._is_backward = is_backward
        self._fetch_slots = fetch_slots or asyncio.Semaphore()
        self._connections: dict[int, NodeClient] = {}
        self._next_fetch_at: dict[int, float] = {}
        """The earliest time of the next fetch from each broker, which leaves the broker time for other clients."""
        self._damage: list[str] = []
        self._time_slice = TimeSlice(self._clock.monotonic, budgets.SCAN_SLICE_S)

    async def __aenter__(self) -> Scan[T]:
        return self

    async def __aexit__(
        self, error_type: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for connection in self._connections.values():
            connection.close()

    async def next_page(self, positions: Mapping[int, int], limit: int, seconds: float) -> ScanPage[T]:
        """Return up to `limit` results from `positions` on, searching for about `seconds` (0 means one read).

        Raise ClientError or LinkError if a fetch fails.
        """
        has_read = False
        deadline = self._clock.monotonic() + seconds
        self._damage = []
        cursors: list[_PartitionScan[T]] = [
            _PartitionScan(partition, extent, min(max(positions[partition], extent.start), extent.end))
            for partition, extent in self._topic.extents.items()
            if partition in positions
        ]
        start_positions = {cursor.partition: cursor.position for cursor in cursors}
        fetch_bytes = min(FETCH_BYTES, max(MIN_FETCH_BYTES, TOTAL_FETCH_BYTES // max(len(cursors), 1)))
        while True:
            unfinished = [cursor for cursor in cursors if self._has_more(cursor)]
            reached = min((cursor.order for cursor in unfinished), default=float("inf"))
            ready = [bisect_right(cursor.found, reached, key=lambda found: found.order) for cursor in cursors]
            if not unfinished or sum(ready) >= limit:
                break
            if has_read and self._clock.monotonic() >= deadline:
                if not any(ready):  # Out of time: return the results in the best known order.
                    ready = [len(cursor.found) for cursor in cursors]
                break
            await self._advance(min(unfinished, key=lambda cursor: cursor.order), fetch_bytes, limit)
            has_read = True
        merged = sorted(
            (found.order, cursor.partition, number, found.kept)
            for cursor, count in zip(cursors, ready, strict=True)
            for number, found in enumerate(cursor.found[:count])
        )[:limit]
        returned_counts = dict.fromkeys(start_positions, 0)
        for _, partition, _, _ in merged:
            returned_counts[partition] += 1
        next_orders = []
        for cursor in cursors:
            remaining = cursor.found[returned_counts[cursor.partition] :]
            if remaining:
                cursor.position, cursor.order = remaining[0].resume_position, remaining[0].order
            if self._has_more(cursor):
                next_orders.append(cursor.order)
        positions = {**positions, **{cursor.partition: cursor.position for cursor in cursors}}
        passed = sum(abs(cursor.position - start_positions[cursor.partition]) for cursor in cursors)
        reached = abs(min(next_orders, default=_BEGINNING))
        time_ms = None if reached == float("inf") else int(reached)
        return ScanPage([kept for *_, kept in merged], positions, passed, time_ms, self._damage)

    def _has_more(self, cursor: _PartitionScan[T]) -> bool:
        if self._is_backward:
            return cursor.position > cursor.extent.start
        return cursor.position < cursor.extent.end

    async def _advance(self, cursor: _PartitionScan[T], fetch_bytes: int, limit: int) -> None:
        """Read the next range of offsets in one partition."""
        if self._is_backward:
            await self._step_back(cursor, fetch_bytes, limit)
        else:
            read = await self._read(cursor, cursor.position, cursor.position, cursor.extent.end, fetch_bytes)
            cursor.position = read.next_offset
            self._collect(cursor, read.found, read.times[-1:], limit)

    def _collect(self, cursor: _PartitionScan[T], records: Sequence[Record], reached: list[int], limit: int) -> None:
        """Store matching records in the given order. `reached` holds the timestamp scanned up to, if known."""
        sign, later = (-1, 1) if self._is_backward else (1, 0)
        for record in records:
            cursor.order = max(cursor.order, sign * record.timestamp)
            if len(cursor.found) == limit:  # This partition has filled a page; resume here later.
                cursor.position = record.offset + later
                return
            kept = self._keep(Consumed(self._topic.name, cursor.partition, *record))
            cursor.found.append(_Match(cursor.order, record.offset + later, kept))
        cursor.order = max(cursor.order, *(sign * time_ms for time_ms in reached), _BEGINNING)

    async def _step_back(self, cursor: _PartitionScan[T], fetch_bytes: int, limit: int) -> None:
        """Read the offsets just below the position. Steps start small because the record size is unknown."""
        end, start = cursor.position, cursor.extent.start
        fetch_offset = low = max(end - cursor.step, start)
        reads: list[_ReadResult] = []
        while fetch_offset < end:
            min_offset = start if not reads else fetch_offset
            read = await self._read(cursor, fetch_offset, min_offset, end, min(cursor.step_bytes, fetch_bytes))
            if not reads and read.first is not None:
                low = max(min(low, read.first), start)  # A fetch returns whole batches.
            reads.append(read)
            fetch_offset = read.next_offset
            if fetch_offset < end and sum(read.size for read in reads) > OVERRUN * fetch_bytes:
                cursor.step = max(cursor.step // GROWTH, 1)  # The records are larger here; use a smaller step.
                return
        cursor.position = low
        records = [record for read in reads for record in read.found]
        self._collect(cursor, records[::-1], [read.times[0] for read in reads if read.times][:1], limit)
        size, count = sum(read.size for read in reads), sum(read.records for read in reads)
        average = size // count + 1 if count else 0
        cursor.step = max(cursor.step, end - low) * GROWTH
        if average:
            cursor.step = max(min(cursor.step, fetch_bytes // average), 1)
        cursor.step_bytes = cursor.step * average or fetch_bytes

    async def _read(
        self, cursor: _PartitionScan[T], fetch_offset: int, min_offset: int, end: int, size: int
    ) -> _ReadResult:
        """Fetch once at `fetch_offset` and return the matches with offsets from `min_offset` up to `end`."""
        async with self._fetch_slots:
            return await self._read_now(cursor, fetch_offset, min_offset, end, size)

    async def _read_now(
        self, cursor: _PartitionScan[T], fetch_offset: int, min_offset: int, end: int, size: int
    ) -> _ReadResult:
        result = await self._fetch(cursor, fetch_offset, size)
        if result.code == ErrorCode.OFFSET_OUT_OF_RANGE:  # Retention or truncation has removed the offset.
            return _ReadResult(min(result.log_start, end) if result.log_start > fetch_offset else end)
        read = _ReadResult(end if not result.batches else fetch_offset)
        self._time_slice.restart()
        for batch in iterate_batches(result.batches, torn_tail=True):
            if read.first is None:
                read.first = batch.base_offset
            read.next_offset = min(max(batch.next_offset, read.next_offset), end)
            if batch.base_offset >= end:
                break
            read.size += batch.length
            read.records += batch.record_count
            if batch.is_control or not batch.record_count:
                continue
            read.times[1:] = [batch.max_timestamp if batch.max_timestamp >= 0 else batch.base_timestamp]
            try:
                await self._search_batch(batch, range(min_offset, end), read)
            except ProtocolError as error:
                self._damage.append(
                    f"partition {cursor.partition}, offsets {batch.base_offset} to {batch.last_offset}: {error}"
                )
        if read.next_offset <= fetch_offset:
            raise ClientError(
                f"broker {cursor.extent.leader} returned no complete batch for partition {cursor.partition} at "
                f"offset {fetch_offset}"
            )
        return read

    async def _search_batch(self, batch: RecordBatch, wanted: range, read: _ReadResult) -> None:
        """Add the matching records of a batch to `read`. Raise ProtocolError if the batch cannot be decoded."""
        max_bytes = max(MAX_DECOMPRESSED_BYTES, batch.length)
        if self._time_slice.is_over:
            await self._time_slice.yield_to_loop()
        if self._may_match is not None and not self._may_match(
            bytes(decompress(batch.codec, batch.payload, max_bytes))
        ):
            return
        for number, record in enumerate(read_records(batch, max_bytes)):
            if record.offset in wanted and (self._is_wanted is None or self._is_wanted(record)):
                read.found.append(record)
            if number % budgets.SCAN_RECORDS == 0 and self._time_slice.is_over:
                await self._time_slice.yield_to_loop()

    async def _fetch(self, cursor: _PartitionScan[T], fetch_offset: int, size: int) -> RawFetchResult:
        """Fetch from an offset, retrying a few times before accepting an empty result."""
        leader, topic_partition = cursor.extent.leader, (self._topic.name, cursor.partition)
        connection = self._connections.get(leader)
        if connection is None:
            connection = self._connections[leader] = self._cluster.connection_to(leader)
        topic_ids = {self._topic.name: self._topic.id}
        await asyncio.sleep(max(self._next_fetch_at.get(leader, 0.0) - self._clock.monotonic(), 0))
        for _ in range(MAX_EMPTY_RESPONSES):
            for _ in range(MAX_THROTTLED_RESPONSES):
                started = self._clock.monotonic()
                results = await self._consumer.fetch_raw(
                    leader,
                    topic_ids,
                    {topic_partition: fetch_offset},
                    connection,
                    max_wait_ms=0,
                    partition_max_bytes=size,
                )
                if results:
                    break  # A response without partitions means that a quota throttles this client.
            else:
                raise ClientError(
                    f"broker {leader} returned no data for {topic_partition[0]}-{topic_partition[1]}: the "
                    "client is throttled by a quota"
                )
            (result,) = results
            if result.code != ErrorCode.OFFSET_OUT_OF_RANGE:
                check(result.code, f"fetching {topic_partition[0]}-{topic_partition[1]} at offset {fetch_offset}")
            if len(result.batches) > MIN_FETCH_BYTES:
                now = self._clock.monotonic()
                self._next_fetch_at[leader] = now + min(now - started, MAX_FETCH_DELAY_S)
            if result.batches or result.code != ErrorCode.NONE:
                break
            await asyncio.sleep(EMPTY_BACKOFF_S)
        return result
