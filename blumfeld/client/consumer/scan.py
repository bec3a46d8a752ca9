"""Search a topic forwards or backwards, and return the matching records one page at a time.

Each page has a time limit, and merges the records of all partitions by timestamp.

The only state between pages is one offset per partition. The caller supplies the record predicate, an optional
pre-filter on raw batch bytes, and a function that converts matching records.

Each partition is read in offset ranges, called steps. Kafka can only fetch forwards, so a backward scan chooses a range
below its position, reads that range forwards, and reverses the result.

Invariants:
- For each partition, a page has all matching records between the offsets at which the page starts and ends, so no
  record is repeated or skipped.
- If the records of each partition are in timestamp order, so are the results, within and across pages. To keep this
  order, every unfinished partition is read at least once for each page, even if that exceeds the time limit.
- Every page advances the scan, unless the scan is complete. If an offset range of a backward scan holds too many bytes,
  a shorter range is read instead. A range of one offset is read whatever its size.
- Each round of fetches reads all partitions that can contribute to the page, with concurrent requests to their leaders.
  The number of round trips therefore depends on the amount of data, not on the number of partitions or batches.
- Decoding yields to the event loop every few milliseconds, and a large batch is decompressed in a thread. A scan holds
  at most two pages of results per partition in memory, plus the responses of one round of fetches.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from heapq import nsmallest
from itertools import chain, islice
from types import TracebackType
from typing import TYPE_CHECKING, Final, Generic, NamedTuple, TypeVar

from blumfeld.client.admin.bulk_queries import list_offsets
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer, RawFetchResult
from blumfeld.client.consumer.transaction_outcomes import Outcome, stable_outcomes, unstable_outcomes
from blumfeld.client.errors import ClientError, check
from blumfeld.concurrency import budgets
from blumfeld.concurrency.executor import run_in_thread
from blumfeld.concurrency.time_slicing import TimeSlice
from blumfeld.protocol.batch import CorruptBatch, RecordBatch, iterate_batches
from blumfeld.protocol.compression import MAX_DECOMPRESSED_BYTES, decompress_to_bytes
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
LARGE_BATCH_BYTES: Final = 2 << 20
"""The limit up to which a partition's fetch size grows if batches do not fit."""
MAX_FETCH_DELAY_S: Final = 0.005
"""The maximum delay between two large fetches from the same broker."""
MAX_EMPTY_RESPONSES: Final = 3
EMPTY_BACKOFF_S: Final = 0.05
MAX_THROTTLED_RESPONSES: Final = 20
"""The number of consecutive empty responses from a throttling broker after which the scan fails."""
FIRST_STEP: Final = 256
"""The maximum length of the first offset range that a backward scan reads from each partition."""
TOTAL_FIRST_STEP: Final = 2048
"""The total length of the first offset ranges that a backward scan reads, over all partitions."""
GROWTH: Final = 8
"""The maximum factor by which an offset range of a backward scan is longer than the previous one."""
OVERRUN: Final = 4
"""The factor by which an offset range of a backward scan may exceed its target size in bytes.

A larger range is abandoned and replaced with a shorter one.
"""
_BEGINNING: Final = float("-inf")


class Extent(NamedTuple):
    """A partition's leader and the range of offsets that can be scanned."""

    leader: int
    start: int
    end: int


class Topic(NamedTuple):
    """The metadata of a topic to scan, including the offset range of each available partition."""

    name: str
    id: bytes
    partitions: int
    extents: Mapping[int, Extent]


async def describe_topic(cluster: ClusterClient, name: str) -> Topic:
    """Return a topic with the current offset range of each partition.

    A partition whose offsets are unavailable, for example just after a leader election, is omitted from the result's
    `extents` instead of being reported as empty. Raise ClientError or NodeConnectionError if the topic does not exist
    or no leader responds.
    """
    metadata = await cluster.topic(name, leading=())
    by_leader: dict[int, list[int]] = {}
    for entry in metadata.partitions:
        if entry.leader_id >= 0:
            by_leader.setdefault(entry.leader_id, []).append(entry.partition_index)

    async def offsets_at(leader: int, partitions: list[int], timestamp: int) -> dict[int, int]:
        results = list_offsets(cluster, leader, [(name, partitions)], timestamp)
        return {result.partition: result.number async for result in results}

    async def extents_of(leader: int, partitions: list[int]) -> dict[int, Extent]:
        starts, ends = await _gather(offsets_at(leader, partitions, EARLIEST), offsets_at(leader, partitions, LATEST))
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


async def positions_at(
    cluster: ClusterClient, topic: Topic, time_ms: int, *, is_stable: bool = False
) -> dict[int, int]:
    """Return the offset of each partition's first record with a timestamp at or after `time_ms`.

    A partition without such a record gets its end offset. If `time_ms` is LATEST and `is_stable` is true, the result is
    the last stable offset instead of the high watermark.
    """
    positions = {partition: extent.end for partition, extent in topic.extents.items()}

    async def update(leader: int) -> None:
        partitions = [partition for partition, extent in topic.extents.items() if extent.leader == leader]
        async for result in list_offsets(cluster, leader, [(topic.name, partitions)], time_ms, is_stable=is_stable):
            if result.number >= 0:
                positions[result.partition] = result.number

    await _gather(*map(update, {extent.leader: None for extent in topic.extents.values()}))
    return positions


async def _gather(*requests: Awaitable[T]) -> list[T]:
    """Run requests concurrently and wait for all of them.

    The first error is raised only after every request has finished, so that none is left running.
    """
    results = []
    for result in await asyncio.gather(*requests, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result
        results.append(result)
    return results


@dataclass(frozen=True, slots=True)
class Scanned(Consumed):
    """A record with the outcome of its transaction."""

    outcome: Outcome


class ScanPage(NamedTuple, Generic[T]):
    """One page of a topic scan: the results, and the offsets at which the scan continues."""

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
    """The scan position at which to resume if this record does not fit on the current page."""
    kept: T


@dataclass(slots=True, eq=False)
class _Step:
    """A range of offsets that a scan is reading from one partition.

    In a forward scan, the range is the result of one fetch. In a backward scan, it may need several fetches.
    """

    low: int
    end: int
    next_offset: int
    found: list[tuple[Record, Outcome]] = field(default_factory=list)
    times: list[int] = field(default_factory=list)
    """The timestamps of the first and the last record batch that were read in this offset range."""
    size: int = 0


@dataclass(slots=True, eq=False)
class _PartitionScan(Generic[T]):
    """The scan state of one partition."""

    partition: int
    extent: Extent
    position: int
    """The next offset to read in a forward scan; the exclusive upper bound in a backward scan."""
    step_length: int
    """The length of the next offset range that a backward scan reads from this partition."""
    order: float = _BEGINNING
    """A lower bound on the sort key of this partition's future results.

    The sort key is the record timestamp, which is negated in a backward scan.
    """
    found: list[_Match[T]] = field(default_factory=list)
    step: _Step | None = None
    """The offset range that is partly read, if there is one."""
    last_stable: float = float("inf")
    """The last stable offset, once a fetch has reported it."""


class Scan(Generic[T]):
    """A scan of one topic. Use `async with` to close its connections.

    Args:
        keep: Converts a matching record into a result.
        is_wanted: Returns whether a record matches.
        may_match: Returns False if a batch payload cannot contain a match, so that decoding can be skipped.
        only: Return only records with this transaction outcome.
        verifies_crc: Report a batch with a wrong CRC as damage instead of reading it.
        fetch_slots: A semaphore shared between scans to limit how many rounds of fetch responses are in memory at once.
    """

    def __init__(
        self,
        cluster: ClusterClient,
        topic: Topic,
        keep: Callable[[Scanned], T],
        is_wanted: Callable[[Record], bool] | None = None,
        may_match: Callable[[bytes], bool] | None = None,
        *,
        is_backward: bool = False,
        only: Outcome | None = None,
        verifies_crc: bool = False,
        fetch_slots: asyncio.Semaphore | None = None,
    ) -> None:
        self._cluster = cluster
        self._clock = cluster.env.clock
        self._topic = topic
        self._keep = keep
        self._is_wanted = is_wanted
        self._may_match = may_match
        self._is_backward = is_backward
        self._only = only
        self._verifies_crc = verifies_crc
        self._fetch_slots = fetch_slots or asyncio.Semaphore()
        self._connections: dict[int, NodeClient] = {}
        self._next_fetch_at: dict[int, float] = {}
        """The earliest time of the next fetch from each broker. The delay lets the broker serve other clients."""
        self._damage: list[str] = []
        self._step_bytes = FETCH_BYTES
        """The target size in bytes of each offset range that is read from a partition."""
        self._fetch_bytes = FETCH_BYTES
        """The fetch size per partition. It exceeds `_step_bytes` if the record batches are larger than that."""
        self._time_slice = TimeSlice(self._clock.monotonic, budgets.SCAN_SLICE_S)

    async def __aenter__(self) -> Scan[T]:
        return self

    async def __aexit__(
        self, error_type: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for connection in self._connections.values():
            connection.close()

    async def next_page(self, positions: Mapping[int, int], limit: int, seconds: float) -> ScanPage[T]:
        """Return up to `limit` results, starting at the offsets in `positions`.

        `seconds` is the approximate time limit of the search. If it is 0, the search reads as little as possible. Raise
        ClientError or NodeConnectionError if a fetch fails.
        """
        deadline = self._clock.monotonic() + seconds
        self._damage = []
        extents = {partition: extent for partition, extent in self._topic.extents.items() if partition in positions}
        shares = max(len(extents), 1)
        self._step_bytes = self._fetch_bytes = min(FETCH_BYTES, max(MIN_FETCH_BYTES, TOTAL_FETCH_BYTES // shares))
        first_step = max(min(FIRST_STEP, TOTAL_FIRST_STEP // shares), 1)
        cursors: list[_PartitionScan[T]] = [
            _PartitionScan(partition, extent, min(max(positions[partition], extent.start), extent.end), first_step)
            for partition, extent in extents.items()
        ]
        start_positions = {cursor.partition: cursor.position for cursor in cursors}
        while True:
            unfinished = sorted(filter(self._has_more, cursors), key=lambda cursor: cursor.order)
            reached = unfinished[0].order if unfinished else float("inf")
            ready = [bisect_right(cursor.found, reached, key=lambda found: found.order) for cursor in cursors]
            if not unfinished or sum(ready) >= limit:
                break
            unread = [cursor for cursor in unfinished if cursor.position == start_positions[cursor.partition]]
            if not unread and self._clock.monotonic() >= deadline:
                break
            best = nsmallest(limit, (found.order for cursor in cursors for found in cursor.found))
            page_end = best[-1] if len(best) == limit else float("inf")
            await self._read_round(unread or [cursor for cursor in unfinished if cursor.order < page_end], limit)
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

    async def _read_round(self, cursors: Sequence[_PartitionScan[T]], limit: int) -> None:
        """Fetch the next records of each given partition, and add the matches to its scan state."""
        requests: dict[tuple[int, bool], dict[int, int]] = {}
        steps = {}
        for cursor in cursors:
            step = cursor.step = cursor.step or self._next_step(cursor)
            steps[cursor.partition] = cursor, step
            # Only a read_committed fetch lists aborted transactions, but it cannot read past the last stable offset.
            is_stable = step.next_offset < cursor.last_stable
            requests.setdefault((cursor.extent.leader, is_stable), {})[cursor.partition] = step.next_offset
        async with self._fetch_slots:
            responses = await _gather(*(self._fetch(*target, offsets) for target, offsets in requests.items()))
            self._time_slice.restart()
            for (_, is_stable), results in zip(requests, responses, strict=True):
                for result in results:
                    cursor, step = steps[result.partition]
                    if await self._read(cursor, step, result, is_stable=is_stable, is_alone=len(results) == 1):
                        self._advance(cursor, step, limit)

    def _next_step(self, cursor: _PartitionScan[T]) -> _Step:
        if not self._is_backward:
            return _Step(cursor.position, cursor.extent.end, cursor.position)
        low = max(cursor.position - cursor.step_length, cursor.extent.start)
        return _Step(low, cursor.position, low)

    def _advance(self, cursor: _PartitionScan[T], step: _Step, limit: int) -> None:
        """Advance a partition's scan position if its current offset range has been read completely.

        In a backward scan, also adapt the length of the next range to the size of the records.
        """
        if not self._is_backward:
            cursor.position, cursor.step = step.next_offset, None
            self._collect(cursor, step.found, step.times[-1:], limit)
            return
        length = step.end - step.low
        fitting = (step.next_offset - step.low) * self._step_bytes // step.size if step.size else length * GROWTH
        if step.next_offset >= step.end:
            cursor.position, cursor.step = step.low, None
            cursor.step_length = max(min(length * GROWTH, fitting), 1)
            self._collect(cursor, step.found[::-1], step.times[:1], limit)
        elif length > OVERRUN * fitting and cursor.step_length > 1:  # The records are larger than expected.
            cursor.step_length, cursor.step = max(min(cursor.step_length // 2, fitting), 1), None
        else:
            del step.found[: -limit - 1]  # One more than a page shows `_collect` where to resume.

    def _collect(
        self, cursor: _PartitionScan[T], records: Sequence[tuple[Record, Outcome]], reached: list[int], limit: int
    ) -> None:
        """Add matching records to a partition's scan results until it has `limit` results.

        The records are added in the given order. `reached` has at most one element: the record timestamp up to which
        the partition has been scanned. It is empty if that timestamp is unknown.
        """
        sign, later = (-1, 1) if self._is_backward else (1, 0)
        for record, outcome in records:
            cursor.order = max(cursor.order, sign * record.timestamp)
            if len(cursor.found) == limit:  # This partition has filled a page; resume here later.
                cursor.position = record.offset + later
                return
            kept = self._keep(Scanned(self._topic.name, cursor.partition, *record, outcome))
            cursor.found.append(_Match(cursor.order, record.offset + later, kept))
        cursor.order = max(cursor.order, *(sign * time_ms for time_ms in reached), _BEGINNING)

    async def _read(
        self, cursor: _PartitionScan[T], step: _Step, result: RawFetchResult, *, is_stable: bool, is_alone: bool
    ) -> bool:
        """Search the batches that were fetched from one partition for matching records.

        `step` is the offset range that is being read. The matches and the next offset to fetch are stored in it. Return
        False if the fetch must be repeated.
        """
        fetch_offset = step.next_offset
        if result.code == ErrorCode.OFFSET_OUT_OF_RANGE:  # Retention or truncation has removed the offset.
            step.next_offset = min(result.log_start, step.end) if result.log_start > fetch_offset else step.end
            return True
        if is_stable and result.last_stable >= 0:
            cursor.last_stable = result.last_stable
        batches = list(iterate_batches(result.batches, torn_tail=True))
        if not batches or batches[-1].next_offset <= fetch_offset:
            if is_stable and fetch_offset >= cursor.last_stable:
                return False
            if not is_alone:  # Only the first partition of a response may exceed the size limits.
                self._fetch_bytes = max(min(self._fetch_bytes * 2, LARGE_BATCH_BYTES), self._fetch_bytes)
                return False
            if result.batches:
                raise ClientError(
                    f"broker {cursor.extent.leader} returned no complete batch for partition {cursor.partition} at "
                    f"offset {fetch_offset}"
                )
            step.next_offset = step.end
            return True
        if self._is_backward and fetch_offset == step.low:  # A fetch returns whole batches.
            fetch_offset = step.low = max(min(step.low, batches[0].base_offset), cursor.extent.start)
        outcomes = stable_outcomes(batches, result.aborted) if is_stable else unstable_outcomes(batches)
        step.next_offset = min(batches[-1].next_offset, step.end)
        for batch, outcome in zip(batches, outcomes, strict=True):
            if batch.base_offset >= step.end:
                break
            step.size += batch.length
            if batch.is_control or not batch.record_count:
                continue
            step.times[1:] = [batch.max_timestamp if batch.max_timestamp >= 0 else batch.base_timestamp]
            try:
                if self._only in (None, outcome):
                    await self._search_batch(batch, outcome, range(fetch_offset, step.end), step)
            except ProtocolError as error:
                self._damage.append(
                    f"partition {cursor.partition}, offsets {batch.base_offset} to {batch.last_offset}: {error}"
                )
        return True

    async def _search_batch(self, batch: RecordBatch, outcome: Outcome, wanted: range, step: _Step) -> None:
        """Add a batch's matching records to `step.found`. Raise ProtocolError if the batch cannot be decoded."""
        if self._verifies_crc and not batch.is_valid_crc():
            raise CorruptBatch("its CRC does not match its contents")
        max_bytes = max(MAX_DECOMPRESSED_BYTES, batch.length)
        if self._time_slice.is_over:
            await self._time_slice.yield_to_loop()
        try:
            records = self._open_batch(batch, min(budgets.SCAN_BATCH_BYTES, max_bytes))
        except ProtocolError:  # A batch that is too large raises the same error as a corrupt one.
            records = await run_in_thread(self._open_batch, batch, max_bytes)
        for number, record in enumerate(records):
            if record.offset in wanted and (self._is_wanted is None or self._is_wanted(record)):
                step.found.append((record, outcome))
            if number % budgets.SCAN_RECORDS == 0 and self._time_slice.is_over:
                await self._time_slice.yield_to_loop()

    def _open_batch(self, batch: RecordBatch, max_bytes: int) -> Iterable[Record]:
        """Decompress a batch and return its records, or none if it cannot contain a match. Raise ProtocolError."""
        if self._may_match and not self._may_match(decompress_to_bytes(batch.codec, batch.payload, max_bytes)):
            return ()
        records = read_records(batch, max_bytes)
        return chain(list(islice(records, 1)), records)  # reading the first record decompresses the batch

    async def _fetch(self, leader: int, is_stable: bool, offsets: Mapping[int, int]) -> list[RawFetchResult]:
        """Fetch from the given offsets of the partitions that one broker leads.

        If the response has no batch for the first partition, the fetch is repeated for that partition only. After
        MAX_EMPTY_RESPONSES attempts, the empty result is returned.
        """
        await asyncio.sleep(max(self._next_fetch_at.get(leader, 0.0) - self._clock.monotonic(), 0))
        first, offset = next(iter(offsets.items()))
        for _ in range(MAX_EMPTY_RESPONSES):
            results = await self._fetch_once(leader, is_stable, offsets)
            if any(
                result.code != ErrorCode.NONE
                or (is_stable and 0 <= result.last_stable <= offset)
                or any(batch.next_offset > offset for batch in iterate_batches(result.batches, torn_tail=True))
                for result in results
                if result.partition == first
            ):
                break
            offsets = {first: offset}
            await asyncio.sleep(EMPTY_BACKOFF_S)
        return results

    async def _fetch_once(self, leader: int, is_stable: bool, offsets: Mapping[int, int]) -> list[RawFetchResult]:
        """Send a Fetch request, and repeat it while a quota throttles this client."""
        name = self._topic.name
        connection = self._connections.get(leader)
        if connection is None:
            connection = self._connections[leader] = self._cluster.connection_to(leader)
        for _ in range(MAX_THROTTLED_RESPONSES):
            started = self._clock.monotonic()
            results = await Consumer(self._cluster, read_committed=is_stable).fetch_raw(
                leader,
                {name: self._topic.id},
                {(name, partition): offset for partition, offset in offsets.items()},
                connection,
                max_wait_ms=0,
                partition_max_bytes=self._fetch_bytes,
            )
            if results:
                break  # A response without partitions means that a quota throttles this client.
        else:
            raise ClientError(f"broker {leader} returned no data for {name}: the client is throttled by a quota")
        for result in results:
            if result.code != ErrorCode.OFFSET_OUT_OF_RANGE:
                check(result.code, f"fetching {name}-{result.partition} at offset {offsets[result.partition]}")
        if sum(len(result.batches) for result in results) > MIN_FETCH_BYTES:
            now = self._clock.monotonic()
            self._next_fetch_at[leader] = now + min(now - started, MAX_FETCH_DELAY_S)
        return results
