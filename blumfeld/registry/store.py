"""Store the registry's state in the `_schemas` topic, with conditional appends that detect concurrent writers.

Kafka has no conditional append, but its idempotence check provides one. Each batch uses sequence number 0 and a
producer ID that is derived from the expected offset. Registry instances that have read the topic up to the same offset
therefore use the same producer ID. The leader appends the first of their batches, and drops or rejects the others. Each
instance then reads the topic to learn whether its own batch was appended. The registry instances elect no primary and
use no transactions, so the topic has no aborted records, and a killed instance does not block the others.

Invariants:
- The state contains only committed records that were read from the topic, including this instance's own.
- The state is rebuilt when the topic ID or the leader epoch changes, because the log may have been replaced or
  truncated. It is also rebuilt after a gap in the offsets, because compaction may have removed unread tombstones.
- A state is not served once its log is known to be deleted, replaced or truncated, because its IDs may not resolve.
- Every append first reads the topic to its end. The leader discards a producer ID after `producer.id.expiration.ms`, so
  it would accept a conflicting batch from an instance that has not read the topic for that long.
- The store sends requests only on behalf of a caller. An idle registry therefore does not trigger the faults that a
  test injects into the broker.
"""

from __future__ import annotations

import asyncio
import logging
import zlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from blumfeld.client.admin.configs import ConfigResourceType, Configs
from blumfeld.client.cluster import MAX_RETRY_S, RETRY_S
from blumfeld.client.consumer.consumer import EARLIEST, LATEST, Consumed, Consumer
from blumfeld.client.errors import ClientError, NoBroker, NodeConnectionError, RequestFailed, check
from blumfeld.concurrency.backoff import Backoff
from blumfeld.config.replication_targets import TARGET_FACTOR, TARGET_MIN_ISR
from blumfeld.env.shielding import shield
from blumfeld.protocol import records as batches
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.messages.produce import ProduceRequest
from blumfeld.protocol.offsets import list_offsets_request
from blumfeld.protocol.primitives import uuid_to_text
from blumfeld.registry import SCHEMAS_TOPIC
from blumfeld.registry.errors import Code, RegistryError
from blumfeld.registry.records import Record
from blumfeld.registry.state import State

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.protocol.messages.metadata import MetadataResponse

_log = logging.getLogger(__name__)

REPLICATION_FACTOR: Final = 3
MAX_BATCH_BYTES: Final = 8 << 20
WRITE_ID_HEADER: Final = "blumfeld.write.id"
"""The name of the record header by which a registry instance recognizes the batches that it wrote."""
_LOST_RACE: Final = (ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode.DUPLICATE_SEQUENCE_NUMBER)


def topic_configs(replication_factor: int) -> dict[str, str]:
    """Return the configs with which the schemas topic is created."""
    return {
        "cleanup.policy": "compact",
        "max.message.bytes": str(MAX_BATCH_BYTES),
        "message.timestamp.type": "LogAppendTime",  # producer IDs then expire by the broker's clock alone
        "min.insync.replicas": str(replication_factor // 2 + 1 if replication_factor > 2 else 1),
        "unclean.leader.election.enable": "false",
    }


class _Leader(NamedTuple):
    """The leader of the schemas topic's partition, with its leader epoch and the topic ID."""

    topic_id: bytes
    epoch: int
    node_id: int


@dataclass(slots=True)
class _Write:
    """An append to the schemas topic that is in progress.

    `offset` is set once the appended batch has been read back from the topic.
    """

    header: batches.Header
    offset: int | None = None


def producer_id_for(topic_id: bytes, offset: int) -> int:
    """Return the producer ID for a batch that is to be appended at `offset`.

    It cannot collide with a real producer ID, because brokers allocate those from 0 and never reach this range.
    """
    return (1 << 62) | ((zlib.crc32(topic_id) & 0x3FFFFF) << 40) | offset


class Store:
    """The reader and writer of the schemas topic for one registry instance.

    Args:
        replication_factor: The replication factor with which the topic is created, capped at the number of brokers.
        default_level: The compatibility level that applies if no config sets one.
        keeps_ids: Whether schema IDs still resolve after the topic has been deleted or replaced by a test.
    """

    def __init__(
        self,
        cluster: ClusterClient,
        topic: str = SCHEMAS_TOPIC,
        *,
        replication_factor: int = REPLICATION_FACTOR,
        default_level: str = "BACKWARD",
        keeps_ids: bool = False,
    ) -> None:
        self.topic = topic
        self.state = State(default_level)
        self.caught_up_at = float("-inf")
        """The monotonic time at which the last successful read started."""
        self._cluster = cluster
        self._keeps_ids = keeps_ids
        self._consumer = Consumer(cluster, read_committed=True)
        self._replication_factor = replication_factor
        self._leader: _Leader | None = None
        self._position = 0
        self._is_truncated = False
        self._is_log_gone = False
        self._reader: asyncio.Task[None] | None = None
        self._reads_started = 0
        self._last_successful_read = 0
        self._write: _Write | None = None

    async def close(self) -> None:
        """Stop reading and close the connections."""
        if self._reader is not None:
            self._reader.cancel()
            await asyncio.wait([self._reader])
        await self._cluster.close()

    async def catch_up(self) -> None:
        """Apply every record that was committed before this call. Concurrent callers share one read.

        Raises:
            ClientError, NodeConnectionError, ProtocolError: The topic cannot be read.
            RegistryError: The topic is not suitable for schemas.
        """
        needed = self._reads_started + 1
        while self._last_successful_read < needed:
            if self._reader is None or self._reader.done():
                self._reads_started += 1
                self._reader = asyncio.create_task(self._read(self._reads_started))
            await shield(self._reader, expected=(ClientError, NodeConnectionError, ProtocolError, RegistryError))

    async def usable_state(self) -> State:
        """Return the state in memory. If its log is known to be gone, first catch up, which can raise."""
        while self._is_log_gone:
            await self.catch_up()
        return self.state

    async def append(self, records: Sequence[Record]) -> bool:
        """Append records atomically, provided that the topic has not grown since this instance last read it.

        Calls must not overlap. Return True once the records are committed and applied, or False if another instance
        appended first. After an exception or a cancellation, the records may still be appended.
        """
        assert self._leader is not None, "catch_up() must be called before records are appended"
        topic_id, offset, state = self._leader.topic_id, self._position, self.state
        await self.catch_up()
        if self.state is not state or self._position != offset:
            return False
        env = self._cluster.env
        write = self._write = _Write(batches.Header(WRITE_ID_HEADER, env.entropy.token(8).hex().encode()))
        now_ms = env.clock.time_ms()
        batch = batches.build_batch(
            [batches.Record(delta, now_ms, *record, (write.header,)) for delta, record in enumerate(records)],
            producer_id=producer_id_for(topic_id, offset),
            producer_epoch=0,
            base_sequence=0,
        )
        backoff = Backoff(RETRY_S, MAX_RETRY_S)
        while (self._leader.topic_id, self._position) == (topic_id, offset):
            if backoff.delay_s:
                await asyncio.sleep(backoff.delay_s)
            if (self._leader.topic_id, self._position) == (topic_id, offset):
                await self._produce(self._leader, batch)
            await self.catch_up()
            backoff.next_delay_s()
        if write.offset is not None and not offset <= write.offset < offset + len(records):
            raise RegistryError(
                Code.STORE_ERROR,
                f"Another program wrote to topic {self.topic} while the registry was storing this change, so their "
                "records may conflict. Stop that program, and check the subject's versions.",
            )
        return write.offset is not None

    async def _produce(self, leader: _Leader, batch: bytes) -> None:
        """Send a record batch to the leader of the schemas topic, without retrying.

        Only fatal errors are raised. Other errors are ignored, because the next read of the topic shows whether the
        batch was appended.
        """
        partition = ProduceRequest.Topic.Partition(index=0, records=batch)
        request = ProduceRequest(
            transactional_id=None,
            acks=-1,
            timeout_ms=self._cluster.request_timeout_ms,
            topic_data=[ProduceRequest.Topic(name=self.topic, topic_id=leader.topic_id, partition_data=[partition])],
        )
        try:
            response = await self._cluster.broker(leader.node_id, request)
        except (NoBroker, NodeConnectionError):
            return
        result = response.responses[0].partition_responses[0]
        code = ErrorCode(result.error_code)
        if code in (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE):
            raise RegistryError(
                Code.SCHEMA_TOO_LARGE,
                f"Cannot store the change, because its record batch of {len(batch):,} bytes is too large. Raise "
                f"max.message.bytes of topic {self.topic}.",
            )
        if not code.retriable and code not in _LOST_RACE:
            check(code, f"producing to {self.topic}", result.error_message)

    async def _read(self, number: int) -> None:
        started_at = self._cluster.env.clock.monotonic()
        await self._cluster.retry(self._read_to_end)
        self._is_log_gone = False
        self._last_successful_read, self.caught_up_at = number, started_at

    async def _read_to_end(self) -> None:
        topic = await self._describe_or_create()
        partition = topic.partitions[0]
        leader = _Leader(topic.topic_id, partition.leader_epoch, partition.leader_id)
        if self._leader is not None and (leader.topic_id != self._leader.topic_id or leader.epoch < self._leader.epoch):
            self._is_log_gone = True
        # Unlike Fetch, ListOffsets fails until a new leader's high watermark covers all acknowledged records.
        end = await self._list_offset(leader, LATEST)
        self._is_log_gone |= end < self._position
        is_continuous = leader == self._leader and self._position <= end and not self._is_truncated
        while is_continuous and self._position < end:
            consumed, position = await self._fetch(leader, self._position)
            is_continuous = len(consumed) == position - self._position
            if is_continuous:
                self._apply(self.state, consumed)
                self._position = position
        if not is_continuous:
            await self._check_topic(topic)
            await self._rebuild(leader, end)

    async def _rebuild(self, leader: _Leader, end: int) -> None:
        """Rebuild the registry's state by reading the schemas topic from its start.

        Requests see the previous state until the new one is complete.
        """
        state = State(self.state.default_level, self.state.highest_ids)
        state.cluster_id = (await self._cluster.metadata([])).cluster_id or ""
        state.topic = {"name": self.topic, "id": uuid_to_text(leader.topic_id)}
        position = await self._list_offset(leader, EARLIEST)
        while position < end:
            consumed, position = await self._fetch(leader, position)
            self._apply(state, consumed)
        if self._keeps_ids:
            state.retire_missing(self.state)
        self.state, self._leader, self._position, self._is_truncated = state, leader, position, False

    async def _list_offset(self, leader: _Leader, timestamp: int) -> int:
        response = await self._cluster.broker(leader.node_id, list_offsets_request([(self.topic, [0])], timestamp))
        partition = response.topics[0].partitions[0]
        check(partition.error_code, f"offsets of {self.topic}")
        return int(partition.offset)

    async def _fetch(self, leader: _Leader, position: int) -> tuple[list[Consumed], int]:
        """Fetch committed records from the offset `position`, and return them with the next offset."""
        partition = self.topic, 0
        (result,) = await self._consumer.fetch(
            leader.node_id, {self.topic: leader.topic_id}, {partition: position}, epochs={partition: leader.epoch}
        )
        if result.code == ErrorCode.OFFSET_OUT_OF_RANGE:
            self._is_truncated = self._is_log_gone = True
            raise RequestFailed(ErrorCode.OFFSET_NOT_AVAILABLE, f"fetching {self.topic}", "the log was truncated")
        check(result.code, f"fetching {self.topic}")
        if result.next_offset == position:
            raise RequestFailed(
                ErrorCode.OFFSET_NOT_AVAILABLE,
                f"fetching {self.topic}",
                "no records were returned, possibly because an open transaction blocks them",
            )
        return result.records, result.next_offset

    def _apply(self, state: State, consumed: Iterable[Consumed]) -> None:
        write = self._write
        for record in consumed:
            if write is not None and write.header in record.headers:
                write.offset = record.offset
            try:
                state.apply(Record(record.key or b"", record.value), record.timestamp)
            except ValueError as error:
                _log.warning("Skipping the malformed record at offset %d of %s: %s", record.offset, self.topic, error)

    async def _describe_or_create(self) -> MetadataResponse.Topic:
        try:
            return await self._cluster.topic_now(self.topic)
        except RequestFailed as error:
            if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise
        self._is_log_gone = self._leader is not None
        try:
            await self._create_topic()
        except RequestFailed as rejection:
            if rejection.code != ErrorCode.TOPIC_ALREADY_EXISTS:
                raise
        return await self._cluster.topic_now(self.topic)

    async def _create_topic(self) -> None:
        """Create the schemas topic. If there are too few brokers, ask the controller to add replicas later."""
        brokers = len((await self._cluster.metadata([])).brokers)
        factor = max(1, min(self._replication_factor, brokers))
        configs, target = topic_configs(factor), min(self._replication_factor, REPLICATION_FACTOR)
        if factor < target:
            targets = {TARGET_FACTOR: str(target)}
            if target == REPLICATION_FACTOR:
                targets[TARGET_MIN_ISR] = topic_configs(target)["min.insync.replicas"]
            try:
                await self._cluster.create_topic(self.topic, 1, factor, configs | targets)
                return
            except RequestFailed as error:
                # Apache Kafka rejects the targets, so the topic is then created without them.
                if error.code not in (ErrorCode.INVALID_CONFIG, ErrorCode.POLICY_VIOLATION):
                    raise
        await self._cluster.create_topic(self.topic, 1, factor, configs)

    async def _check_topic(self, topic: MetadataResponse.Topic) -> None:
        """Raise RegistryError unless the schemas topic has one partition and `cleanup.policy=compact`."""
        if len(topic.partitions) != 1:
            raise RegistryError(
                Code.STORE_ERROR,
                f"Topic {self.topic} has {len(topic.partitions)} partitions, but the registry requires exactly one."
                " Choose another topic with --topic.",
            )
        configs = await Configs(self._cluster).describe(ConfigResourceType.TOPIC, self.topic)
        policy = next((config.value for config in configs if config.name == "cleanup.policy"), None)
        if policy != "compact":
            raise RegistryError(
                Code.STORE_ERROR,
                f"Topic {self.topic} has cleanup.policy={policy}, so retention would delete schemas. Set the topic's"
                " cleanup.policy to compact.",
            )
