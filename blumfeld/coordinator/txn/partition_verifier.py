"""Asks a transaction's coordinator whether a partition belongs to it, before its first records are written (KIP-890).

Owns the way to the coordinator: a call where it is here, else AddPartitionsToTxn with all that has come together for
that broker meanwhile, one request at a time. Knows nothing of records, nor of what clients are told.

Newer clients have their partitions added by this question; of older ones it is only asked whether they have done it.

Invariants
- Whoever asks is answered for each of the partitions, also where the coordinator is away.
- A transaction is in a request once at most: what it asks meanwhile goes with the next one.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Collection, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol, TypeAlias

from blumfeld.concurrency.backoff import Backoff
from blumfeld.coordinator.broker_pool import OtherBrokers
from blumfeld.coordinator.runtime.lazy_response import Later
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.messages.add_partitions_to_txn import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopic,
)
from blumfeld.rpc.errors import LinkError

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.delta import MetadataDelta
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.config.sources import Config
    from blumfeld.coordinator.txn.markers import TopicPartition
    from blumfeld.env.environment import Env

_log = logging.getLogger("blumfeld.coordinator.verifying")

Errors: TypeAlias = "Mapping[TopicPartition, ErrorCode]"

TRANSACTIONS_TOPIC: Final = "__transaction_state"
NEWEST: Final = 5
"""Of AddPartitionsToTxn: it may answer TRANSACTION_ABORTABLE."""
FIRST_PAUSE_S: Final = 0.002
PATIENCE_S: Final = 0.1
"""For a transaction that is still ending while its producer writes the next one: mostly a few milliseconds."""
UNSAID: Final = ErrorCode.NETWORK_EXCEPTION


class Coordinator(Protocol):
    """The transaction coordinator of this broker, as far as it is asked here."""

    def partition_for(self, transactional_id: str) -> int:
        """The partition of `__transaction_state` that the id belongs to."""
        ...

    def add_partitions(
        self,
        transactional_id: str,
        producer_id: int,
        producer_epoch: int,
        partitions: Collection[TopicPartition],
        *,
        verify_only: bool,
        version: int,
    ) -> Mapping[TopicPartition, ErrorCode] | Awaitable[Mapping[TopicPartition, ErrorCode]]:
        """Add partitions to the transaction, or say whether they belong to it."""
        ...


class _Question(NamedTuple):
    transactional_id: str
    producer_id: int
    producer_epoch: int
    partitions: frozenset[TopicPartition]
    add: bool
    answer: asyncio.Future[Mapping[TopicPartition, ErrorCode]]

    def answer_all(self, error: ErrorCode) -> None:
        if not self.answer.done():
            self.answer.set_result(dict.fromkeys(self.partitions, error))


class TransactionVerifier:
    """The questions of one broker.

    Args:
        env: the network and the clock.
        config: request.timeout.ms is how long another coordinator may take.
        replicas: who leads `__transaction_state`, and who we are.
        transactions: the coordinator here.
        listener: the name of the inter-broker listener.
    """

    def __init__(
        self, env: Env, config: Config, replicas: ReplicaManager, transactions: Coordinator, listener: str
    ) -> None:
        self._clock = env.clock
        self._timeout_ms = config.int("request.timeout.ms")
        self._replicas = replicas
        self._transactions = transactions
        self._brokers = OtherBrokers(env, replicas.membership, listener, "txn-verification")
        self._queues: dict[int, list[_Question]] = {}
        """Broker → what it is to be asked next. There is one exactly while a task asks it."""
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._is_stopped = False

    def confirm(
        self,
        transactional_id: str,
        producer_id: int,
        producer_epoch: int,
        partitions: Collection[TopicPartition],
        *,
        add: bool,
    ) -> Errors | Awaitable[Errors]:
        """Whether the transaction has these partitions: NONE, or why not, as its coordinator says.

        At once where that is here and need not wait for anything.

        PRODUCER_FENCED becomes INVALID_PRODUCER_EPOCH, which is what those who write expect.

        Args:
            add: the client leaves it to us to add partitions to its transaction; else they are only verified.
        """
        question = transactional_id, producer_id, producer_epoch, frozenset(partitions), add
        reply = self._ask(*question)
        if isinstance(reply, Mapping) and ErrorCode.CONCURRENT_TRANSACTIONS not in reply.values():
            return _for_writers(reply)
        return Later(lambda: self._confirm_later(question, reply))

    async def _confirm_later(
        self, question: tuple[str, int, int, frozenset[TopicPartition], bool], reply: Errors | Awaitable[Errors]
    ) -> Errors:
        ends, backoff = self._clock.monotonic() + PATIENCE_S, Backoff(FIRST_PAUSE_S)
        while True:
            errors = reply if isinstance(reply, Mapping) else await reply
            is_ending = question[-1] and ErrorCode.CONCURRENT_TRANSACTIONS in errors.values()
            if not is_ending or self._clock.monotonic() >= ends:
                return _for_writers(errors)
            await asyncio.sleep(backoff.next_delay_s())
            reply = self._ask(*question)

    def apply(self, delta: MetadataDelta) -> None:
        """Metadata was applied: coordinators may have moved."""
        if delta.cluster is not None:
            self._brokers.brokers_changed()

    async def stop(self) -> None:
        """Ask nothing any more; who waits, or still comes, is told to try again."""
        self._is_stopped = True
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)
        self._brokers.close()

    def _ask(
        self, transactional_id: str, producer_id: int, epoch: int, partitions: frozenset[TopicPartition], add: bool
    ) -> Errors | Awaitable[Errors]:
        index = self._transactions.partition_for(transactional_id)
        registration = self._replicas.image.topics.partition_by_name(TRANSACTIONS_TOPIC, index)
        if registration is None or registration.leader < 0 or self._is_stopped:
            return dict.fromkeys(partitions, ErrorCode.COORDINATOR_NOT_AVAILABLE)
        if registration.leader == self._replicas.membership.node_id:
            return self._transactions.add_partitions(
                transactional_id, producer_id, epoch, partitions, verify_only=not add, version=NEWEST
            )
        answer: asyncio.Future[Mapping[TopicPartition, ErrorCode]] = asyncio.get_running_loop().create_future()
        question = _Question(transactional_id, producer_id, epoch, partitions, add, answer)
        self._queue(registration.leader).append(question)
        return answer

    def _queue(self, broker_id: int) -> list[_Question]:
        queue = self._queues.get(broker_id)
        if queue is None:
            queue = self._queues[broker_id] = []
            task = asyncio.get_running_loop().create_task(self._serve(broker_id, queue))
            self._tasks[task] = None
            task.add_done_callback(self._tasks.pop)
        return queue

    async def _serve(self, broker_id: int, queue: list[_Question]) -> None:
        """Ask a broker all that is queued for it, and what comes meanwhile."""
        batch: dict[str, _Question] = {}
        try:
            while queue:
                batch = {}
                for question in queue:
                    batch.setdefault(question.transactional_id, question)
                queue[:] = [question for question in queue if batch[question.transactional_id] is not question]
                await self._ask_once(broker_id, batch)
        finally:
            del self._queues[broker_id]
            for question in (*batch.values(), *queue):
                question.answer_all(ErrorCode.NETWORK_EXCEPTION)

    async def _ask_once(self, broker_id: int, batch: Mapping[str, _Question]) -> None:
        try:
            response: AddPartitionsToTxnResponse = await self._brokers.ask(broker_id, _request(batch), self._timeout_ms)
            error = ErrorCode(response.error_code)
        except (LinkError, ProtocolError) as failure:
            _log.debug("broker %d cannot be asked about %d transactions: %s", broker_id, len(batch), failure)
            error = ErrorCode.NETWORK_EXCEPTION
        if error is not ErrorCode.NONE:
            refused = error is ErrorCode.CLUSTER_AUTHORIZATION_FAILED  # which is no matter of the client's
            for question in batch.values():
                question.answer_all(ErrorCode.INVALID_TXN_STATE if refused else error)
            return
        for result in response.results_by_transaction:
            asked = batch.get(result.transactional_id)
            if asked is not None and not asked.answer.done():
                answers = dict.fromkeys(asked.partitions, UNSAID)
                for topic in result.topic_results:
                    for partition in topic.results_by_partition:
                        answers[topic.name, partition.partition_index] = ErrorCode(partition.partition_error_code)
                asked.answer.set_result(answers)
        for question in batch.values():
            question.answer_all(UNSAID)


def _for_writers(errors: Errors) -> Errors:
    if ErrorCode.PRODUCER_FENCED not in errors.values():
        return errors
    fenced = ErrorCode.PRODUCER_FENCED
    return {place: ErrorCode.INVALID_PRODUCER_EPOCH if error is fenced else error for place, error in errors.items()}


def _request(batch: Mapping[str, _Question]) -> AddPartitionsToTxnRequest:
    transactions = []
    for question in batch.values():
        topics: dict[str, list[int]] = {}
        for topic, index in question.partitions:
            topics.setdefault(topic, []).append(index)
        transactions.append(
            AddPartitionsToTxnRequest.Transaction(
                transactional_id=question.transactional_id,
                producer_id=question.producer_id,
                producer_epoch=question.producer_epoch,
                verify_only=not question.add,
                topics=[AddPartitionsToTxnTopic(name=name, partitions=indexes) for name, indexes in topics.items()],
            )
        )
    return AddPartitionsToTxnRequest(transactions=transactions)
