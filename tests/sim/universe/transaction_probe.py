"""A transactional producer that keeps transactions open across faults and then returns as its own zombie.

Each transaction writes to the partitions of `payments` and commits its own number as a group's offset.

Invariants checked
- All records of a transaction have one outcome: committed if that was acknowledged, aborted if it was not requested.
- A fenced producer can neither write, nor commit offsets, nor end a transaction, nor bump its epoch.
- A finished transaction accepts no late write and no opposite outcome.
- The group's offset is that of the last committed transaction.

Before KIP-890, all transactions of a producer share one epoch. A request that timed out can still arrive, and no broker
can tell it from a request of the next transaction: AddPartitionsToTxn would open that transaction, and EndTxn would end
it. So after a transaction with an unanswered request, the probe gets a new epoch before it relies on the invariants.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any

from blumfeld.client.errors import check
from blumfeld.coordinator.txn.state import TransactionState
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from blumfeld.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from blumfeld.protocol.messages.end_txn import EndTxnRequest
from blumfeld.protocol.messages.init_producer_id import InitProducerIdRequest
from blumfeld.protocol.messages.txn_offset_commit import TxnOffsetCommitRequest
from blumfeld.protocol.messages.write_txn_markers import WriteTxnMarkersRequest
from tests.sim.universe.clients import ORDERS, PAYMENT_PARTITIONS, PAYMENTS, TRANSIENT_ERRORS, positions_of
from tests.sim.universe.coordinator_checks import OFFSETS_LOG
from tests.sim.universe.history import Partition, Violation
from tests.sim.universe.probe import Identity, Probe

if TYPE_CHECKING:
    from blumfeld.protocol.schema import Request
    from tests.sim.universe.world import World

PLACES = [(PAYMENTS, index) for index in range(PAYMENT_PARTITIONS)]
SHORT_TIMEOUT_MS, LONG_TIMEOUT_MS = 3_000, 30_000


@dataclass
class _Transaction:
    number: int
    records: list[tuple[Partition, int]] = field(default_factory=list)
    """The acknowledged records."""
    has_offset: bool = False
    is_commit_requested: bool = False
    is_commit_acknowledged: bool = False


class TransactionProbe(Probe):
    """Uses one transactional ID and one group, both named after it."""

    def __init__(self, world: World, name: str) -> None:
        super().__init__(world, name)
        self._transactions: list[_Transaction] = []
        self._identity = Identity(-1, -1)
        self._sequences: dict[Partition, int] = {}
        self._is_old_protocol = False
        self._unanswered_requests = 0
        """The number of requests to a coordinator that got no response in the current epoch."""
        self._coordinators: dict[bool, int] = {}

    async def live(self) -> None:
        while not self.world.is_ending:
            await self.attempt_once(self._run_producer)
        while not await self.attempt_once(self._initialize):
            pass

    def check_outcomes(self) -> None:
        """Check every transaction after the last one has finished."""
        ledgers = self.world.monitor.replicas.ledgers
        for transaction in self._transactions:
            outcomes = {
                ledgers[topic_partition].outcomes.get(offset) for topic_partition, offset in transaction.records
            }
            allowed = {transaction.is_commit_requested, transaction.is_commit_acknowledged}
            if len(outcomes) > 1 or not outcomes <= allowed:
                raise Violation(f"{self.name}: {transaction} has the outcomes {outcomes}")

    async def _run_producer(self) -> None:
        """Run transactions until one fails, is abandoned, or leaves an unanswered request."""
        zombie, sequences, was_old_protocol = self._identity, self._sequences, self._is_old_protocol
        await self._initialize()
        while not self.world.is_ending and not self._unanswered_requests:
            transaction = _Transaction(len(self._transactions) + 1)
            self._transactions.append(transaction)
            await self._write(transaction)
            if zombie.producer_id >= 0 and self.random.random() < 0.7:
                await self._act_as_zombie(zombie, sequences, was_old_protocol)
            for _ in range(self.random.choice((0, 0, 1, 3))):
                await self.rest()
                await self._write(transaction)
            if self.random.random() < 0.15:
                self.world.count("a transaction abandoned")
                await self.rest()
                return
            await self._end(transaction)
            await self._check_offset()
            await self.rest()

    async def _initialize(self) -> None:
        self._is_old_protocol = self.random.random() < 0.4 or self.world.transaction_version < 2
        timeout_ms = self.random.choice((SHORT_TIMEOUT_MS, LONG_TIMEOUT_MS, LONG_TIMEOUT_MS))
        request = InitProducerIdRequest(transactional_id=self.name, transaction_timeout_ms=timeout_ms)

        async def attempt() -> Any:
            response = await self._send(request)
            check(response.error_code, "InitProducerId")
            return response

        response = await self.cluster.retry(attempt)
        if response.producer_id != self._identity.producer_id:
            self.world.history.was_allocated(response.producer_id, self.name)
        self._adopt(Identity(response.producer_id, response.producer_epoch))

    def _adopt(self, identity: Identity) -> None:
        if identity.producer_id == self._identity.producer_id and identity.epoch <= self._identity.epoch:
            raise Violation(f"{self.name} was given {identity} after {self._identity}")
        committed = self.world.monitor.coordinators.committed_state(self.name)
        if committed is None or committed[:2] < identity:
            raise Violation(f"{self.name} was given {identity}, but the committed state is {committed}")
        self._identity, self._sequences = identity, {}
        self._unanswered_requests = 0

    async def _send(self, request: Request, version: int | None = None) -> Any:
        """Send a request to the transaction coordinator or, for offsets, to the group coordinator."""
        of_transactions = not isinstance(request, TxnOffsetCommitRequest)
        node_id = self._coordinators.pop(of_transactions, None)
        if node_id is None:
            node_id = await self.cluster.coordinator(self.name, of_transactions=of_transactions)
        self._unanswered_requests += 1
        response = await self.cluster.broker(node_id, request, timeout_ms=3000, max_version=version)
        self._unanswered_requests -= 1
        if of_transactions and getattr(response, "error_code", 0) == ErrorCode.NONE:
            self._coordinators[of_transactions] = node_id
        return response

    async def _succeed(self, attempt: Callable[[], Awaitable[int]], what: str) -> None:
        async def checked() -> None:
            check(await attempt(), what)

        await self.cluster.retry(checked)

    async def _write(self, transaction: _Transaction) -> None:
        identity, is_old = self._identity, self._is_old_protocol
        for topic_partition in self.random.sample(PLACES, self.random.randint(1, len(PLACES))):
            if is_old and all(topic_partition != written for written, _ in transaction.records):
                await self._succeed(partial(self._add_partition, identity, topic_partition), "AddPartitionsToTxn")
            values = self.new_values(self.random.choice((1, 2, 10)))
            sequence = self._sequences.get(topic_partition, 0)
            batch = self.batch(values, identity, sequence, transactional=True)

            async def attempt(topic_partition: Partition = topic_partition, batch: bytes = batch) -> int:
                error, offset = await self._produce(topic_partition, batch, is_old)
                check(error, "Produce")
                return offset

            offset = await self.cluster.retry(attempt)
            self.acknowledged(topic_partition, offset, values)
            transaction.records += [(topic_partition, offset + index) for index in range(len(values))]
            self._sequences[topic_partition] = sequence + len(values)
        if not transaction.has_offset and self.random.random() < 0.5:
            if is_old:
                await self._succeed(partial(self._add_offsets, identity), "AddOffsetsToTxn")
            await self._succeed(partial(self._commit_offset, identity, transaction.number, is_old), "TxnOffsetCommit")
            transaction.has_offset = True
            if self.random.random() < 0.3:
                await self._check_unstable_offset()

    async def _end(self, transaction: _Transaction) -> None:
        identity, sequences, is_old = self._identity, self._sequences, self._is_old_protocol
        commit = transaction.is_commit_requested = self.random.random() < 0.65

        async def attempt() -> Any:
            response = await self._end_transaction(identity, commit, is_old)
            check(response.error_code, "EndTxn")
            return response

        response = await self.cluster.retry(attempt)
        transaction.is_commit_acknowledged = commit
        self.world.count("a transaction committed" if commit else "a transaction aborted")
        if is_old and self._unanswered_requests:
            self.world.count("a transaction that a late request can reopen")
            return
        committed = self.world.monitor.coordinators.committed_state(self.name)
        if committed is None or committed[2] is TransactionState.ONGOING:
            raise Violation(f"{self.name}: EndTxn succeeded, but the committed state is {committed}")
        if not is_old:
            self._adopt(Identity(response.producer_id, response.producer_epoch))
        if self.random.random() < 0.3:
            await asyncio.sleep(self.random.choice((0.0, 0.1)))
            opposite = await self._end_transaction(identity, not commit, is_old)
            self.expect_error(opposite.error_code, "the opposite outcome of a finished transaction")
        if self.random.random() < 0.3:
            await self._write_late(identity, sequences, transaction, is_old)

    async def _write_late(
        self, identity: Identity, sequences: dict[Partition, int], transaction: _Transaction, is_old: bool
    ) -> None:
        """Write for a transaction whose markers are committed. The write would open one that never ends."""
        await asyncio.sleep(0.1)
        topic_partition, offset = self.random.choice(transaction.records)
        if offset in self.world.monitor.replicas.ledgers[topic_partition].outcomes:
            batch = self.batch(self.new_values(3), identity, sequences[topic_partition], transactional=True)
            error, _ = await self._produce(topic_partition, batch, is_old)
            self.expect_error(error, "a write after the end of its transaction")

    async def _act_as_zombie(self, zombie: Identity, sequences: dict[Partition, int], is_old: bool) -> None:
        """Send one request with an identity from before the last InitProducerId, while a transaction is open."""
        topic_partition = self.random.choice(PLACES)
        kind = self.random.choice(("Produce", "TxnOffsetCommit", "AddPartitionsToTxn", "EndTxn", "Init", "marker"))
        if kind == "Produce":
            batch = self.batch(self.new_values(3), zombie, sequences.get(topic_partition, 0), transactional=True)
            error: int = (await self._produce(topic_partition, batch, is_old))[0]
        elif kind == "TxnOffsetCommit":
            error = await self._commit_offset(zombie, 0, is_old)
        elif kind == "AddPartitionsToTxn":
            error = await self._add_partition(zombie, topic_partition)
        elif kind == "EndTxn":
            error = (await self._end_transaction(zombie, self.random.random() < 0.5, is_old)).error_code
        elif kind == "Init" and zombie.epoch + 1 < self._identity.epoch:
            request = InitProducerIdRequest(
                transactional_id=self.name,
                transaction_timeout_ms=LONG_TIMEOUT_MS,
                producer_id=zombie.producer_id,
                producer_epoch=zombie.epoch,
            )
            error = (await self._send(request)).error_code
            if error == ErrorCode.CONCURRENT_TRANSACTIONS:
                return
        else:
            await self._repeat_old_marker(self._transactions[-1].records[-1][0])
            return
        self.expect_error(error, f"{kind} of a fenced producer")

    async def _repeat_old_marker(self, topic_partition: Partition) -> None:
        """Deliver a marker late, as a deposed coordinator would. It must not end the open transaction."""
        model = self.world.monitor.replicas.ledgers[topic_partition].model
        producer = model.producers[self._identity.producer_id]
        stale = [
            ended.marker
            for ended in model.ended
            if ended.producer_id == self._identity.producer_id and ended.marker.marker is not None
            if ended.marker.producer_epoch < producer.epoch or ended.marker.marker[1] < producer.coordinator_epoch
        ]
        if not stale or self.world.had_deposed_leader(topic_partition):
            return
        batch = stale[-1]
        assert batch.marker is not None
        marker = WriteTxnMarkersRequest.Marker(
            producer_id=batch.producer_id,
            producer_epoch=batch.producer_epoch,
            transaction_result=batch.marker[0],
            coordinator_epoch=batch.marker[1],
            topics=[
                WriteTxnMarkersRequest.Marker.Topic(name=topic_partition[0], partition_indexes=[topic_partition[1]])
            ],
        )
        request = WriteTxnMarkersRequest(markers=[marker])
        response = await self.cluster.broker(await self.leader_of(topic_partition), request, timeout_ms=2000)
        self.expect_error(response.markers[0].topics[0].partitions[0].error_code, "a stale transaction marker")

    async def _check_unstable_offset(self) -> None:
        """Ask for a stable offset while this producer's transaction has a pending one."""
        try:
            found = await positions_of(self.cluster, self.name, 1)
        except TRANSIENT_ERRORS:
            self.world.count("rejected: OffsetFetch with a pending offset")
            return
        committed = self.world.monitor.coordinators.committed_state(self.name)
        is_open = committed is not None and committed[1:3] == (self._identity.epoch, TransactionState.ONGOING)
        if is_open and not self.world.had_deposed_leader(OFFSETS_LOG):
            raise Violation(f"{self.name}: {found} was returned as stable during a transaction")

    async def _check_offset(self) -> None:
        """Fetch the group's offset right after EndTxn, when its marker may still be on the way."""
        committed = [t.number for t in self._transactions if t.has_offset and t.is_commit_acknowledged]
        possible = [t.number for t in self._transactions if t.has_offset and t.is_commit_requested]
        found = (await self.cluster.retry(partial(positions_of, self.cluster, self.name, 1)))[ORDERS, 0]
        is_outdated = found < max(committed, default=-1) and not self.world.had_deposed_leader(OFFSETS_LOG)
        if is_outdated or found not in (-1, *possible):
            raise Violation(f"{self.name}: the stable offset is {found}, but the committed ones are {committed}")

    async def _produce(self, topic_partition: Partition, batch: bytes, is_old: bool) -> tuple[ErrorCode, int]:
        return await self.produce(topic_partition, batch, transactional_id=self.name, version=11 if is_old else 12)

    async def _add_partition(self, identity: Identity, topic_partition: Partition) -> int:
        request = AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=self.name,
            v3_and_below_producer_id=identity.producer_id,
            v3_and_below_producer_epoch=identity.epoch,
            v3_and_below_topics=[AddPartitionsToTxnTopic(name=topic_partition[0], partitions=[topic_partition[1]])],
        )
        response = await self._send(request, 3)
        error: int = response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        if error:
            self._coordinators.clear()
        return error

    async def _add_offsets(self, identity: Identity) -> int:
        request = AddOffsetsToTxnRequest(
            transactional_id=self.name,
            producer_id=identity.producer_id,
            producer_epoch=identity.epoch,
            group_id=self.name,
        )
        return int((await self._send(request)).error_code)

    async def _commit_offset(self, identity: Identity, offset: int, is_old: bool) -> int:
        topic = TxnOffsetCommitRequest.Topic
        partitions = [topic.Partition(partition_index=0, committed_offset=offset, committed_metadata="")]
        request = TxnOffsetCommitRequest(
            transactional_id=self.name,
            group_id=self.name,
            producer_id=identity.producer_id,
            producer_epoch=identity.epoch,
            topics=[topic(name=ORDERS, partitions=partitions)],
        )
        return int((await self._send(request, 4 if is_old else 5)).topics[0].partitions[0].error_code)

    async def _end_transaction(self, identity: Identity, commit: bool, is_old: bool) -> Any:
        request = EndTxnRequest(
            transactional_id=self.name,
            producer_id=identity.producer_id,
            producer_epoch=identity.epoch,
            committed=commit,
        )
        return await self._send(request, 4 if is_old else 5)
