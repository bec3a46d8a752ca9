"""A transactional producer, which commits records and group offsets atomically.

The producer supports both transaction protocols. With transaction version 2 (KIP-890), the epoch is bumped after each
transaction and partitions are added implicitly. With the older protocol, the producer first sends AddPartitionsToTxn or
AddOffsetsToTxn.

`send` and `commit_offsets` open a transaction, and `end` closes it. After an error the transaction can only be aborted,
and the next one starts with a new epoch.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.client.consumer.membership import NOBODY as NOBODY
from blumfeld.client.consumer.membership import Member as Member
from blumfeld.client.errors import ClientError, check
from blumfeld.client.producer.idempotence import Identity
from blumfeld.client.producer.sender import Delivery
from blumfeld.client.producing import Producer, records_of
from blumfeld.protocol.compression import Codec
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
RAISING_LEVEL = 2
"""The `transaction.version` level from which the epoch is bumped after each transaction."""


class Ceilings(NamedTuple):
    """The highest request versions that belong to one transaction protocol."""

    produce: int
    txn_offset_commit: int
    end_txn: int


OLD = Ceilings(11, 4, 4)
RAISING = Ceilings(13, 5, 5)
CLIENTS_ADD_PARTITIONS = 3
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
        self._delivery = Delivery(cluster, transactional_id=transactional_id)
        self._producer = Producer(cluster, self._delivery)
        self._timeout_ms = timeout_ms
        self._ceilings: Ceilings | None = OLD if old_protocol else None
        self._id, self._epoch = -1, -1
        self._added: set[tuple[str, int] | str] = set()
        """The partitions and group IDs in the current transaction."""
        self._failed = False

    async def begin(self) -> None:
        """Fence earlier producers and abort their open transaction. The first write calls this if necessary."""
        if self._ceilings is None:
            self._ceilings = RAISING if await self._level() >= RAISING_LEVEL else OLD
        request = InitProducerIdRequest(transactional_id=self.transactional_id, transaction_timeout_ms=self._timeout_ms)

        async def attempt() -> InitProducerIdResponse:
            response: InitProducerIdResponse = await self._cluster.broker(await self._coordinator(), request)
            check(response.error_code, self._name)
            return response

        given = await self._cluster.retry(attempt)
        self._begin_with(given.producer_id, given.producer_epoch)

    async def send(
        self, topic: str, messages: Sequence[Message], *, now_ms: int, codec: Codec = Codec.NONE
    ) -> list[tuple[int, int]]:
        """Produce messages in the transaction and return the (partition, offset) of each message."""
        ceilings = await self._ready()
        placed: list[tuple[int, int]] = [(-1, -1)] * len(messages)
        by_partition = await self._producer.partitions_for(topic, messages)
        try:
            if ceilings is OLD:
                await self._add_partitions(topic, [p for p in by_partition if (topic, p) not in self._added])
            self._added.update((topic, partition) for partition in by_partition)
            sent = [
                self._delivery.deliver(
                    topic, partition, records_of([messages[position] for position in positions], now_ms), codec=codec
                )
                for partition, positions in by_partition.items()
            ]
            outcomes = await asyncio.gather(*sent)
            for outcome, positions in zip(outcomes, by_partition.values(), strict=True):
                partition, base = outcome.placed()
                for delta, position in enumerate(positions):
                    placed[position] = (partition, base + delta)
        except BaseException:
            self._failed = True
            raise
        return placed

    async def commit_offsets(
        self, group_id: str, offsets: Mapping[tuple[str, int], int], member: Member = NOBODY
    ) -> None:
        """Commit a group's offsets, keyed by (topic, partition), as part of the transaction."""
        ceilings = await self._ready()
        try:
            if ceilings is OLD and group_id not in self._added:
                await self._add_offsets(group_id)
            self._added.add(group_id)
            await self._commit_offsets(group_id, offsets, member, ceilings)
        except BaseException:
            self._failed = True
            raise

    async def _commit_offsets(
        self, group_id: str, offsets: Mapping[tuple[str, int], int], member: Member, ceilings: Ceilings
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
            topics=[TxnOffsetCommitRequest.Topic(name=name, partitions=found) for name, found in topics.items()],
        )

        async def attempt() -> None:
            node = await self._cluster.coordinator(group_id)
            response = await self._cluster.broker(node, request, max_version=ceilings.txn_offset_commit)
            for topic in response.topics:
                for partition in topic.partitions:
                    place = f"{topic.name}-{partition.partition_index}"
                    check(partition.error_code, f"committing {place} of group {group_id} in {self._name}")

        await self._cluster.retry(attempt)

    async def end(self, *, committed: bool) -> None:
        """Commit or abort the open transaction. Do nothing if no transaction is open."""
        if not self._added or self._ceilings is None:
            return
        if committed:
            self._check()
        request = EndTxnRequest(
            transactional_id=self.transactional_id,
            producer_id=self._id,
            producer_epoch=self._epoch,
            committed=committed,
        )
        ceiling = self._ceilings.end_txn

        async def attempt() -> EndTxnResponse:
            response: EndTxnResponse = await self._cluster.broker(
                await self._coordinator(), request, max_version=ceiling
            )
            check(response.error_code, f"{'committing' if committed else 'aborting'} {self._name}")
            return response

        ended = await self._cluster.retry(attempt)
        self._added.clear()
        if self._failed:
            self._id, self._failed = -1, False  # The sequence numbers are unknown, so get a new epoch.
        elif ended.producer_id >= 0:
            self._begin_with(ended.producer_id, ended.producer_epoch)

    @property
    def _name(self) -> str:
        return f"transaction {self.transactional_id}"

    def _begin_with(self, producer_id: int, epoch: int) -> None:
        self._id, self._epoch = producer_id, epoch
        assert self._ceilings is not None
        self._delivery.begin(Identity(producer_id, epoch), self._ceilings.produce)

    def _check(self) -> None:
        if self._failed:
            raise ClientError(f"{self._name} had an error and can only be aborted")

    async def _ready(self) -> Ceilings:
        self._check()
        if self._id < 0:
            await self.begin()
        assert self._ceilings is not None
        return self._ceilings

    async def _level(self) -> int:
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
            response = await self._cluster.broker(node, request, max_version=CLIENTS_ADD_PARTITIONS)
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
