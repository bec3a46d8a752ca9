"""Verify with the transaction coordinator that a partition is in a transaction before writing to it (KIP-890).

A local coordinator is called directly. Checks for a remote coordinator are batched into AddPartitionsToTxn requests,
with one request in flight per broker. For newer clients the request adds the partitions; for older clients it only
verifies them.

Invariants:
- The caller gets a result for every partition, even if the coordinator is unavailable.
- A request contains each transactional ID at most once. Further checks for that ID wait for the next request.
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
"""The AddPartitionsToTxn version used for local calls, which allows TRANSACTION_ABORTABLE."""
FIRST_PAUSE_S: Final = 0.002
PATIENCE_S: Final = 0.1
"""How long to retry while the producer's previous transaction is completing, which usually takes a few ms."""
UNSAID: Final = ErrorCode.NETWORK_EXCEPTION


class Coordinator(Protocol):
    """The part of the local transaction coordinator that the verifier uses."""

    def partition_for(self, transactional_id: str) -> int:
        """Return the `__transaction_state` partition of a transactional ID."""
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
        """Add partitions to a transaction or, with `verify_only`, check that they are part of it."""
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
    """The transaction verifier of one broker (Kafka's AddPartitionsToTxnManager).

    Args:
        env: The network and clock to use.
        config: Provides request.timeout.ms for requests to remote coordinators.
        replicas: The source of this node's ID and the leaders of `__transaction_state`.
        transactions: The local transaction coordinator.
        listener: The name of the inter-broker listener.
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
        """The queued verifications by broker ID. A queue exists exactly while a task is draining it."""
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
        """Return the coordinator's error code for each partition; NONE means that it is in the transaction.

        The result is immediate if the coordinator is local and need not wait. PRODUCER_FENCED is mapped to
        INVALID_PRODUCER_EPOCH, which producers expect.

        Args:
            add: Add the partitions to the transaction instead of only verifying them.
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
        """Close the connections to brokers that have moved or become unavailable."""
        if delta.cluster is not None:
            self._brokers.brokers_changed()

    async def stop(self) -> None:
        """Stop the verifier. Pending and later verifications fail with a retriable error."""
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
        """Send requests to a broker until its queue is empty."""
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
            _log.debug(
                "Verification request to broker %d for %d transaction(s) failed: %s", broker_id, len(batch), failure
            )
            error = ErrorCode.NETWORK_EXCEPTION
        if error is not ErrorCode.NONE:
            refused = error is ErrorCode.CLUSTER_AUTHORIZATION_FAILED  # This error is not the client's fault.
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
