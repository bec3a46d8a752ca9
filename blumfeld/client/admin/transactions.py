"""Transactions seen from outside: which there are, what they hold up, and how to end one that hangs.

A transaction *hangs* where a partition has one open that its coordinator does not know (any more): nobody will ever
write the marker, and readers of committed records wait for it. Brokers that verify transactions (KIP-890) do not let
that happen; what older ones have written may have it.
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
"""Transactional ids in one request."""
HANGING = "Hanging"
"""Our word for the state of a transaction that no coordinator has."""
OPEN = frozenset({"Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence", HANGING})


@dataclass(frozen=True, slots=True)
class Transaction:
    """What a transactional id has done last, or does. One that hangs has no id, only a producer."""

    transactional_id: str | None
    state: str
    """As Apache Kafka says it: Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit, CompleteAbort, …"""
    producer_id: int
    producer_epoch: int
    timeout_ms: int = -1
    started_ms: int = -1
    """When its last transaction began (Unix ms); −1 where that is not known."""
    partitions: tuple[tuple[str, int], ...] = field(default=())

    @property
    def name(self) -> str:
        """Its id, or its producer's."""
        return str(self.producer_id) if self.transactional_id is None else self.transactional_id

    @property
    def is_open(self) -> bool:
        """Whether there are records that neither count nor are aborted yet."""
        return self.state in OPEN

    def open_ms(self, now_ms: int) -> int | None:
        """For how long it has been open; None where it is not."""
        return max(now_ms - self.started_ms, 0) if self.is_open else None


class Active(NamedTuple):
    """A producer that the log of a partition knows: an idempotent one, or one of transactions."""

    topic: str
    partition: int
    producer_id: int
    producer_epoch: int
    coordinator_epoch: int
    first_offset: int
    """Of the transaction that it has open there; −1: none."""
    last_ms: int
    """When it wrote last (Unix ms)."""


class Held(NamedTuple):
    """What a transaction does to one partition: readers of committed records get no further than `first_offset`."""

    topic: str
    partition: int
    first_offset: int
    groups: tuple[str, ...]
    """Those that wait there."""


class Transactions:
    """Requests about transactions."""

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster

    async def listed(self) -> list[Transaction]:
        """All transactional ids that the cluster remembers, by name."""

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
        """The transaction of an id, or one that hangs, by its producer's id: that has all partitions be asked."""

        async def attempt() -> list[Transaction]:
            return await self._describe(await self._cluster.coordinator(name, of_transactions=True), [name])

        found = await self._cluster.retry(attempt)
        if not found and is_hanging and name.isdecimal():
            found = [transaction for transaction in await self.hanging() if transaction.name == name]
        return found[0] if found else None

    async def hanging(self, partitions: Collection[tuple[str, int]] | None = None) -> list[Transaction]:
        """Transactions that are open in logs, by default of all partitions, but not for their coordinators."""
        suspects = await self._unknown(await self.open(partitions))
        if suspects:  # those that ended, or began, while we asked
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
        """The transactions that are open in the logs of partitions, by default of all that there are."""
        return [found for found in await self.producers(partitions) if found.first_offset >= 0]

    async def producers(self, partitions: Collection[tuple[str, int]] | None = None) -> list[Active]:
        """All producers that the logs of partitions know, by default of all that there are."""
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
        """The transactional ids of those producers that have one."""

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
        """Where the transaction is open, and the groups that it keeps from going on."""
        opened = [o for o in await self.open(transaction.partitions) if o.producer_id == transaction.producer_id]
        if not opened:
            return []
        committed = await Groups(self._cluster).all_committed()
        waiting = [await self._waiting(place, committed) for place in opened]
        return [Held(o.topic, o.partition, o.first_offset, who) for o, who in zip(opened, waiting, strict=True)]

    async def ended(self, transactional_id: str) -> None:
        """Return once readers see how the last transaction ended: producers are told as soon as it is decided."""

        async def attempt() -> None:
            node = await self._cluster.coordinator(transactional_id, of_transactions=True)
            is_open = any(found.is_open for found in await self._describe(node, [transactional_id]))
            check(ErrorCode.CONCURRENT_TRANSACTIONS if is_open else 0, f"the end of transaction {transactional_id}")

        await self._cluster.retry(attempt)

    async def abort(self, transaction: Transaction) -> None:
        """End the transaction. Its producer, if it still lives, is fenced: it has to begin anew."""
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
        """The producers of partitions that `leader` leads."""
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
        """Those of which no coordinator says that they are not over."""
        if not opened:
            return set()
        known = {
            (transaction.producer_id, place) for transaction in await self.listed() for place in transaction.partitions
        }
        return {found for found in opened if (found.producer_id, (found.topic, found.partition)) not in known}

    async def _waiting(self, place: Active, committed: Mapping[str, Mapping[tuple[str, int], int]]) -> tuple[str, ...]:
        """The groups that have read all that is committed before the transaction, while there is more behind."""
        at = place.topic, place.partition
        if place.topic == OFFSETS_TOPIC:
            return await self._without_positions(place.partition)
        ends = await Consumer(self._cluster).offsets(place.topic, [place.partition], LATEST)
        if ends[place.partition] <= place.first_offset:
            return ()
        stable = await Consumer(self._cluster, read_committed=True).offsets(place.topic, [place.partition], LATEST)
        return tuple(sorted(g for g, offsets in committed.items() if offsets.get(at) == stable[place.partition]))

    async def _without_positions(self, partition: int) -> tuple[str, ...]:
        """The groups of that partition of the offsets topic whose new members are not told yet where to go on."""
        topics = (await self._cluster.metadata()).topics
        count = next(len(topic.partitions) for topic in topics if topic.name == OFFSETS_TOPIC)
        places = {topic.name or "": [p.partition_index for p in topic.partitions] for topic in topics}
        groups = Groups(self._cluster)
        ids = [group.group_id for group in await groups.listed() if partition_for(group.group_id, count) == partition]
        unstable = await asyncio.gather(*(groups.is_unstable(group_id, places) for group_id in ids))
        return tuple(sorted(group_id for group_id, is_unstable in zip(ids, unstable, strict=True) if is_unstable))

    async def _write_abort_markers(self, transaction: Transaction) -> None:
        """Write what no coordinator will."""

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
