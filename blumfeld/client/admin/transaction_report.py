"""List transactions and producers for a report, which may have gaps.

Invariant: a transaction is called hanging only if all coordinators have responded.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import partial
from typing import TYPE_CHECKING

from blumfeld.client.admin.group_report import GroupReport
from blumfeld.client.admin.rights import may_have_authorizer
from blumfeld.client.admin.topology import TopicPartition, by_topic, partition_states
from blumfeld.client.admin.transactions import (
    MAY_BE_LIVE,
    ActiveProducer,
    BlockedPartition,
    Transaction,
    Transactions,
    UnlistedTransaction,
)
from blumfeld.protocol.internal_topics import TRANSACTIONS_TOPIC

if TYPE_CHECKING:
    from blumfeld.client.admin.gaps import Gaps


class TransactionReport(Transactions):
    """The queries of `Transactions`, which here return what they can read and add the rest to `gaps`."""

    def __init__(self, gaps: Gaps) -> None:
        super().__init__(gaps.cluster)
        self._gaps = gaps
        self._is_listing_whole = True

    async def list_all(self) -> list[Transaction]:
        found, self._is_listing_whole = await self._gaps.from_coordinators(
            "transactions", TRANSACTIONS_TOPIC, self.listed_by
        )
        return sorted((each for listed in found.values() for each in listed), key=lambda each: each.name)

    async def hanging(self, partitions: Collection[tuple[str, int]] | None = None) -> list[Transaction]:
        found = await super().hanging(partitions)
        for transaction in found:
            self._note_if_unlisted(transaction)
        return found

    def _note_if_unlisted(self, transaction: Transaction) -> None:
        if isinstance(transaction, UnlistedTransaction):
            self._gaps.note(f"the transaction state of producer {transaction.producer_id}", MAY_BE_LIVE)

    async def producers(self, partitions: Collection[tuple[str, int]] | None = None) -> list[ActiveProducer]:
        return [each for found in (await self._by_partition(partitions)).values() for each in found or ()]

    async def transactional_ids(self, producer_ids: Collection[int]) -> dict[int, str]:
        if not producer_ids:
            return {}
        ask = partial(self.ids_of, producer_ids=producer_ids)
        found, _ = await self._gaps.from_coordinators("transactional IDs", TRANSACTIONS_TOPIC, ask)
        return dict(pair for pairs in found.values() for pair in pairs)

    async def blocked_partitions(self, transaction: Transaction) -> list[BlockedPartition]:
        """Return the partitions in which the transaction is open, each with the consumer groups that it blocks."""
        self._note_if_unlisted(transaction)
        if transaction.state == "Ongoing" and not transaction.partitions and await may_have_authorizer(self._cluster):
            cause = "the user is not authorized to describe their topics"
            self._gaps.note(f"the partitions of transaction {transaction.name}", cause)
        found = await self._by_partition(transaction.partitions)
        blocked = [BlockedPartition(*key, None, None) for key, producers in found.items() if producers is None]
        own = [
            producer
            for producers in found.values()
            for producer in producers or ()
            if producer.producer_id == transaction.producer_id and producer.first_offset >= 0
        ]
        groups = GroupReport(self._gaps)
        fetched = (await groups.fetched()).values() if own else ()
        committed = {group.listed.group_id: group.committed for each in fetched for group in each}
        for producer in own:
            waiting = None
            if groups.is_complete and not groups.denied:
                subject = f"the groups that wait in {producer.topic}-{producer.partition}"
                waiting = await self._gaps.attempt(subject, partial(self.blocked_groups, producer, committed))
            blocked.append(BlockedPartition(producer.topic, producer.partition, producer.first_offset, waiting))
        return sorted(blocked, key=lambda each: (each.topic, each.partition))

    async def _by_partition(
        self, partitions: Collection[tuple[str, int]] | None
    ) -> dict[TopicPartition, list[ActiveProducer] | None]:
        denied: list[TopicPartition] = []

        async def ask(leader: int, led: list[TopicPartition]) -> dict[TopicPartition, list[ActiveProducer]]:
            found: dict[TopicPartition, list[ActiveProducer]] = {key: [] for key in led}
            for producer in await self.describe_producers(leader, by_topic(led), denied):
                found[TopicPartition(producer.topic, producer.partition)].append(producer)
            return found

        if partitions is None:
            partitions = [*partition_states(await self._gaps.retry(self._cluster.metadata))]
        answers = await self._gaps.from_leaders("the producers", partitions, ask, awaits_election=False)
        if denied:
            self._gaps.note_denied("the producers", "Read on the topic", denied)
        return answers | dict.fromkeys(denied)

    async def _has_all_coordinators(self, suspects: Collection[ActiveProducer]) -> bool:
        for producer in sorted(suspects) if not self._is_listing_whole else ():
            cause = f"producer {producer.producer_id} has one open, but its coordinator may be unavailable"
            self._gaps.note("the transactions", cause, [TopicPartition(producer.topic, producer.partition)])
        return self._is_listing_whole
