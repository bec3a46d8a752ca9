"""Verify with the transaction coordinator that a partition is in a transaction before writing to it (KIP-890).

A local coordinator is called directly. Checks for a remote coordinator are batched into AddPartitionsToTxn requests,
with one request in flight per broker. For producers that use transaction version 2, the request adds the partitions to
the transaction. For older producers, it only verifies them.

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
from blumfeld.concurrency.task_set import TaskSet
from blumfeld.coordinator.broker_pool import BrokerPool
from blumfeld.coordinator.runtime.lazy_response import LazyResponse
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.internal_topics import TRANSACTIONS_TOPIC
from blumfeld.protocol.messages.add_partitions_to_txn import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnTopic,
)
from blumfeld.rpc.errors import NodeConnectionError

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.delta import MetadataDelta
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.config.kafka_config import Config
    from blumfeld.coordinator.txn.markers import TopicPartition
    from blumfeld.env.environment import Env

_log = logging.getLogger("blumfeld.coordinator.verifying")

Errors: TypeAlias = "Mapping[TopicPartition, ErrorCode]"

LATEST_VERSION: Final = 5
"""The AddPartitionsToTxn version with which the local coordinator is called. It allows TRANSACTION_ABORTABLE."""
INITIAL_BACKOFF_S: Final = 0.002
RETRY_TIMEOUT_S: Final = 0.1
"""How long to retry while the producer's previous transaction is completing.

Completion usually takes a few milliseconds.
"""
MISSING_RESULT_ERROR: Final = ErrorCode.NETWORK_EXCEPTION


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


class _Verification(NamedTuple):
    transactional_id: str
    producer_id: int
    producer_epoch: int
    partitions: frozenset[TopicPartition]
    add: bool
    future: asyncio.Future[Mapping[TopicPartition, ErrorCode]]

    def fail(self, error: ErrorCode) -> None:
        if not self.future.done():
            self.future.set_result(dict.fromkeys(self.partitions, error))


class TransactionVerifier:
    """The component that checks with the coordinator that a partition is part of a transaction.

    It corresponds to Kafka's AddPartitionsToTxnManager.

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
        self._brokers = BrokerPool(env, replicas.membership, listener, "txn-verification")
        self._queues: dict[int, list[_Verification]] = {}
        """The queued verifications by broker ID. A queue exists exactly while a task is draining it."""
        self._tasks = TaskSet()
        self._is_stopped = False

    def verify(
        self,
        transactional_id: str,
        producer_id: int,
        producer_epoch: int,
        partitions: Collection[TopicPartition],
        *,
        add: bool,
    ) -> Errors | Awaitable[Errors]:
        """Check that partitions are part of a transaction, and return an error code for each.

        NONE means that the partition is in the transaction. The result is immediate if the coordinator is local and
        need not wait; otherwise it is an awaitable. PRODUCER_FENCED is mapped to INVALID_PRODUCER_EPOCH, which
        producers expect.

        Args:
            add: Add the partitions to the transaction instead of only verifying them.
        """
        verification = transactional_id, producer_id, producer_epoch, frozenset(partitions), add
        reply = self._submit(*verification)
        if isinstance(reply, Mapping) and ErrorCode.CONCURRENT_TRANSACTIONS not in reply.values():
            return _map_producer_errors(reply)
        return LazyResponse(lambda: self._verify_with_retries(verification, reply))

    async def _verify_with_retries(
        self, verification: tuple[str, int, int, frozenset[TopicPartition], bool], reply: Errors | Awaitable[Errors]
    ) -> Errors:
        deadline, backoff = self._clock.monotonic() + RETRY_TIMEOUT_S, Backoff(INITIAL_BACKOFF_S)
        while True:
            errors = reply if isinstance(reply, Mapping) else await reply
            is_ending = verification[-1] and ErrorCode.CONCURRENT_TRANSACTIONS in errors.values()
            if not is_ending or self._clock.monotonic() >= deadline:
                return _map_producer_errors(errors)
            await asyncio.sleep(backoff.next_delay_s())
            reply = self._submit(*verification)

    def apply(self, delta: MetadataDelta) -> None:
        """Close the connections to brokers that are no longer available or whose address has changed."""
        if delta.cluster is not None:
            self._brokers.brokers_changed()

    async def stop(self) -> None:
        """Stop the verifier. Pending and later verifications fail with a retriable error."""
        self._is_stopped = True
        await self._tasks.stop()
        for queue in self._queues.values():  # A task that was cancelled before it started has not failed its queue.
            for verification in queue:
                verification.fail(ErrorCode.NETWORK_EXCEPTION)
        self._brokers.close()

    def _submit(
        self, transactional_id: str, producer_id: int, epoch: int, partitions: frozenset[TopicPartition], add: bool
    ) -> Errors | Awaitable[Errors]:
        index = self._transactions.partition_for(transactional_id)
        registration = self._replicas.image.topics.partition_by_name(TRANSACTIONS_TOPIC, index)
        if registration is None or registration.leader < 0 or self._is_stopped:
            return dict.fromkeys(partitions, ErrorCode.COORDINATOR_NOT_AVAILABLE)
        if registration.leader == self._replicas.membership.node_id:
            return self._transactions.add_partitions(
                transactional_id, producer_id, epoch, partitions, verify_only=not add, version=LATEST_VERSION
            )
        future: asyncio.Future[Mapping[TopicPartition, ErrorCode]] = asyncio.get_running_loop().create_future()
        verification = _Verification(transactional_id, producer_id, epoch, partitions, add, future)
        self._queue(registration.leader).append(verification)
        return future

    def _queue(self, broker_id: int) -> list[_Verification]:
        queue = self._queues.get(broker_id)
        if queue is None:
            queue = self._queues[broker_id] = []
            self._tasks.start(self._drain_queue(broker_id, queue))
        return queue

    async def _drain_queue(self, broker_id: int, queue: list[_Verification]) -> None:
        """Send AddPartitionsToTxn requests to a broker until no verifications are queued for it."""
        batch: dict[str, _Verification] = {}
        try:
            while queue:
                batch = {}
                for verification in queue:
                    batch.setdefault(verification.transactional_id, verification)
                queue[:] = [
                    verification for verification in queue if batch[verification.transactional_id] is not verification
                ]
                await self._send_batch(broker_id, batch)
        finally:
            del self._queues[broker_id]
            for verification in (*batch.values(), *queue):
                verification.fail(ErrorCode.NETWORK_EXCEPTION)

    async def _send_batch(self, broker_id: int, batch: Mapping[str, _Verification]) -> None:
        try:
            response = await self._brokers.send(broker_id, _request(batch), self._timeout_ms)
            error = ErrorCode(response.error_code)
        except (NodeConnectionError, ProtocolError) as failure:
            _log.debug(
                "AddPartitionsToTxn request to broker %d failed while verifying %d transaction(s): %s",
                broker_id,
                len(batch),
                failure,
            )
            error = ErrorCode.NETWORK_EXCEPTION
        if error is not ErrorCode.NONE:
            is_unauthorized = error is ErrorCode.CLUSTER_AUTHORIZATION_FAILED  # This error is not the client's fault.
            for verification in batch.values():
                verification.fail(ErrorCode.INVALID_TXN_STATE if is_unauthorized else error)
            return
        for result in response.results_by_transaction:
            pending = batch.get(result.transactional_id)
            if pending is not None and not pending.future.done():
                results = dict.fromkeys(pending.partitions, MISSING_RESULT_ERROR)
                for topic in result.topic_results:
                    for partition in topic.results_by_partition:
                        results[topic.name, partition.partition_index] = ErrorCode(partition.partition_error_code)
                pending.future.set_result(results)
        for verification in batch.values():
            verification.fail(MISSING_RESULT_ERROR)


def _map_producer_errors(errors: Errors) -> Errors:
    if ErrorCode.PRODUCER_FENCED not in errors.values():
        return errors
    fenced = ErrorCode.PRODUCER_FENCED
    return {
        topic_partition: ErrorCode.INVALID_PRODUCER_EPOCH if error is fenced else error
        for topic_partition, error in errors.items()
    }


def _request(batch: Mapping[str, _Verification]) -> AddPartitionsToTxnRequest:
    transactions = []
    for verification in batch.values():
        topics: dict[str, list[int]] = {}
        for topic, index in verification.partitions:
            topics.setdefault(topic, []).append(index)
        transactions.append(
            AddPartitionsToTxnRequest.Transaction(
                transactional_id=verification.transactional_id,
                producer_id=verification.producer_id,
                producer_epoch=verification.producer_epoch,
                verify_only=not verification.add,
                topics=[AddPartitionsToTxnTopic(name=name, partitions=indexes) for name, indexes in topics.items()],
            )
        )
    return AddPartitionsToTxnRequest(transactions=transactions)
