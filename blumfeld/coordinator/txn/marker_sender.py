"""Deliver transaction markers to partition leaders.

A transaction needs markers once it is prepared, that is, in the PrepareCommit or PrepareAbort state.

Markers for local partitions are written directly. The others are batched into WriteTxnMarkers requests, with one
request in flight per broker. A failed marker is retried at the current leader after a backoff of up to one second, or
as soon as the metadata changes.

If a partition rejects a marker because the marker's producer epoch is old, the partition already has a later marker, so
this module does not retry. This differs from Apache Kafka, where the transaction would stay prepared until another
broker becomes its coordinator.

Invariants:
- The `done` callback of `send` is called at most once, in a later event loop iteration. It is not called in these
  cases: `cancel_partition` or `stop` has cancelled the markers, a later `send` has replaced them, or a partition leader
  reports that a newer coordinator has taken over.
- A partition needs no further attempt when its leader reports that all in-sync replicas have the marker, when its
  leader returns an error that is in `FINAL_RESULTS`, or when the partition is deleted.
- Memory is bounded by the coordinator's prepared transactions.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.concurrency.backoff import Backoff
from blumfeld.concurrency.task_set import TaskSet
from blumfeld.coordinator.broker_pool import BrokerPool
from blumfeld.protocol.errors import ErrorCode, ProtocolError
from blumfeld.protocol.messages.write_txn_markers import WriteTxnMarkersRequest, WriteTxnMarkersResponse
from blumfeld.rpc.errors import NodeConnectionError

if TYPE_CHECKING:
    from blumfeld.cluster.metadata.delta import MetadataDelta
    from blumfeld.cluster.replica.replica_manager import ReplicaManager
    from blumfeld.config.kafka_config import Config
    from blumfeld.coordinator.txn.marker_writer import Errors, MarkerWriter
    from blumfeld.coordinator.txn.markers import Markers, TopicPartition
    from blumfeld.env.environment import Env

_log = logging.getLogger("blumfeld.coordinator.marking")

INITIAL_BACKOFF_S: Final = 0.02
MAX_BACKOFF_S: Final = 1.0
MAX_PARTITIONS_PER_REQUEST: Final = 10_000
"""The maximum number of partitions per request, unless a single transaction has more."""

FINAL_RESULTS: Final = frozenset(
    {
        ErrorCode.NONE,
        ErrorCode.INVALID_PRODUCER_EPOCH,  # The partition has a later marker.
        ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT,  # The partition cannot hold transactional data.
        ErrorCode.UNSUPPORTED_VERSION,
    }
)
"""The error codes that count as a final result of a marker write, so that no retry is needed."""


class _PendingMarkers:
    """The partitions that still need one transaction's marker, and which of them are waiting for a retry."""

    __slots__ = ("backoff", "done", "is_finished", "markers", "remaining", "retrying", "timer")

    def __init__(self, markers: Markers, done: Callable[[], None]) -> None:
        self.markers = markers
        self.done = done
        self.remaining = set(markers.partitions)
        self.retrying: set[TopicPartition] = set()
        self.timer: asyncio.TimerHandle | None = None
        self.backoff = Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S)
        self.is_finished = False

    def finish(self) -> None:
        """Stop sending this transaction's markers, without calling its completion callback."""
        self.is_finished = True
        if self.timer is not None:
            self.timer.cancel()
            self.timer = None


_Batch = dict[_PendingMarkers, set["TopicPartition"]]


class MarkerSender:
    """The sender of markers for all transactions that this broker coordinates.

    Args:
        env: The network to use.
        config: Provides request.timeout.ms for requests to partition leaders.
        replicas: The source of this node's ID and the partition leaders.
        writer: Writes markers to local partitions.
        listener: The name of the inter-broker listener.
        partition_for: Returns the `__transaction_state` partition of a transactional ID.
    """

    def __init__(
        self,
        env: Env,
        config: Config,
        replicas: ReplicaManager,
        writer: MarkerWriter,
        listener: str,
        partition_for: Callable[[str], int],
    ) -> None:
        self._timeout_ms = config.int("request.timeout.ms")
        self._replicas = replicas
        self._writer = writer
        self._partition_for = partition_for
        self._brokers = BrokerPool(env, replicas.membership, listener, "txn-markers")
        self._pending: dict[str, _PendingMarkers] = {}
        self._queues: dict[int, _Batch] = {}
        """The queued markers by broker ID. A queue exists exactly while a task is draining it."""
        self._tasks = TaskSet()

    def __len__(self) -> int:
        """Return the number of transactions that are waiting for their markers."""
        return len(self._pending)

    def send(self, markers: Markers, done: Callable[[], None]) -> None:
        """Start writing a transaction's markers to its partitions, and call `done` when all are written.

        Markers that are still pending for the same transactional ID are replaced. Sending starts in the next event loop
        iteration, so that the response to the producer goes out first. Markers for partitions that this broker leads
        are still appended before the broker handles the producer's next request.
        """
        before = self._pending.pop(markers.transactional_id, None)
        if before is not None:
            before.finish()
        pending = self._pending[markers.transactional_id] = _PendingMarkers(markers, done)
        asyncio.get_running_loop().call_soon(self._route, pending, markers.partitions)

    def cancel_partition(self, partition: int) -> None:
        """Stop sending markers for the transactions stored in one `__transaction_state` partition.

        This is called when the broker stops leading that partition.
        """
        for transactional_id in [
            pending_id for pending_id in self._pending if self._partition_for(pending_id) == partition
        ]:
            self._pending.pop(transactional_id).finish()

    def apply(self, delta: MetadataDelta) -> None:
        """Retry the waiting markers after a metadata change, because their partitions may have new leaders."""
        if delta.cluster is not None:
            self._brokers.brokers_changed()
        if delta.topics is not None or delta.cluster is not None:
            for pending in list(self._pending.values()):
                if pending.retrying:
                    self._retry(pending)

    async def stop(self) -> None:
        """Stop sending transaction markers and close the connections to other brokers.

        The next coordinator of each transaction resends its pending markers.
        """
        all_pending, self._pending = self._pending, {}
        for pending in all_pending.values():
            pending.finish()
        await self._tasks.stop()
        self._brokers.close()

    # --- Routing ---

    def _route(self, pending: _PendingMarkers, partitions: Iterable[TopicPartition]) -> None:
        """Route each partition's marker to the partition's current leader.

        If the leader is unavailable, schedule a retry.
        """
        if pending.is_finished:
            return
        topics, own_id = self._replicas.image.topics, self._replicas.membership.node_id
        local, leaderless = set(), set()
        for topic_partition in partitions:
            registration = topics.partition_by_name(*topic_partition)
            if registration is None:
                pending.remaining.discard(topic_partition)  # The partition was deleted.
            elif registration.leader == own_id:
                local.add(topic_partition)
            elif registration.leader < 0 or not self._brokers.is_available(registration.leader):
                leaderless.add(topic_partition)
            else:
                self._queue(registration.leader).setdefault(pending, set()).add(topic_partition)
        if leaderless:
            self._schedule_retry(pending, leaderless)
        if local:
            self._write(pending, local)
        else:
            self._finish_if_done(pending)

    def _queue(self, broker_id: int) -> _Batch:
        queue = self._queues.get(broker_id)
        if queue is None:
            queue = self._queues[broker_id] = {}
            self._tasks.start(self._drain_queue(broker_id, queue))
        return queue

    # --- Sending ---

    def _write(self, pending: _PendingMarkers, partitions: set[TopicPartition]) -> None:
        reply = self._writer.write(pending.markers._replace(partitions=frozenset(partitions)))
        if isinstance(reply, Mapping):
            self._on_results(pending, reply)
        else:
            self._tasks.start(self._await_local_write(pending, partitions, reply))

    async def _await_local_write(
        self, pending: _PendingMarkers, partitions: set[TopicPartition], reply: Awaitable[Errors]
    ) -> None:
        try:
            self._on_results(pending, await reply)
        except Exception:  # noqa: BLE001  - a bug must not leave a transaction open forever
            _log.exception("Failed to write the markers of transactional ID %r", _id(pending))
            self._schedule_retry(pending, partitions & pending.remaining)

    async def _drain_queue(self, broker_id: int, queue: _Batch) -> None:
        """Send WriteTxnMarkers requests to a broker until no markers are queued for it."""
        try:
            while queue:
                batch = _take(queue)
                if batch:
                    await self._send_batch(broker_id, batch)
        finally:
            del self._queues[broker_id]

    async def _send_batch(self, broker_id: int, batch: _Batch) -> None:
        try:
            self._on_response(batch, await self._brokers.send(broker_id, _request(batch), self._timeout_ms))
        except Exception as error:  # noqa: BLE001  - a bug must not leave a transaction open forever
            is_bug = not isinstance(error, NodeConnectionError | ProtocolError)
            level = logging.ERROR if is_bug else logging.DEBUG
            text = "Failed to send markers to broker %d for %d transaction(s): %s"
            _log.log(level, text, broker_id, len(batch), error, exc_info=is_bug)
            for pending, partitions in batch.items():
                self._schedule_retry(pending, partitions & pending.remaining)

    def _on_response(self, batch: _Batch, response: WriteTxnMarkersResponse) -> None:
        errors = {
            (marker.producer_id, topic.name, partition.partition_index): partition.error_code
            for marker in response.markers
            for topic in marker.topics
            for partition in topic.partitions
        }
        for pending, partitions in batch.items():
            producer_id = pending.markers.producer_id
            default_error = int(ErrorCode.UNKNOWN_SERVER_ERROR)
            results = {
                topic_partition: ErrorCode(errors.get((producer_id, *topic_partition), default_error))
                for topic_partition in partitions
            }
            self._on_results(pending, results)

    def _on_results(self, pending: _PendingMarkers, errors: Errors) -> None:
        """Process the per-partition results of a marker write."""
        if pending.is_finished:
            return
        failed = set()
        for topic_partition, error in errors.items():
            if error in FINAL_RESULTS:
                pending.remaining.discard(topic_partition)
            elif error is ErrorCode.TRANSACTION_COORDINATOR_FENCED:
                _log.info(
                    "%s-%d rejected the marker of transactional ID %r because a newer coordinator has taken over",
                    *topic_partition,
                    _id(pending),
                )
                del self._pending[_id(pending)]
                pending.finish()
                return
            else:
                _log.debug(
                    "%s-%d rejected the marker of transactional ID %r: %s", *topic_partition, _id(pending), error.name
                )
                failed.add(topic_partition)
        if failed:
            self._schedule_retry(pending, failed)
        self._finish_if_done(pending)

    def _finish_if_done(self, pending: _PendingMarkers) -> None:
        if not pending.remaining and not pending.is_finished:
            assert self._pending[_id(pending)] is pending, "replaced markers must not complete the transaction"
            del self._pending[_id(pending)]
            pending.finish()
            pending.done()

    # --- Retries ---

    def _schedule_retry(self, pending: _PendingMarkers, partitions: set[TopicPartition]) -> None:
        """Schedule a retry for the given partitions, with exponential backoff."""
        if pending.is_finished:
            return
        pending.retrying |= partitions
        if pending.timer is None:
            pending.timer = asyncio.get_running_loop().call_later(pending.backoff.next_delay_s(), self._retry, pending)

    def _retry(self, pending: _PendingMarkers) -> None:
        if pending.timer is not None:
            pending.timer.cancel()
            pending.timer = None
        partitions, pending.retrying = pending.retrying, set()
        self._route(pending, partitions)


def _id(pending: _PendingMarkers) -> str:
    return pending.markers.transactional_id


def _take(queue: _Batch) -> _Batch:
    """Remove and return the queued markers for the next WriteTxnMarkers request.

    Cancelled markers are dropped. A request contains at most one transaction per producer ID.
    """
    batch: _Batch = {}
    producers: set[int] = set()
    size = 0
    for pending in list(queue):
        if pending.is_finished:
            del queue[pending]
            continue
        if pending.markers.producer_id in producers or (
            batch and size + len(queue[pending]) > MAX_PARTITIONS_PER_REQUEST
        ):
            continue
        producers.add(pending.markers.producer_id)
        batch[pending] = queue.pop(pending)
        size += len(batch[pending])
    return batch


def _request(batch: _Batch) -> WriteTxnMarkersRequest:
    markers = []
    for pending, partitions in batch.items():
        topics: dict[str, list[int]] = {}
        for topic, index in partitions:
            topics.setdefault(topic, []).append(index)
        transaction = pending.markers
        markers.append(
            WriteTxnMarkersRequest.Marker(
                producer_id=transaction.producer_id,
                producer_epoch=transaction.producer_epoch,
                transaction_result=transaction.committed,
                topics=[
                    WriteTxnMarkersRequest.Marker.Topic(name=name, partition_indexes=indexes)
                    for name, indexes in topics.items()
                ],
                coordinator_epoch=transaction.coordinator_epoch,
                transaction_version=transaction.transaction_version,
            )
        )
    return WriteTxnMarkersRequest(markers=markers)
