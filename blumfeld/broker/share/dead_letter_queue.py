"""Write the records that share groups could not process to their dead letter queues (KIP-1191).

A share-partition has at most one write in progress, and archives the records that the write has handled.

Invariants:
- A record is reported as handled only after all in-sync replicas of the queue have it, or after an error is logged.
- A record that the queue refuses does not fail the other records of its batch.
- At most `MAX_CONCURRENT_BATCHES` batches are in memory. A write that waits to retry holds none.
- Records are decoded and encoded in a thread.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias, cast

from blumfeld.broker.request_types import Context, Peer
from blumfeld.broker.share.dead_letter_batch import BATCH_BYTES, Originals, Source, build_dead_letter_batch
from blumfeld.broker.share.limits import is_true
from blumfeld.cluster.membership.controller_channel import ControllerUnavailable
from blumfeld.cluster.metadata.configs import ConfigResource, ConfigResourceType
from blumfeld.cluster.replica.partition import ACKS_ALL
from blumfeld.concurrency.backoff import Backoff
from blumfeld.concurrency.executor import ThreadPool, run_in_thread
from blumfeld.concurrency.task_set import TaskSet
from blumfeld.config.dead_letters import AUTO_CREATE, COPY_RECORDS, PREFIX, TOPIC_ENABLE, queue_name_error
from blumfeld.config.group_options import DEAD_LETTER_TOPIC
from blumfeld.coordinator.broker_pool import BrokerPool
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.protocol.messages.header import RequestHeader
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.versions import PRODUCE_TOPIC_ID_VERSION
from blumfeld.rpc.errors import NodeConnectionError

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker
    from blumfeld.broker.share.delivery_state import DeadLetters
    from blumfeld.cluster.replica.partition import Partition
    from blumfeld.protocol.messages.produce import ProduceResponse

_log = logging.getLogger("blumfeld.broker.dead_letter_queue")

MAX_CONCURRENT_BATCHES: Final = 8
REQUEST_TIMEOUT_MS: Final = 15_000
RETRY_TIMEOUT_S: Final = 30.0
"""The time from a write's first failure to its last attempt. It covers the election of a new leader for the queue."""
INITIAL_BACKOFF_S: Final = 0.02
MAX_BACKOFF_S: Final = 1.0
MAX_COUNTED_GROUPS: Final = 1_000
"""The number of groups with metrics. Above it, the group whose last write is the oldest loses its metrics."""
_NAME: Final = "dead-letters"
_TOO_LARGE: Final = (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE)

LocalAppend: TypeAlias = Callable[[Context, ProduceRequest], object]
"""A function that handles a Produce request on this broker, and returns the response or an awaitable of it."""


@dataclass(slots=True)
class Counts:
    """The dead letter queue metrics of one group."""

    records: int = 0
    produces: int = 0
    failures: int = 0


class _Queue(NamedTuple):
    """The partition to which a share-partition's dead letters go, and the settings for writing them."""

    topic: str
    topic_id: bytes
    partition: int
    leader: int
    max_bytes: int
    copies_records: bool


class _QueueError(Exception):
    """The queue cannot be written to. The message states the cause."""

    def __init__(self, message: str, *, is_retriable: bool = False, is_too_large: bool = False) -> None:
        super().__init__(message)
        self.is_retriable = is_retriable
        self.is_too_large = is_too_large


class DeadLetterQueues:
    """The writer of all dead letter queues on one broker. `listener` is the name of the inter-broker listener."""

    def __init__(self, broker: Broker, listener: str, append: LocalAppend) -> None:
        self.counts: dict[str, Counts] = {}
        """The metrics by group ID."""
        self._broker = broker
        self._listener = listener
        self._append = append
        self._brokers = BrokerPool(broker.env, broker.replicas.membership, listener, _NAME)
        self._thread = ThreadPool(broker.env.threads, _NAME)
        self._batches = asyncio.Semaphore(MAX_CONCURRENT_BATCHES)
        self._tasks = TaskSet()

    def brokers_changed(self) -> None:
        """Close the connections to brokers that are no longer available or whose address has changed."""
        self._brokers.brokers_changed()

    async def stop(self) -> None:
        """Cancel the writes in progress. The next partition leader repeats them."""
        await self._tasks.stop()
        self._brokers.close()
        await self._thread.close()

    def write(self, group_id: str, partition: Partition, letters: Sequence[DeadLetters]) -> asyncio.Task[int]:
        """Start writing one batch of dead letters, and return a task whose result is the last offset handled.

        If the queue is invalid or stays unavailable, an error is logged and all of `letters` count as handled.
        """
        source = Source(group_id, partition.topic, partition.index)
        return self._tasks.start(self._write(source, partition, letters))

    async def _write(self, source: Source, partition: Partition, letters: Sequence[DeadLetters]) -> int:
        counts = self.counts[source.group_id] = self.counts.pop(source.group_id, Counts())
        if len(self.counts) > MAX_COUNTED_GROUPS:
            del self.counts[next(iter(self.counts))]
        clock, backoff = self._broker.env.clock, Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S)
        deadline: float | None = None
        while True:
            try:
                queue = await self._find_queue(source)
                async with self._batches:
                    last_offset = await self._write_batch(source, partition, letters, queue, counts)
                if last_offset is not None:
                    return last_offset
            except _QueueError as error:
                # After a pause of this process, the failure says nothing about the queue, so the timeout starts again.
                if deadline is None or not self._broker.may_accept_writes():
                    deadline = clock.monotonic() + RETRY_TIMEOUT_S
                if not error.is_retriable or clock.monotonic() >= deadline:
                    counts.failures += 1
                    count = sum(part.last - part.first + 1 for part in letters)
                    _log_loss(source, count, letters[0].first, letters[-1].last, str(error))
                    return letters[-1].last
            await asyncio.sleep(backoff.next_delay_s())

    async def _write_batch(
        self, source: Source, partition: Partition, letters: Sequence[DeadLetters], queue: _Queue, counts: Counts
    ) -> int | None:
        """Write one batch and return its last source offset, or None if the original records cannot be read yet."""
        originals = None
        if queue.copies_records:
            originals = await _read_originals(partition, letters)
            if originals is None:
                return None
        now_ms, max_bytes, batch_bytes = self._broker.env.clock.time_ms(), queue.max_bytes, BATCH_BYTES
        refused: dict[int, str] = {}
        while True:
            batch = await self._thread.do(
                build_dead_letter_batch, source, letters, originals, max_bytes, now_ms, batch_bytes, refused
            )
            if not batch.offsets:
                break
            counts.produces += 1
            try:
                if not (errors := await self._produce(queue, batch.data, len(batch.offsets))):
                    break
                refused |= {batch.offsets[index]: cause for index, cause in errors.items()}
            except _QueueError as error:
                # The leader's limit can be lower, for example because of segment.bytes. A batch that exceeds
                # `max_bytes` is a single record without a copy, which cannot shrink.
                if not error.is_too_large or len(batch.data) > max_bytes:
                    raise
                if len(batch.offsets) > 1:
                    batch_bytes = len(batch.data) // 2
                else:
                    max_bytes = len(batch.data) - 1
        counts.records += len(batch.offsets)
        if lost := sorted(offset for offset in refused if offset <= batch.last_offset):
            counts.failures += 1
            cause = (
                f"topic {queue.topic} refuses them: {refused[lost[0]]}. `blumfeld doctor` shows how to fix the queue"
            )
            _log_loss(source, len(lost), lost[0], lost[-1], cause)
        if batch.not_copied:
            _log.warning(
                "Share group %r wrote %d record(s) of %s-%d, between offsets %d and %d, to %s without key and value. "
                "The originals are deleted, unreadable or too large for the queue",
                source.group_id,
                batch.not_copied,
                source.topic,
                source.partition,
                letters[0].first,
                batch.last_offset,
                queue.topic,
            )
        return batch.last_offset

    # The queue's topic.

    async def _find_queue(self, source: Source) -> _Queue:
        """Validate the group's queue against the current metadata, and create its topic if that is allowed."""
        image, config = self._broker.replicas.image, self._broker.replicas.config
        group_configs = image.configs.of(ConfigResource(ConfigResourceType.GROUP, source.group_id))
        name, prefix = group_configs.get(DEAD_LETTER_TOPIC, "").strip(), config.optional_str(PREFIX) or ""
        if (reason := queue_name_error(name, prefix)) is not None:
            raise _QueueError(f"{reason}. Set the group's {DEAD_LETTER_TOPIC} to another topic")
        topic = image.topics.get(name)
        if topic is None:
            if not config.bool(AUTO_CREATE):
                raise _QueueError(
                    f"topic {name} does not exist. Create it with {TOPIC_ENABLE}=true, or set {AUTO_CREATE}=true"
                )
            await self._create_topic(name)
            raise _QueueError(f"the new topic {name} is not yet in this broker's metadata", is_retriable=True)
        topic_configs = image.configs.of(ConfigResource(ConfigResourceType.TOPIC, name))
        if not is_true(topic_configs.get(TOPIC_ENABLE)):
            raise _QueueError(f"topic {name} does not accept dead letters. Set {TOPIC_ENABLE}=true on it")
        index = source.partition % len(topic.partitions)
        if not topic.partitions[index].has_leader:
            raise _QueueError(f"partition {name}-{index} has no leader", is_retriable=True)
        max_bytes = int(topic_configs.get("max.message.bytes") or config.int("message.max.bytes"))
        leader = topic.partitions[index].leader
        return _Queue(name, topic.id, index, leader, max_bytes, is_true(group_configs.get(COPY_RECORDS)))

    async def _create_topic(self, name: str) -> None:
        configs = {TOPIC_ENABLE: "true", "message.timestamp.type": "CreateTime"}
        topic = CreateTopicsRequest.Topic(
            name=name,
            num_partitions=-1,
            replication_factor=-1,
            assignments=[],
            configs=[CreateTopicsRequest.Topic.Config(name=key, value=value) for key, value in configs.items()],
        )
        request = CreateTopicsRequest(topics=[topic], timeout_ms=REQUEST_TIMEOUT_MS)
        try:
            result = (await self._broker.controller.send(request, timeout_ms=REQUEST_TIMEOUT_MS)).topics[0]
        except ControllerUnavailable as failure:
            raise _QueueError(f"topic {name} could not be created: {failure}", is_retriable=True) from failure
        error = ErrorCode(result.error_code)
        if error not in (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS):
            # The replication factor is invalid while too few brokers are up.
            is_retriable = error.retriable or error is ErrorCode.INVALID_REPLICATION_FACTOR
            message = f"topic {name} could not be created: {result.error_message or error.name}"
            raise _QueueError(message, is_retriable=is_retriable)

    # Producing.

    async def _produce(self, queue: _Queue, batch: bytes, count: int) -> dict[int, str]:
        """Write a batch of `count` records, or write nothing and return the error of each invalid record by index."""
        data = ProduceRequest.Topic.Partition(index=queue.partition, records=memoryview(bytearray(batch)))
        request = ProduceRequest(
            acks=ACKS_ALL,
            timeout_ms=REQUEST_TIMEOUT_MS,
            topic_data=[ProduceRequest.Topic(name=queue.topic, topic_id=queue.topic_id, partition_data=[data])],
        )
        target = f"{queue.topic}-{queue.partition} on broker {queue.leader}"
        try:
            response = await self._send(queue.leader, request)
        except (NodeConnectionError, ProtocolError) as failure:
            raise _QueueError(f"producing to {target} failed: {failure}", is_retriable=True) from failure
        result = response.responses[0].partition_responses[0]
        error = ErrorCode(result.error_code)
        if error is ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            raise _QueueError(f"producing to {target} is not authorized. Allow the brokers' principal to write to it")
        causes = {
            each.batch_index: each.batch_index_error_message or error.text
            for each in result.record_errors
            if error and 0 <= each.batch_index < count
        }
        if error and not causes:
            message = f"producing to {target} failed with {error.name}: {result.error_message or error.text}"
            raise _QueueError(message, is_retriable=error.retriable, is_too_large=error in _TOO_LARGE)
        return causes

    async def _send(self, leader: int, request: ProduceRequest) -> ProduceResponse:
        # ACLs apply only to requests on a connection, and must not depend on which broker leads the queue.
        has_acls = bool(self._broker.static_config.str("authorizer.class.name"))
        if leader != self._broker.node_id or (has_acls and len(self._broker.replicas.image.cluster.brokers) > 1):
            return await self._brokers.send(leader, request, 2 * REQUEST_TIMEOUT_MS)
        # A single broker needs no credentials for its own inter-broker listener, so it cannot rely on connecting to it.
        header = RequestHeader(
            request_api_key=request.KEY, request_api_version=PRODUCE_TOPIC_ID_VERSION, correlation_id=0, client_id=_NAME
        )
        reply: Any = self._append(Context(header, Peer(0, self._listener, "", "", 0)), request)
        while isinstance(reply, Awaitable):
            reply = await reply
        return cast("ProduceResponse", reply)


def _log_loss(source: Source, count: int, first: int, last: int, cause: str) -> None:
    text = (
        "Share group %r archives %d record(s) of %s-%d, from offset %d to %d, without writing them to its dead letter "
        "queue: %s"
    )
    _log.error(text, source.group_id, count, source.topic, source.partition, first, last, cause)


async def _read_originals(partition: Partition, letters: Sequence[DeadLetters]) -> Originals | None:
    """Read the log from the first dead letter on.

    Return None if the read must be repeated later, for example because a new leader's high watermark is still behind.
    """
    first = letters[0].first
    while True:
        if first < partition.log_start_offset:
            return Originals(b"", partition.log_start_offset)
        if first >= partition.log.log_end_offset:  # after an unclean leader election
            return Originals(b"", letters[-1].last + 1)
        result = partition.read_as_consumer(
            first,
            BATCH_BYTES,
            current_leader_epoch=-1,
            last_fetched_epoch=-1,
            committed_only=False,
            must_lead=True,
            at_least_one=True,
            in_file=False,
        )
        if result.blocking_read is not None:
            read = await run_in_thread(result.blocking_read)
            if not len(read.records) and read.error is ErrorCode.NONE:
                continue  # The segment changed during the read.
            result.error, result.records, result.next_offset = read.error, read.records, read.next_offset
        if len(result.records):
            return Originals(result.records, result.next_offset)
        if result.error is ErrorCode.NONE:  # Below the high watermark, compaction has removed the records.
            return Originals(b"", result.high_watermark) if first < result.high_watermark else None
        if result.error in (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.KAFKA_STORAGE_ERROR):
            return None  # The share-partition is about to close, and the next leader copies the records.
        return Originals(b"", letters[-1].last + 1)
