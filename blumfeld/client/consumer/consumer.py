"""A consumer that reads partitions from given offsets, without a group."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncGenerator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from blumfeld.client.consumer.position import Cause, Jump, Position
from blumfeld.client.consumer.reader import Reader
from blumfeld.client.errors import ClientError, CorruptRecords, check, no_such_partition
from blumfeld.protocol.batch import CorruptBatch, RecordBatch, iterate_batches
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.fetch import FetchRequest
from blumfeld.protocol.messages.list_offsets import EARLIEST as EARLIEST
from blumfeld.protocol.messages.list_offsets import LATEST as LATEST
from blumfeld.protocol.offsets import list_offsets_request
from blumfeld.protocol.primitives import ZERO_UUID
from blumfeld.protocol.records import read_record_fields

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Sequence

    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.messages.metadata import MetadataResponse
    from blumfeld.protocol.primitives import Buffer
    from blumfeld.rpc.node_client import NodeClient

MAX_WAIT_MS: Final = 500
MAX_BYTES: Final = 8 << 20
PARTITION_MAX_BYTES: Final = 1 << 20


class _TimestampType:
    """A slot that is set if the broker chose the timestamp. As a field, it would change `asdict` in users' tests."""

    __slots__ = ("_is_append_time",)


@dataclass(frozen=True, slots=True)
class Consumed(_TimestampType):
    """A consumed record with its topic, partition and offset."""

    topic: str
    partition: int
    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: Sequence[tuple[str, bytes | None]]


class _Unfrozen(Consumed):
    """A `Consumed` that is being filled. The constructor of a frozen dataclass takes four times as long."""

    __slots__ = ()
    __setattr__ = object.__setattr__
    __delattr__ = object.__delattr__


def has_append_time(record: Consumed) -> bool:
    """Return whether the timestamp type of a record that a consumer returned is LogAppendTime."""
    return hasattr(record, "_is_append_time")


class FetchResult(NamedTuple):
    """The decoded fetch result of one partition."""

    topic: str
    partition: int
    code: ErrorCode
    records: list[Consumed]
    next_offset: int
    """The offset at which the next fetch starts."""


class RawFetchResult(NamedTuple):
    """The fetch result of one partition, with its batches still encoded."""

    topic: str
    partition: int
    code: ErrorCode
    batches: Buffer
    aborted: set[tuple[int, int]]
    """The (producer ID, first offset) of each aborted transaction."""
    log_start: int
    last_stable: int


class Consumer:
    """A consumer that reads partitions by offset."""

    def __init__(self, cluster: ClusterClient, *, read_committed: bool = False) -> None:
        self._cluster = cluster
        self._isolation = int(read_committed)

    async def offsets(self, topic: str, partitions: Iterable[int] | None, timestamp: int) -> dict[int, int]:
        """Return each partition's offset at `timestamp` (ms, EARLIEST or LATEST), or -1 if there is none.

        Raises:
            ValueError: The topic does not have one of the partitions.
        """
        requested = None if partitions is None else list(partitions)

        async def attempt() -> dict[int, int]:
            return await self.offsets_now(await self._cluster.topic(topic, leading=requested), requested, timestamp)

        return await self._cluster.retry(attempt)

    async def offsets_now(
        self, metadata: MetadataResponse.Topic, partitions: Sequence[int] | None, timestamp: int
    ) -> dict[int, int]:
        """Return the offsets as `offsets` does, but from the leaders in `metadata` and without retrying."""
        topic = metadata.name or ""
        by_index = {p.partition_index: p for p in metadata.partitions}
        chosen = sorted(by_index) if partitions is None else partitions
        _check_partitions(topic, chosen, by_index)
        result: dict[int, int] = {}
        for leader in {by_index[p].leader_id for p in chosen}:
            led = [index for index in chosen if by_index[index].leader_id == leader]
            request = list_offsets_request([(topic, led)], timestamp, read_committed=bool(self._isolation))
            response = await self._cluster.broker(leader, request)
            for entry in response.topics[0].partitions:
                check(entry.error_code, f"offsets of {topic}-{entry.partition_index}")
                result[entry.partition_index] = entry.offset
        return result

    def records(
        self, topic: str, positions: dict[int, int], *, stop_at: dict[int, int] | None = None
    ) -> AsyncGenerator[Consumed, None]:
        """Yield records starting at `positions` (offsets by partition), forever or up to `stop_at` (exclusive).

        `positions` is updated in place as records are read. Raises LogChanged if the topic is replaced or truncated.
        """
        return self.records_of({topic: positions}, stop_at=None if stop_at is None else {topic: stop_at})

    async def records_of(
        self, positions: Mapping[str, dict[int, int]], *, stop_at: Mapping[str, Mapping[int, int]] | None = None
    ) -> AsyncGenerator[Consumed, None]:
        """Yield records as `records` does, from several topics. Offsets are given by topic and partition."""
        async for records in Reader(self._cluster, self, positions, stop_at=stop_at).batches():
            for record in records:
                yield record

    async def jump_as_kafka(self, reset: int | None, jump: Jump) -> int:
        """Return the offset at which Apache Kafka's consumer continues, with `reset` as its `auto.offset.reset`."""
        if jump.cause is Cause.REPLACED:
            return jump.old_offset  # it does not compare topic IDs
        if reset is None:
            raise ClientError(f"{jump.reason}, and no offset reset policy is set")
        if jump.cause in (Cause.DELETED, Cause.BEYOND_END):
            return (await self.offsets(jump.topic, [jump.partition], reset))[jump.partition]
        return jump.position.offset

    async def fetch_at(
        self, leader: int, positions: Mapping[tuple[str, int], Position], connection: NodeClient | None = None
    ) -> list[FetchResult]:
        """Fetch as `fetch` does. The leader rejects each position that does not refer to its current log."""
        topic_ids = {topic: position.topic_id or ZERO_UUID for (topic, _), position in positions.items()}
        offsets = {key: position.offset for key, position in positions.items()}
        epochs = {key: position.leader_epoch for key, position in positions.items()}
        return await self.fetch(leader, topic_ids, offsets, connection, epochs)

    async def fetch(
        self,
        leader: int,
        topic_ids: Mapping[str, bytes],
        positions: Mapping[tuple[str, int], int],
        connection: NodeClient | None = None,
        epochs: Mapping[tuple[str, int], int] | None = None,
    ) -> list[FetchResult]:
        """Send one Fetch request to a leader and decode the records.

        If there are no new records, the leader waits briefly before it responds.

        Args:
            connection: A dedicated connection to the leader, so that the fetch does not delay other requests.
            epochs: The last known leader epoch of each partition. A broker that has a different leader epoch rejects
                the fetch, because its log may differ (KIP-320).

        Raises:
            ClientError: The broker returned only a partial batch.
        """
        fetched: list[FetchResult] = []
        truncated: str | None = None
        for result in await self.fetch_raw(leader, topic_ids, positions, connection, epochs):
            topic, index = result[:2]
            position = positions[topic, index]
            if result.code != ErrorCode.NONE:
                fetched.append(FetchResult(topic, index, result.code, [], position))
                continue
            records, next_offset = _decode_records(topic, index, result.batches, position, result.aborted)
            fetched.append(FetchResult(topic, index, result.code, records, next_offset))
            if result.batches and next_offset <= position:
                truncated = f"{topic}-{index} at offset {position}"
        if truncated is not None and all(
            fetch_result.next_offset <= positions[fetch_result[:2]] for fetch_result in fetched
        ):
            raise ClientError(f"broker {leader} returned no complete batch for {truncated}")
        return fetched

    async def fetch_raw(
        self,
        leader: int,
        topic_ids: Mapping[str, bytes],
        positions: Mapping[tuple[str, int], int],
        connection: NodeClient | None = None,
        epochs: Mapping[tuple[str, int], int] | None = None,
        *,
        max_wait_ms: int = MAX_WAIT_MS,
        partition_max_bytes: int = PARTITION_MAX_BYTES,
    ) -> list[RawFetchResult]:
        """Send one Fetch request to a leader and return the record batches without decoding them.

        The first batch may exceed the size limits, and the last batch may be truncated.
        """
        by_topic: dict[str, list[FetchRequest.Topic.Partition]] = {}
        for (topic, partition), position in positions.items():
            by_topic.setdefault(topic, []).append(
                FetchRequest.Topic.Partition(
                    partition=partition,
                    current_leader_epoch=(epochs or {}).get((topic, partition), -1),
                    fetch_offset=position,
                    partition_max_bytes=partition_max_bytes,
                )
            )
        request = FetchRequest(
            max_wait_ms=max_wait_ms,
            min_bytes=1,
            max_bytes=MAX_BYTES,
            isolation_level=self._isolation,
            session_id=0,
            session_epoch=-1,
            topics=[
                FetchRequest.Topic(topic=topic, topic_id=topic_ids[topic], partitions=partitions)
                for topic, partitions in by_topic.items()
            ],
            forgotten_topics_data=[],
        )
        response = await (self._cluster.broker(leader, request) if connection is None else connection.send(request))
        check(response.error_code, f"fetching from broker {leader}")
        names = {topic_id: topic for topic, topic_id in topic_ids.items()}
        return [
            RawFetchResult(
                topic_data.topic or names[topic_data.topic_id],
                partition.partition_index,
                ErrorCode(partition.error_code),
                partition.records or b"",
                {(a.producer_id, a.first_offset) for a in partition.aborted_transactions or () if self._isolation},
                partition.log_start_offset,
                partition.last_stable_offset,
            )
            for topic_data in response.responses
            for partition in topic_data.partitions
        ]


def _check_partitions(topic: str, requested: Iterable[int], known: Collection[int]) -> None:
    for partition in requested:
        if partition not in known:
            raise no_such_partition(topic, partition, known)


def _decode_records(
    topic: str, partition: int, data: Buffer, position: int, aborted: set[tuple[int, int]]
) -> tuple[list[Consumed], int]:
    """Decode the records from `position` on and return them with the next fetch offset.

    Control batches and aborted transactions are skipped. Apache Kafka may truncate the last batch at the fetch limit;
    the next fetch returns that batch in full. Raise CorruptRecords if the first batch is damaged.
    """
    consumed: list[Consumed] = []
    next_offset = position
    aborted_by_offset = deque(sorted(aborted, key=lambda transaction: transaction[1]))
    aborted_producers: set[int] = set()
    """The producers whose aborted transaction has started before this position and whose abort marker comes later."""
    for batch in _intact_batches(topic, partition, data, position):
        next_offset = max(next_offset, batch.next_offset)
        while aborted_by_offset and aborted_by_offset[0][1] < batch.next_offset:
            aborted_producers.add(aborted_by_offset.popleft()[0])
        if batch.is_control:
            aborted_producers.discard(batch.producer_id)
        elif not (batch.is_transactional and batch.producer_id in aborted_producers):
            records = _consumed_records(topic, partition, batch)
            consumed += records if batch.base_offset >= position else [r for r in records if r.offset >= position]
    return consumed, next_offset


def _consumed_records(topic: str, partition: int, batch: RecordBatch) -> list[Consumed]:
    records: list[Consumed] = []
    for fields in read_record_fields(batch):
        record: Any = object.__new__(_Unfrozen)
        record.topic, record.partition = topic, partition
        record.offset, record.timestamp, record.key, record.value, record.headers = fields
        record.__class__ = Consumed
        records.append(record)
    for record in records if batch.timestamp_type else ():
        object.__setattr__(record, "_is_append_time", True)
    return records


def _intact_batches(topic: str, partition: int, data: Buffer, position: int) -> Iterator[RecordBatch]:
    """Yield the record batches that precede the first corrupt one. The next fetch starts at the corrupt batch.

    Raises CorruptRecords if no intact batch precedes the corrupt one.
    """
    batches = iterate_batches(data, torn_tail=True)
    has_progressed = False
    next_offset = position + 1
    try:
        for batch in batches:
            if not batch.is_valid_crc():
                cause, next_offset = "its CRC does not match its contents", batch.next_offset
                with suppress(CorruptBatch, StopIteration):
                    next_offset = next(batches).base_offset  # the offsets of the damaged header may be wrong
                break
            has_progressed = has_progressed or batch.next_offset > position
            yield batch
        else:
            return
    except CorruptBatch as error:
        cause = str(error)
    if not has_progressed:
        raise CorruptRecords(topic, partition, position, max(next_offset, position + 1), cause)
