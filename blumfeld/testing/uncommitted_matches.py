"""Note if `assert_produced` has matched only records that read_committed consumers do not receive.

The assertion's own fetches contain the transaction markers, so it needs no further request to learn of a commit or an
abort. Only a transaction that has no marker yet is looked up again, after the test.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict, deque
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from blumfeld.client.consumer.consumer import Consumed, Consumer, RawFetchResult
from blumfeld.client.consumer.transaction_outcomes import Outcome, marker_outcome
from blumfeld.client.errors import check
from blumfeld.protocol.batch import CorruptBatch, RecordBatch, iterate_batches
from blumfeld.testing.final_checks import check_after_test
from blumfeld.testing.helpers import notices

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.testing.connection import Connection

_ABORTED: Final = "was aborted"
_OPEN: Final = "was still open at the end of the test"
_NOTE: Final = (
    "the assertion about {} passed, but it matched only records whose transaction {}, so it does not prove a "
    "commit. Pass read_committed=True to assert the commit, or read_committed=False if that is intended."
)
_FATE_BY_STATE: Final = {"Ongoing": _OPEN, "PrepareAbort": _ABORTED, "PrepareEpochFence": _ABORTED}

_own_producers: deque[tuple[str, int, int]] = deque(maxlen=10_000)
"""The bootstrap servers, producer ID and epoch of the test kit's latest transactions, from all its clients."""


def add_own_producer(client: ClusterClient, producer_id: int, epoch: int) -> None:
    """Exempt a transaction of the test kit, which a test aborts or leaves open on purpose."""
    producer = client.bootstrap_servers, producer_id, epoch
    if not _own_producers or _own_producers[-1] != producer:
        _own_producers.append(producer)


@dataclass(eq=False, slots=True)
class _Transaction:
    """The part of a transaction that is in one partition."""

    partition: int
    producer_id: int
    epoch: int
    first_offset: int
    outcome: Outcome = Outcome.PENDING


class _Batch(NamedTuple):
    offsets: range
    transaction: _Transaction


class _Log:
    """The transactional batches that have been read from one partition."""

    def __init__(self) -> None:
        self.next_offset = 0
        self._batches: list[_Batch] = []
        self._open: dict[int, _Transaction] = {}

    def add(self, partition: int, batch: RecordBatch) -> None:
        self.next_offset = batch.next_offset
        producer_id = batch.producer_id
        if batch.is_control:
            if ended := self._open.pop(producer_id, None):
                ended.outcome = marker_outcome(batch)
        elif batch.is_transactional:
            if producer_id not in self._open:
                self._open[producer_id] = _Transaction(partition, producer_id, batch.producer_epoch, batch.base_offset)
            self._batches.append(_Batch(range(batch.base_offset, batch.next_offset), self._open[producer_id]))

    def transaction_at(self, offset: int) -> _Transaction | None:
        index = bisect_right(self._batches, offset, key=lambda batch: batch.offsets.start) - 1
        return self._batches[index].transaction if index >= 0 and offset in self._batches[index].offsets else None


class TransactionTracker(Consumer):
    """A read_uncommitted consumer of one topic that keeps track of the transactions in what it fetches."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection.client)
        self._connection = connection
        self._topic_ids: dict[str, bytes] = {}
        self._logs: defaultdict[int, _Log] = defaultdict(_Log)

    async def fetch_raw(
        self,
        leader: int,
        topic_ids: Mapping[str, bytes],
        positions: Mapping[tuple[str, int], int],
        *arguments: Any,
        **keywords: Any,
    ) -> list[RawFetchResult]:
        results = await super().fetch_raw(leader, topic_ids, positions, *arguments, **keywords)
        self._topic_ids.update(topic_ids)
        for result in results:
            if positions[result.topic, result.partition] < self._logs[result.partition].next_offset:
                del self._logs[result.partition]  # the read has started again, and the log may have changed
            with suppress(CorruptBatch):  # the caller reports it
                for batch in iterate_batches(result.batches, torn_tail=True):
                    self._logs[result.partition].add(result.partition, batch)
        return results

    def note_if_uncommitted(self, matches: Sequence[Consumed]) -> None:
        """Add a note, now or after the test, if none of these records is committed."""
        transactions = set()
        for record in matches if self._logs else ():  # a subclass's `consume` does not fetch through this consumer
            transaction = self._logs[record.partition].transaction_at(record.offset)
            if transaction is None or transaction.outcome is Outcome.COMMITTED:
                return
            transactions.add(transaction)
        producers = {(self._cluster.bootstrap_servers, each.producer_id, each.epoch) for each in transactions}
        if not producers or not producers.isdisjoint(_own_producers.copy()):
            return
        topic = matches[0].topic
        if pending := [each for each in transactions if each.outcome is Outcome.PENDING]:
            key = topic, frozenset((each.partition, each.first_offset) for each in pending)
            check_after_test(self._connection, key, partial(self._check_again, topic, pending))
        else:
            notices.note_or_log(_NOTE.format(topic, _ABORTED))

    async def _check_again(self, topic: str, transactions: Collection[_Transaction]) -> str | None:
        """Return the note, unless one of the transactions may have been committed since the assertion."""
        from blumfeld.client.admin.transactions import Transactions

        metadata = (await self._cluster.metadata([topic])).topics[0]
        if metadata.error_code or metadata.topic_id != self._topic_ids[topic]:
            return None
        leaders = {each.partition_index: each.leader_id for each in metadata.partitions}
        # A producer's commit returns before its markers are written, so a missing marker proves nothing by itself.
        # The states are read first, because a later state could be that of the producer's next transaction.
        states = {each.producer_id: each.state for each in await Transactions(self._cluster).list_all()}
        fates = set()
        for transaction in transactions:
            await self._read_to_marker(topic, leaders[transaction.partition], transaction)
            state = states.get(transaction.producer_id, "")
            if transaction.outcome is Outcome.ABORTED:
                fates.add(_ABORTED)
            elif transaction.outcome is Outcome.PENDING and state in _FATE_BY_STATE:
                fates.add(_FATE_BY_STATE[state])
            else:
                return None
        return _NOTE.format(topic, " or ".join(sorted(fates)))

    async def _read_to_marker(self, topic: str, leader: int, transaction: _Transaction) -> None:
        """Continue the assertion's read until the transaction or the log ends."""
        log, position = self._logs[transaction.partition], -1
        while transaction.outcome is Outcome.PENDING and position < log.next_offset:
            position = log.next_offset
            positions = {(topic, transaction.partition): position}
            (result,) = await self.fetch_raw(leader, self._topic_ids, positions, max_wait_ms=0)
            check(result.code, f"fetching {topic}-{transaction.partition}")
