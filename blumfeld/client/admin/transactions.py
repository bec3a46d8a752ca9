"""List transactions, find the consumer groups that they block, and abort hanging transactions.

A transaction is *hanging* if it is open in a partition but unknown to its coordinator. No marker will ever be written
for it, so read_committed consumers are blocked. Transaction verification (KIP-890) prevents this, but logs written by
older brokers can contain hanging transactions.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from blumfeld.client.admin.bulk_queries import pieces
from blumfeld.client.consumer.consumer import LATEST, Consumer
from blumfeld.client.errors import check
from blumfeld.client.groups import Groups
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.describe_producers import DescribeProducersRequest, DescribeProducersResponse
from blumfeld.protocol.messages.describe_transactions import DescribeTransactionsRequest, DescribeTransactionsResponse
from blumfeld.protocol.messages.init_producer_id import InitProducerIdRequest
from blumfeld.protocol.messages.list_transactions import ListTransactionsRequest
from blumfeld.protocol.messages.write_txn_markers import WriteTxnMarkersRequest
from blumfeld.protocol.partitioning import partition_for

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from blumfeld.client.cluster import ClusterClient

OFFSETS_TOPIC = "__consumer_offsets"
PIECE = 200
"""The maximum number of transactional IDs per DescribeTransactions request."""
HANGING = "Hanging"
"""The state shown for a transaction that no coordinator knows. Apache Kafka has no such state."""
OPEN = frozenset({"Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence", HANGING})


@dataclass(frozen=True, slots=True)
class Transaction:
    """The current or last transaction of a transactional ID. A hanging transaction has only a producer ID."""

    transactional_id: str | None
    state: str
    """Kafka's name of the state, such as Empty, Ongoing, PrepareCommit or CompleteAbort."""
    producer_id: int
    producer_epoch: int
    timeout_ms: int = -1
    started_ms: int = -1
    """The start time of the transaction (Unix ms), or -1 if unknown."""
    partitions: tuple[tuple[str, int], ...] = field(default=())

    @property
    def name(self) -> str:
        """The transactional ID, or the producer ID if there is no transactional ID."""
        return str(self.producer_id) if self.transactional_id is None else self.transactional_id

    @property
    def is_open(self) -> bool:
        """Whether the transaction has records that are not yet committed or aborted."""
        return self.state in OPEN

    def open_ms(self, now_ms: int) -> int | None:
        """Return how long the transaction has been open, or None if it is not open."""
        return max(now_ms - self.started_ms, 0) if self.is_open else None


class Active(NamedTuple):
    """The state of an idempotent or transactional producer in one partition."""

    topic: str
    partition: int
    producer_id: int
    producer_epoch: int
    coordinator_epoch: int
    first_offset: int
    """The first offset of the producer's open transaction in the partition, or -1 if there is none."""
    last_ms: int
    """The timestamp of the producer's last write (Unix ms)."""


class Held(NamedTuple):
    """A partition in which an open transaction stops read_committed consumers at `first_offset`."""

    topic: str
    partition: int
    first_offset: int
    groups: tuple[str, ...]
    """The groups that the transaction blocks in this partition."""


class Transactions:
    """An admin client for inspecting and aborting transactions."""

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster

    async def listed(self) -> list[Transaction]:
        """Return the transactions of all transactional IDs in the cluster, sorted by name."""

        async def attempt() -> list[Transaction]:
            found: list[Transaction] = []
            for broker in (await self._cluster.metadata([])).brokers:
                request = ListTransactionsRequest(state_filters=[], producer_id_filters=[])
                response = await self._cluster.broker(broker.node_id, request)
                check(response.error_code, f"listing transactions of broker {broker.node_id}")
                ids = [state.transactional_id for state in response.transaction_states]
                found += await self._describe(broker.node_id, ids)
            return sorted(found, key=lambda transaction: transaction.name)

        return await self._cluster.retry(attempt)

    async def find(self, name: str, *, is_hanging: bool = True) -> Transaction | None:
        """Find a transaction by transactional ID, or a hanging one by producer ID, which queries every partition."""

        async def attempt() -> list[Transaction]:
            return await self._describe(await self._cluster.coordinator(name, of_transactions=True), [name])

        found = await self._cluster.retry(attempt)
        if not found and is_hanging and name.isdecimal():
            found = [transaction for transaction in await self.hanging() if transaction.name == name]
        return found[0] if found else None

    async def hanging(self, partitions: Collection[tuple[str, int]] | None = None) -> list[Transaction]:
        """Return the hanging transactions in the given partitions, or in all partitions by default."""
        suspects = await self._unknown(await self.open(partitions))
        if suspects:  # Check again, to exclude transactions that started or ended during the first check.
            suspects &= await self._unknown(await self.open(partitions))
        by_producer: dict[int, list[Active]] = {}
        for found in sorted(suspects):
            by_producer.setdefault(found.producer_id, []).append(found)
        return [
            Transaction(
                None,
                HANGING,
                producer_id,
                opened[0].producer_epoch,
                started_ms=min(found.last_ms for found in opened),
                partitions=tuple((found.topic, found.partition) for found in opened),
            )
            for producer_id, opened in by_producer.items()
        ]

    async def open(self, partitions: Collection[tuple[str, int]] | None = None) -> list[Active]:
        """Return the producers with an open transaction in the given partitions, or in all partitions by default."""
        return [found for found in await self.producers(partitions) if found.first_offset >= 0]

    async def producers(self, partitions: Collection[tuple[str, int]] | None = None) -> list[Active]:
        """Return the producer states of the given partitions, or of all partitions by default."""
        wanted = None if partitions is None else set(partitions)

        async def attempt() -> list[Active]:
            found = await self._cluster.metadata(None if wanted is None else sorted({topic for topic, _ in wanted}))
            places: dict[int, dict[str, list[int]]] = {}
            for topic in found.topics:
                for partition in topic.partitions:
                    place = topic.name or "", partition.partition_index
                    if partition.leader_id >= 0 and (wanted is None or place in wanted):
                        places.setdefault(partition.leader_id, {}).setdefault(place[0], []).append(place[1])
            return [entry for leader, topics in places.items() for entry in await self._known_to(leader, topics)]

        return await self._cluster.retry(attempt)

    async def names(self, producer_ids: Collection[int]) -> dict[int, str]:
        """Return the transactional ID of each given producer ID that has one."""

        async def attempt() -> dict[int, str]:
            found = {}
            for broker in (await self._cluster.metadata([])).brokers if producer_ids else ():
                request = ListTransactionsRequest(state_filters=[], producer_id_filters=sorted(producer_ids))
                response = await self._cluster.broker(broker.node_id, request)
                check(response.error_code, f"listing transactions of broker {broker.node_id}")
                found.update({state.producer_id: state.transactional_id for state in response.transaction_states})
            return found

        return await self._cluster.retry(attempt)

    async def held(self, transaction: Transaction) -> list[Held]:
        """Return the partitions in which the transaction is open, with the groups that it blocks in each."""
        opened = [o for o in await self.open(transaction.partitions) if o.producer_id == transaction.producer_id]
        if not opened:
            return []
        committed = await Groups(self._cluster).all_committed()
        waiting = [await self._waiting(place, committed) for place in opened]
        return [Held(o.topic, o.partition, o.first_offset, who) for o, who in zip(opened, waiting, strict=True)]

    async def ended(self, transactional_id: str) -> None:
        """Wait until the markers of the last transaction are written. The EndTxn response is sent before that."""

        async def attempt() -> None:
            node = await self._cluster.coordinator(transactional_id, of_transactions=True)
            is_open = any(found.is_open for found in await self._describe(node, [transactional_id]))
            check(
                ErrorCode.CONCURRENT_TRANSACTIONS if is_open else 0,
                f"waiting for transaction {transactional_id} to complete",
            )

        await self._cluster.retry(attempt)

    async def abort(self, transaction: Transaction) -> None:
        """Abort a transaction. Unless the transaction is hanging, its producer is fenced and must be restarted."""
        if transaction.transactional_id is None:
            await self._write_abort_markers(transaction)
            return
        name = transaction.transactional_id
        request = InitProducerIdRequest(transactional_id=name, transaction_timeout_ms=transaction.timeout_ms)

        async def attempt() -> None:
            node = await self._cluster.coordinator(name, of_transactions=True)
            check((await self._cluster.broker(node, request)).error_code, f"aborting transaction {name}")

        await self._cluster.retry(attempt)

    async def _describe(self, node_id: int, ids: list[str]) -> list[Transaction]:
        states: list[DescribeTransactionsResponse.TransactionState] = []
        for first in range(0, len(ids), PIECE):
            request = DescribeTransactionsRequest(transactional_ids=ids[first : first + PIECE])
            states += (await self._cluster.broker(node_id, request)).transaction_states
        found = []
        for state in states:
            if state.error_code == ErrorCode.TRANSACTIONAL_ID_NOT_FOUND:
                continue
            check(state.error_code, f"transaction {state.transactional_id}")
            found.append(
                Transaction(
                    state.transactional_id,
                    state.transaction_state,
                    state.producer_id,
                    state.producer_epoch,
                    state.transaction_timeout_ms,
                    state.transaction_start_time_ms,
                    tuple(sorted((topic.topic, p) for topic in state.topics for p in topic.partitions)),
                )
            )
        return found

    async def _known_to(self, leader: int, topics: Mapping[str, list[int]]) -> list[Active]:
        """Return the producer states of partitions that `leader` leads."""
        kind = DescribeProducersRequest.Topic
        known = []
        for piece in pieces([*topics.items()]):
            asked = [kind(name=name, partition_indexes=list(partitions)) for name, partitions in piece]
            response: DescribeProducersResponse = await self._cluster.broker(
                leader, DescribeProducersRequest(topics=asked)
            )
            for topic in response.topics:
                for partition in topic.partitions:
                    check(partition.error_code, f"producers of {topic.name}-{partition.partition_index}")
                    known += [
                        Active(
                            topic.name,
                            partition.partition_index,
                            producer.producer_id,
                            producer.producer_epoch,
                            producer.coordinator_epoch,
                            producer.current_txn_start_offset,
                            producer.last_timestamp,
                        )
                        for producer in partition.active_producers
                    ]
        return known

    async def _unknown(self, opened: list[Active]) -> set[Active]:
        """Return the open transactions that no coordinator lists for their partition."""
        if not opened:
            return set()
        known = {
            (transaction.producer_id, place) for transaction in await self.listed() for place in transaction.partitions
        }
        return {found for found in opened if (found.producer_id, (found.topic, found.partition)) not in known}

    async def _waiting(self, place: Active, committed: Mapping[str, Mapping[tuple[str, int], int]]) -> tuple[str, ...]:
        """Return the groups that have consumed up to the last stable offset while more records follow."""
        at = place.topic, place.partition
        if place.topic == OFFSETS_TOPIC:
            return await self._without_positions(place.partition)
        ends = await Consumer(self._cluster).offsets(place.topic, [place.partition], LATEST)
        if ends[place.partition] <= place.first_offset:
            return ()
        stable = await Consumer(self._cluster, read_committed=True).offsets(place.topic, [place.partition], LATEST)
        return tuple(sorted(g for g, offsets in committed.items() if offsets.get(at) == stable[place.partition]))

    async def _without_positions(self, partition: int) -> tuple[str, ...]:
        """Return the groups of a `__consumer_offsets` partition that have pending transactional offset commits."""
        topics = (await self._cluster.metadata()).topics
        count = next(len(topic.partitions) for topic in topics if topic.name == OFFSETS_TOPIC)
        places = {topic.name or "": [p.partition_index for p in topic.partitions] for topic in topics}
        groups = Groups(self._cluster)
        ids = [group.group_id for group in await groups.listed() if partition_for(group.group_id, count) == partition]
        unstable = await asyncio.gather(*(groups.is_unstable(group_id, places) for group_id in ids))
        return tuple(sorted(group_id for group_id, is_unstable in zip(ids, unstable, strict=True) if is_unstable))

    async def _write_abort_markers(self, transaction: Transaction) -> None:
        """Write abort markers for a hanging transaction directly to the partition leaders."""

        async def attempt() -> None:
            opened = [o for o in await self.open(transaction.partitions) if o.producer_id == transaction.producer_id]
            for found in opened:
                topic = await self._cluster.topic(found.topic, leading=(found.partition,))
                leader = next(p.leader_id for p in topic.partitions if p.partition_index == found.partition)
                marker = WriteTxnMarkersRequest.Marker(
                    producer_id=found.producer_id,
                    producer_epoch=found.producer_epoch,
                    transaction_result=False,
                    topics=[WriteTxnMarkersRequest.Marker.Topic(name=found.topic, partition_indexes=[found.partition])],
                    coordinator_epoch=max(found.coordinator_epoch, 0),
                )
                response = await self._cluster.broker(leader, WriteTxnMarkersRequest(markers=[marker]))
                error = response.markers[0].topics[0].partitions[0].error_code
                check(
                    error,
                    f"aborting the transaction of producer {found.producer_id} in {found.topic}-{found.partition}",
                )

        await self._cluster.retry(attempt)
