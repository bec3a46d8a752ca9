"""A transactional producer, which commits records and group offsets atomically.

The producer supports versions 1 and 2 of the transaction protocol. With version 2 (KIP-890), the epoch is bumped after
each transaction and partitions are added implicitly. With version 1, the producer first sends AddPartitionsToTxn or
AddOffsetsToTxn.

`send` and `commit_offsets` open a transaction, and `end` closes it. After an error the transaction can only be aborted,
and the next one starts with a new epoch.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.client.consumer.membership import NO_MEMBER as NO_MEMBER
from blumfeld.client.consumer.membership import Member as Member
from blumfeld.client.errors import ClientError, RequestFailed, check
from blumfeld.client.producer.idempotence import ProducerIdAndEpoch
from blumfeld.client.producer.sender import Sender
from blumfeld.client.producer.splitting import Delivery
from blumfeld.client.producing import Producer, records_of
from blumfeld.protocol.compression import Codec
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from blumfeld.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from blumfeld.protocol.messages.api_versions import ApiVersionsRequest
from blumfeld.protocol.messages.end_txn import EndTxnRequest, EndTxnResponse
from blumfeld.protocol.messages.init_producer_id import InitProducerIdRequest, InitProducerIdResponse
from blumfeld.protocol.messages.txn_offset_commit import TxnOffsetCommitRequest

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from blumfeld.client.cluster import ClusterClient
    from blumfeld.client.producing import Message

TIMEOUT_MS = 60_000
TRANSACTION_V2_LEVEL = 2
"""The `transaction.version` level from which the epoch is bumped after each transaction."""
_FENCED = (ErrorCode.PRODUCER_FENCED, ErrorCode.INVALID_PRODUCER_EPOCH)


class MaxVersions(NamedTuple):
    """The highest Produce, TxnOffsetCommit and EndTxn versions to use with one version of the transaction protocol."""

    produce: int
    txn_offset_commit: int
    end_txn: int


TRANSACTION_V1 = MaxVersions(11, 4, 4)
TRANSACTION_V2 = MaxVersions(13, 5, 5)
MAX_CLIENT_ADD_PARTITIONS_VERSION = 3
"""The last AddPartitionsToTxn version for clients. Later versions are used only between brokers."""


class TransactionalProducer:
    """A producer that runs one transaction at a time.

    Args:
        transactional_id: The transactional ID. Earlier producers with this ID are fenced by `begin`.
        timeout_ms: How long a transaction may stay open before the coordinator aborts it.
        old_protocol: Use the protocol from before KIP-890, even if the cluster supports the new one.
    """

    def __init__(
        self,
        cluster: ClusterClient,
        transactional_id: str,
        *,
        timeout_ms: int = TIMEOUT_MS,
        old_protocol: bool = False,
    ) -> None:
        self.transactional_id = transactional_id
        self._cluster = cluster
        self._sender = Sender(cluster, transactional_id=transactional_id)
        self._producer = Producer(cluster, self._sender)
        self._timeout_ms = timeout_ms
        self._max_versions: MaxVersions | None = TRANSACTION_V1 if old_protocol else None
        self._id, self._epoch = -1, -1
        self._added: set[tuple[str, int] | str] = set()
        """The partitions and group IDs in the current transaction."""
        self._failed = False
        self._is_fenced = False

    @property
    def id_and_epoch(self) -> ProducerIdAndEpoch:
        """The current producer ID and epoch, which are -1 before `begin`."""
        return ProducerIdAndEpoch(self._id, self._epoch)

    async def begin(self) -> None:
        """Initialize the producer ID and epoch, like `initTransactions` in the Java client.

        This fences earlier producers with the same transactional ID and aborts their open transaction. The first write
        calls this method if necessary.
        """
        if self._max_versions is None:
            self._max_versions = (
                TRANSACTION_V2 if await self._transaction_version() >= TRANSACTION_V2_LEVEL else TRANSACTION_V1
            )
        request = InitProducerIdRequest(transactional_id=self.transactional_id, transaction_timeout_ms=self._timeout_ms)

        async def attempt() -> InitProducerIdResponse:
            response = await self._cluster.broker(await self._coordinator(), request)
            check(response.error_code, self._name)
            return response

        result = await self._cluster.retry(attempt)
        self._begin_with(result.producer_id, result.producer_epoch)

    async def send(
        self, topic: str, messages: Sequence[Message], *, now_ms: int, codec: Codec = Codec.NONE
    ) -> list[tuple[int, int]]:
        """Produce messages in the transaction and return the (partition, offset) of each message."""
        max_versions = await self._ensure_initialized()
        results: list[tuple[int, int]] = [(-1, -1)] * len(messages)
        by_partition = await self._producer.partitions_for(topic, messages)
        try:
            if max_versions is TRANSACTION_V1:
                await self._add_partitions(topic, [p for p in by_partition if (topic, p) not in self._added])
            self._added.update((topic, partition) for partition in by_partition)
            sent = [
                Delivery(self._cluster, self._sender, topic, partition, acks=-1, codec=codec).send(
                    records_of([messages[position] for position in positions], now_ms)
                )
                for partition, positions in by_partition.items()
            ]
            # Wait for every partition even if one fails, so that no batch is sent after the transaction's abort.
            outcomes = await asyncio.gather(*sent, return_exceptions=True)
            for outcome, (partition, positions) in zip(outcomes, by_partition.items(), strict=True):
                if isinstance(outcome, BaseException):
                    raise outcome
                for position, offset in zip(positions, outcome, strict=True):
                    results[position] = (partition, offset)
        except BaseException as error:
            self._record_failure(error)
            raise
        return results

    async def commit_offsets(
        self, group_id: str, offsets: Mapping[tuple[str, int], int], member: Member = NO_MEMBER
    ) -> None:
        """Commit a group's offsets, keyed by (topic, partition), as part of the transaction."""
        max_versions = await self._ensure_initialized()
        try:
            if max_versions is TRANSACTION_V1 and group_id not in self._added:
                await self._add_offsets(group_id)
            self._added.add(group_id)
            await self._commit_offsets(group_id, offsets, member, max_versions)
        except BaseException as error:
            self._record_failure(error)
            raise

    async def _commit_offsets(
        self, group_id: str, offsets: Mapping[tuple[str, int], int], member: Member, max_versions: MaxVersions
    ) -> None:
        topics: dict[str, list[TxnOffsetCommitRequest.Topic.Partition]] = {}
        for (topic, partition), offset in offsets.items():
            topics.setdefault(topic, []).append(
                TxnOffsetCommitRequest.Topic.Partition(
                    partition_index=partition, committed_offset=offset, committed_metadata=""
                )
            )
        request = TxnOffsetCommitRequest(
            transactional_id=self.transactional_id,
            group_id=group_id,
            producer_id=self._id,
            producer_epoch=self._epoch,
            generation_id_or_member_epoch=member.generation,
            member_id=member.member_id,
            group_instance_id=member.instance_id,
            topics=[TxnOffsetCommitRequest.Topic(name=name, partitions=entries) for name, entries in topics.items()],
        )

        async def attempt() -> None:
            node = await self._cluster.coordinator(group_id)
            response = await self._cluster.broker(node, request, max_version=max_versions.txn_offset_commit)
            for topic in response.topics:
                for partition in topic.partitions:
                    topic_partition = f"{topic.name}-{partition.partition_index}"
                    check(partition.error_code, f"committing {topic_partition} of group {group_id} in {self._name}")

        await self._cluster.retry(attempt)

    async def end(self, *, committed: bool) -> None:
        """Commit or abort the open transaction. Do nothing if no transaction is open."""
        if committed:
            self._raise_if_failed()
        if not self._added or self._max_versions is None:
            # With version 1, a first write can fail before the coordinator has a transaction, so EndTxn would fail too.
            if not self._is_fenced:  # a new epoch would fence the producer that has replaced this one
                self._reset_if_failed()
            return
        request = EndTxnRequest(
            transactional_id=self.transactional_id,
            producer_id=self._id,
            producer_epoch=self._epoch,
            committed=committed,
        )
        max_version = self._max_versions.end_txn

        async def attempt() -> EndTxnResponse:
            response = await self._cluster.broker(await self._coordinator(), request, max_version=max_version)
            check(response.error_code, f"{'committing' if committed else 'aborting'} {self._name}")
            return response

        result = await self._cluster.retry(attempt)
        self._added.clear()
        if result.producer_id >= 0:
            self._begin_with(result.producer_id, result.producer_epoch)
        self._reset_if_failed()

    def _record_failure(self, error: BaseException) -> None:
        self._failed = True
        self._is_fenced = isinstance(error, RequestFailed) and error.code in _FENCED

    def _reset_if_failed(self) -> None:
        if self._failed:
            self._id, self._failed = -1, False  # The sequence numbers are unknown, so get a new epoch.

    @property
    def _name(self) -> str:
        return f"transaction {self.transactional_id}"

    def _begin_with(self, producer_id: int, epoch: int) -> None:
        self._id, self._epoch = producer_id, epoch
        assert self._max_versions is not None
        self._sender.begin(ProducerIdAndEpoch(producer_id, epoch), self._max_versions.produce)

    def _raise_if_failed(self) -> None:
        if self._failed:
            raise ClientError(
                f"{self._name} cannot continue because an earlier operation failed: abort the transaction"
            )

    async def _ensure_initialized(self) -> MaxVersions:
        self._raise_if_failed()
        if self._id < 0:
            await self.begin()
        assert self._max_versions is not None
        return self._max_versions

    async def _transaction_version(self) -> int:
        request = ApiVersionsRequest(client_software_name="blumfeld", client_software_version="client")
        response = await self._cluster.retry(lambda: self._cluster.any_broker(request))
        levels = {feature.name: feature.max_version_level for feature in response.finalized_features}
        return int(levels.get("transaction.version", 0))

    async def _coordinator(self) -> int:
        return await self._cluster.coordinator(self.transactional_id, of_transactions=True)

    async def _add_partitions(self, topic: str, partitions: Sequence[int]) -> None:
        if not partitions:
            return
        request = AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=self.transactional_id,
            v3_and_below_producer_id=self._id,
            v3_and_below_producer_epoch=self._epoch,
            v3_and_below_topics=[AddPartitionsToTxnTopic(name=topic, partitions=list(partitions))],
        )

        async def attempt() -> None:
            node = await self._coordinator()
            response = await self._cluster.broker(node, request, max_version=MAX_CLIENT_ADD_PARTITIONS_VERSION)
            for result in response.results_by_topic_v3_and_below[0].results_by_partition:
                check(result.partition_error_code, f"adding {topic}-{result.partition_index} to {self._name}")

        await self._cluster.retry(attempt)

    async def _add_offsets(self, group_id: str) -> None:
        request = AddOffsetsToTxnRequest(
            transactional_id=self.transactional_id,
            producer_id=self._id,
            producer_epoch=self._epoch,
            group_id=group_id,
        )

        async def attempt() -> None:
            response = await self._cluster.broker(await self._coordinator(), request)
            check(response.error_code, f"adding group {group_id} to {self._name}")

        await self._cluster.retry(attempt)
